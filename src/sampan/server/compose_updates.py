"""Wrap the container routes to turn Docker Compose's recreations into rolling updates.

Each wrapper passes its call on unchanged, unless it belongs to the sequence that
engine/updates/compose_updates.py describes.
"""

from collections.abc import Awaitable, Callable, Iterable
from functools import partial

from aiohttp import web
from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.engine.containers.views.listing import Lister
from sampan.engine.containers.views.rows import ContainerRow, summarise_row
from sampan.engine.updates.compose_updates import ComposeStep, ComposeUpdates, is_rolling_requested
from sampan.lib.structs import BaseComponent
from sampan.server.call import EngineCall
from sampan.server.legacy_create import adapt_request
from sampan.server.routes import EngineRoute, Handler, json_route
from sampan.wire.container_views import ContainerSummary
from sampan.wire.containers import CreateRequest
from sampan.wire.extensions.labels import COMPOSE_PREFIX
from sampan.wire.versions import ApiVersion

# Requests updates explicitly, so its recreations are intended.
_SAMPAN_AGENT_PREFIX = "Sampan-Client/"
_ALL_NETWORKS_SINCE = ApiVersion(1, 44)  # earlier, Compose connects networks separately
_PROJECT_FILTER = f"{COMPOSE_PREFIX}project="
_START_LIST_FILTER = f"{COMPOSE_PREFIX}oneoff=False"  # Compose starts the containers of this list
# Also the filter of the list that `up` compares with its file.
_HASH_LABEL = f"{COMPOSE_PREFIX}config-hash"

_Wrapper = Callable[[Handler, EngineCall], Awaitable[web.StreamResponse]]


class ComposeUpdateRoutes(BaseComponent, kw_only=True):
    updates: ComposeUpdates
    lister: Lister

    def routes(self) -> list[EngineRoute]:
        return [json_route("GET /sampan/projects/{name}/updating", self._list_updating)]

    async def _list_updating(self, call: EngineCall) -> list[str]:
        """Return the IDs of the project's containers that an update is about to replace."""
        return [old.id for old in self.updates.list_in_progress(call.subject)]

    def wrap(self, routes: Iterable[EngineRoute]) -> list[EngineRoute]:
        """Return the routes, with wrapped handlers for those that Compose calls in an update.

        All routes under `/containers/{id}` also resolve the IDs of dropped successors.
        """
        wrappers: dict[str, _Wrapper] = {
            "GET /containers/json": self._list,
            "POST /containers/{id}/stop": partial(self._skip_step, ComposeStep.STOPPED),
            "DELETE /containers/{id:.*}": partial(self._skip_step, ComposeStep.REMOVED),
            "POST /containers/{id}/rename": partial(self._skip_step, ComposeStep.RENAMED),
            "POST /containers/{id}/start": self._start,
            "PUT /containers/{id}/archive": self._put_archive,
            "POST /containers/{id}/wait": _pass_through,
            "GET /containers/{id:.*}/json": _pass_through,
            "POST /exec/{id}/start": _pass_through,
        }
        wrapped = []
        for route in routes:
            endpoint = f"{route.method} {route.template}"
            handler = route.handler
            if endpoint == "POST /containers/create":
                handler = partial(self._create, handler)
            elif endpoint == "POST /containers/{id}/attach":  # lasts too long to count as a call
                handler = partial(self._attach, handler)
            elif endpoint in wrappers:
                handler = partial(self._track_call, partial(wrappers[endpoint], handler), handler)
            if route.template.startswith("/containers/{id"):
                handler = partial(self._resolve_alias, handler)
            wrapped.append(replace(route, handler=handler))
        return wrapped

    async def _resolve_alias(self, handler: Handler, call: EngineCall) -> web.StreamResponse:
        """Send a call about a dropped successor to the container that was created in its place."""
        target = self.updates.aliases.get(call.params["id"])
        if target and not call.is_restricted:
            call = _redirect(call, target)
        return await handler(call)

    async def _renew_successor(self, call: EngineCall) -> EngineCall:
        """Recreate the call's successor container if it was dropped; redirect the call to it."""
        return _redirect(call, await self.updates.renew_if_dropped(call.params["id"]))

    async def _track_call(
        self, wrapper: Handler, handler: Handler, call: EngineCall
    ) -> web.StreamResponse:
        """Call `wrapper` and record Compose's activity if an update may be affected.

        Otherwise, and on a restricted socket, call `handler` directly.
        """
        is_relevant = (
            self.updates.waiting or self.updates.dropped or _HASH_LABEL in call.text("filters")
        )
        if not is_relevant or call.is_restricted:
            return await handler(call)
        is_exec = "/exec/" in call.request.path  # a hook, whose container the path doesn't name
        project = None if is_exec else self.updates.find_project(call.params.get("id", "?"))
        with self.updates.tracking_call(project, _read_user_agent(call)):
            return await wrapper(call)

    async def _create(self, handler: Handler, call: EngineCall) -> web.StreamResponse:
        """Begin a rolling update if Compose creates a replacement; else create normally.

        Sampan's own client and API versions before 1.44 always create normally. If a rolling update
        is impossible, the response has a warning with the reason. The update is abandoned if the
        client has disconnected. Raises Conflict if the name belongs to a running update.
        """
        agent = _read_user_agent(call)
        name = call.text("name")
        # Compose names a replacement `<12 characters of the old id>_<name>` at first.
        is_temporary_name = name[12:13] == "_"
        if (
            not is_temporary_name
            or agent.startswith(_SAMPAN_AGENT_PREFIX)
            or call.version < _ALL_NETWORKS_SINCE
        ):
            return await handler(call)
        self.updates.check_not_updating(name)
        request = await call.optional_body(CreateRequest)
        old = self.updates.find_replaced(name, request) if request else None
        if request is None or old is None:
            return await handler(call)
        request = adapt_request(request, call.response_version)
        if blocker := self.updates.explain_ineligibility(old, request):
            created = await self.updates.replacer.creator.create(
                request, name=name, platform=call.text("platform") or None
            )
            warning = f"{old.name} is recreated without a rolling update: {blocker}"
            return call.reply(
                {"Id": created.id, "Warnings": [*created.warnings, warning]}, status=201
            )
        with self.updates.tracking_call(old.project, agent):
            created = await self.updates.create(old, request, call.text("platform") or None, agent)
        if call.disconnected.done():
            self.updates.abandon(created.id)
        return call.reply({"Id": created.id, "Warnings": list(created.warnings)}, status=201)

    async def _skip_step(
        self, step: ComposeStep, handler: Handler, call: EngineCall
    ) -> web.StreamResponse:
        """Respond 204 without acting if the step belongs to an update; else call `handler`."""
        if self.updates.skip_call(step, call.subject, _read_user_agent(call), call.text("name")):
            return call.empty()
        return await handler(call)

    async def _start(self, handler: Handler, call: EngineCall) -> web.StreamResponse:
        """Start a pending successor through its rolling update and respond 204; else call
        `handler`.

        A dropped successor is created again first.
        """
        call = await self._renew_successor(call)
        if await self.updates.start(call.subject, _read_user_agent(call)):
            return call.empty()
        return await handler(call)

    async def _put_archive(self, handler: Handler, call: EngineCall) -> web.StreamResponse:
        """Create a dropped successor again, then call `handler` for the current container."""
        # Secrets are copied before the start.
        return await handler(await self._renew_successor(call))

    async def _attach(self, handler: Handler, call: EngineCall) -> web.StreamResponse:
        """Record an attach for the waiting updates, then call `handler`."""
        if self.updates.waiting and not call.is_restricted:
            self.updates.record_attach(call.subject, _read_user_agent(call))
        return await handler(call)

    async def _list(self, handler: Handler, call: EngineCall) -> web.StreamResponse:
        """List containers, showing Compose a pending update as created or outdated.

        Only Compose's two full project lists change: the one that it starts from shows the
        successors, and the one that it compares hashes with shows outdated containers. Other lists
        go to `handler`. A list filtered by project first calls `recreate_attached`; it is not
        read-only.
        """
        agent = _read_user_agent(call)
        filters = call.filters()
        labels = set(filters.get("label"))
        project = _read_project(labels)
        if not project:
            return await handler(call)
        await self.updates.recreate_attached(project, agent)
        labels.remove(_PROJECT_FILTER + project)
        is_full_list = call.flag("all") and len(filters.values) == 1
        if not is_full_list or labels not in ({_START_LIST_FILTER}, {_HASH_LABEL}):
            return await handler(call)
        if labels == {_START_LIST_FILTER}:
            self.updates.record_listed(project, agent)
        pending = self.updates.list_pending(project, agent)
        outdated = set()
        if labels == {_HASH_LABEL}:
            updating = self.updates.list_in_progress(project)
            outdated = {
                *pending,
                *(old.id for old in updating if is_rolling_requested(old.control_labels)),
            }
        if not pending and not outdated:
            return await handler(call)
        summaries = []
        for row in await self.lister.list_rows(filters, include_stopped=True):
            if row.container.id in outdated:
                summaries.append(_summarize_outdated(row))
            elif row.container.id in pending:
                summaries.append(_summarize_successor(row, pending[row.container.id]))
            else:
                summaries.append(summarise_row(row))
        return call.reply(summaries)


async def _pass_through(handler: Handler, call: EngineCall) -> web.StreamResponse:
    return await handler(call)


def _redirect(call: EngineCall, container_id: str) -> EngineCall:
    return replace(call, params={**call.params, "id": container_id})


def _read_user_agent(call: EngineCall) -> str:
    return call.request.headers.get("User-Agent", "")


def _read_project(label_filters: Iterable[str]) -> str:
    """Return the project that a Compose label filter names, or ""."""
    for label in label_filters:
        if label.startswith(_PROJECT_FILTER):
            return label.removeprefix(_PROJECT_FILTER)
    return ""


def _summarize_successor(row: ContainerRow, new: Container) -> ContainerSummary:
    """Return the summary of `new`, as a created container with the old container's name."""
    renamed = replace(new, name=row.container.name)
    successor_row = ContainerRow(
        container=renamed, image=new.image_name, names=row.names, status="Created"
    )
    return summarise_row(successor_row)


def _summarize_outdated(row: ContainerRow) -> ContainerSummary:
    """Return the container's summary with a hash that no Compose file has."""
    return replace(summarise_row(row), Labels={**row.container.labels, _HASH_LABEL: "outdated"})
