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
from sampan.lib.labels import COMPOSE_PREFIX
from sampan.lib.structs import Collaborator
from sampan.server.call import EngineCall
from sampan.server.old_creation import adapt_request
from sampan.server.routes import EngineRoute, Handler, answer
from sampan.wire.container_views import ContainerSummary
from sampan.wire.containers import CreateRequest
from sampan.wire.versions import ApiVersion

_OWN_AGENT = "Sampan-Client/"  # requests updates explicitly, so its recreations are intended
_ALL_NETWORKS_SINCE = ApiVersion(1, 44)  # earlier, Compose connects networks separately
_PROJECT_FILTER = f"{COMPOSE_PREFIX}project="
_STARTS_FILTER = f"{COMPOSE_PREFIX}oneoff=False"  # Compose starts the containers of this list
# Also the filter of the list that `up` compares with its file.
_HASH = f"{COMPOSE_PREFIX}config-hash"

_Wrapper = Callable[[Handler, EngineCall], Awaitable[web.StreamResponse]]


class ComposeUpdateRoutes(Collaborator, kw_only=True):
    updates: ComposeUpdates
    lister: Lister

    def routes(self) -> list[EngineRoute]:
        return [answer("GET /sampan/projects/{name}/updating", self._list_updating)]

    async def _list_updating(self, call: EngineCall) -> list[str]:
        return [old.id for old in self.updates.list_in_progress(call.subject)]

    def wrap(self, routes: Iterable[EngineRoute]) -> list[EngineRoute]:
        """Return the routes, with wrapped handlers for those that Compose calls in an update."""
        wrappers: dict[str, _Wrapper] = {
            "GET /containers/json": self._list,
            "POST /containers/{id}/stop": partial(self._skip, ComposeStep.STOPPED),
            "DELETE /containers/{id:.*}": partial(self._skip, ComposeStep.REMOVED),
            "POST /containers/{id}/rename": partial(self._skip, ComposeStep.RENAMED),
            "POST /containers/{id}/start": self._start,
            "PUT /containers/{id}/archive": self._copy,
            "POST /containers/{id}/wait": _pass_on,
            "GET /containers/{id:.*}/json": _pass_on,
            "POST /exec/{id}/start": _pass_on,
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
                handler = partial(self._hear, partial(wrappers[endpoint], handler), handler)
            if route.template.startswith("/containers/{id"):
                handler = partial(self._resolve_alias, handler)
            wrapped.append(replace(route, handler=handler))
        return wrapped

    async def _resolve_alias(self, real: Handler, call: EngineCall) -> web.StreamResponse:
        """Send a call about a dropped successor to the container that was created in its place."""
        target = self.updates.aliases.get(call.params["id"])
        if target and not call.is_restricted:
            call = _redirect(call, target)
        return await real(call)

    async def _renew_successor(self, call: EngineCall) -> EngineCall:
        """Recreate the call's successor container if it was dropped; redirect the call to it."""
        return _redirect(call, await self.updates.renew_if_dropped(call.params["id"]))

    async def _hear(self, wrapper: Handler, real: Handler, call: EngineCall) -> web.StreamResponse:
        """Call `wrapper` and record Compose's activity if an update may be affected.

        Otherwise, and on a restricted socket, call `handler` directly.
        """
        is_concerned = self.updates.waiting or self.updates.dropped or _HASH in call.text("filters")
        if not is_concerned or call.is_restricted:
            return await real(call)
        is_exec = "/exec/" in call.request.path  # a hook, whose container the path doesn't name
        project = None if is_exec else self.updates.find_project(call.params.get("id", "?"))
        with self.updates.tracking_call(project, _read_agent(call)):
            return await wrapper(call)

    async def _create(self, real: Handler, call: EngineCall) -> web.StreamResponse:
        """Begin a rolling update if Compose creates a replacement; else create normally.

        If a rolling update is impossible, the response has a warning with the reason.
        """
        agent = _read_agent(call)
        name = call.text("name")
        # Compose names a replacement `<12 characters of the old id>_<name>` at first.
        is_interim = name[12:13] == "_"
        if not is_interim or agent.startswith(_OWN_AGENT) or call.version < _ALL_NETWORKS_SINCE:
            return await real(call)
        self.updates.check_not_updating(name)
        request = await call.optional_body(CreateRequest)
        old = self.updates.find_replaced(name, request) if request else None
        if request is None or old is None:
            return await real(call)
        request = adapt_request(request, call.answers)
        if obstacle := self.updates.explain_ineligibility(old, request):
            made = await self.updates.replacer.creator.create(
                request, name=name, platform=call.text("platform") or None
            )
            warning = f"{old.name} is recreated without a rolling update: {obstacle}"
            return call.reply({"Id": made.id, "Warnings": [*made.warnings, warning]}, status=201)
        with self.updates.tracking_call(old.project, agent):
            made = await self.updates.create(old, request, call.text("platform") or None, agent)
        if call.gone.done():
            self.updates.abandon(made.id)
        return call.reply({"Id": made.id, "Warnings": list(made.warnings)}, status=201)

    async def _skip(self, step: ComposeStep, real: Handler, call: EngineCall) -> web.StreamResponse:
        """Respond 204 without acting if the step belongs to an update; else call `real`."""
        if self.updates.skip_call(step, call.subject, _read_agent(call), call.text("name")):
            return call.empty()
        return await real(call)

    async def _start(self, real: Handler, call: EngineCall) -> web.StreamResponse:
        """Start the container, through its rolling update if it is a pending successor."""
        call = await self._renew_successor(call)
        if await self.updates.start(call.subject, _read_agent(call)):
            return call.empty()
        return await real(call)

    async def _copy(self, real: Handler, call: EngineCall) -> web.StreamResponse:
        return await real(await self._renew_successor(call))  # secrets are copied before the start

    async def _attach(self, real: Handler, call: EngineCall) -> web.StreamResponse:
        if self.updates.waiting and not call.is_restricted:
            self.updates.record_attach(call.subject, _read_agent(call))
        return await real(call)

    async def _list(self, real: Handler, call: EngineCall) -> web.StreamResponse:
        """List containers, showing Compose a pending update as created or outdated.

        A list filtered by project first calls `recreate_attached`; it is not read-only.
        """
        agent = _read_agent(call)
        filters = call.filters()
        labels = set(filters.get("label"))
        project = _read_project(labels)
        if not project:
            return await real(call)
        await self.updates.recreate_attached(project, agent)
        labels.remove(_PROJECT_FILTER + project)
        is_whole = call.flag("all") and len(filters.values) == 1
        if not is_whole or labels not in ({_STARTS_FILTER}, {_HASH}):
            return await real(call)
        if labels == {_STARTS_FILTER}:
            self.updates.record_listed(project, agent)
        pending = self.updates.list_pending(project, agent)
        outdated = set()
        if labels == {_HASH}:
            underway = self.updates.list_in_progress(project)
            outdated = {
                *pending,
                *(old.id for old in underway if is_rolling_requested(old.control_labels)),
            }
        if not pending and not outdated:
            return await real(call)
        summaries = []
        for row in await self.lister.list_rows(filters, include_stopped=True):
            if row.container.id in outdated:
                summaries.append(_show_outdated(row))
            elif row.container.id in pending:
                summaries.append(_show_successor(row, pending[row.container.id]))
            else:
                summaries.append(summarise_row(row))
        return call.reply(summaries)


async def _pass_on(real: Handler, call: EngineCall) -> web.StreamResponse:
    return await real(call)


def _redirect(call: EngineCall, container_id: str) -> EngineCall:
    return replace(call, params={**call.params, "id": container_id})


def _read_agent(call: EngineCall) -> str:
    return call.request.headers.get("User-Agent", "")


def _read_project(label_filters: Iterable[str]) -> str:
    for label in label_filters:
        if label.startswith(_PROJECT_FILTER):
            return label.removeprefix(_PROJECT_FILTER)
    return ""


def _show_successor(row: ContainerRow, new: Container) -> ContainerSummary:
    """Return the summary of `new`, as a created container with the old container's name."""
    named = replace(new, name=row.container.name)
    shown = ContainerRow(container=named, image=new.image_name, names=row.names, status="Created")
    return summarise_row(shown)


def _show_outdated(row: ContainerRow) -> ContainerSummary:
    """Return the container's summary with a hash that no Compose file has."""
    return replace(summarise_row(row), Labels={**row.container.labels, _HASH: "outdated"})
