"""The wiring of automatic updates and reconnections: each is loaded when it is first needed."""

import logging
from functools import cached_property
from typing import TYPE_CHECKING

from aiohttp import web

from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.containers import ContainerWiring
from sampan.daemon.core import Core
from sampan.daemon.images import ImageWiring
from sampan.daemon.listeners import open_tcp
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.dependencies import get_namespace_owner
from sampan.engine.definitions.model import UpdateDocuments
from sampan.engine.deploys.service import DeployService
from sampan.engine.events import EngineEvent
from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.log import fields
from sampan.oci.reference import Reference
from sampan.registry.client import Registries
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute

if TYPE_CHECKING:
    from sampan.engine.auto_updates.checker import ReleaseChecker
    from sampan.engine.auto_updates.hook import UpdateHook
    from sampan.engine.auto_updates.installer import ReleaseInstaller
    from sampan.engine.auto_updates.updater import ImageUpdater, UpdateSettings
    from sampan.engine.containers.run.reconnect import Reconnector

log = logging.getLogger(__name__)

_BACKED_UP_KINDS = ("update-history", "update-hook")  # kinds of documents
_LIFECYCLE_ACTIONS = frozenset({"create", "start", "rename", "unpause", "destroy"})


class UpdateWiring:
    def __init__(
        self,
        core: Core,
        containers: ContainerWiring,
        images: ImageWiring,
        registries: Registries,
        deploys: DeployService,
    ) -> None:
        self._config = core.config
        self._core = core
        self._containers = containers
        self._images = images
        self._registries = registries
        self._deploys = deploys
        self._hook_documents = core.storage.open_documents("update-hook")
        self._reconnector: Reconnector | None = None
        self._updater: ImageUpdater | None = None

    async def start(self) -> None:
        """Register the containers, subscribe to events, and start the webhook if configured.

        Also registers the problem watch for failing automatic updates.
        """
        for container in self._core.containers.list_all():
            self._register_container(container)
        events = self._core.events
        events.observers.append(self._handle_event)
        events.watches.append(
            ProblemWatch("automatic updates", self._list_failing, "no longer failed")
        )
        await self._serve_hook()

    def reconfigure(self, config: DaemonConfig) -> None:
        """Store the configuration; the updater reads it at its next check."""
        self._config = config

    async def _list_failing(self) -> list[ProblemFinding]:
        """Return the findings for failing automatic updates; [] if the updater isn't loaded."""
        return await self._updater.list_failing() if self._updater else []

    async def pull(self, name: Reference) -> None:
        """Pull an image with the engine's own logins."""
        await self._ensure_updater().checker.pull_named(name)

    async def export(self) -> UpdateDocuments:
        """Return the stored update history and webhook documents, by kind and key.

        Kinds without documents are omitted.
        """
        exported: dict[str, dict[str, str]] = {}
        for kind in _BACKED_UP_KINDS:
            if rows := await self._core.workers.run(
                self._core.storage.open_documents(kind).list_all
            ):
                exported[kind] = {key: body.decode() for key, body in rows}
        return exported

    async def restore(self, documents: UpdateDocuments) -> None:
        """Import the documents that are missing here, reload the history and start any webhook."""
        existing = await self.export()
        for kind in _BACKED_UP_KINDS:
            rows = documents.get(kind, {}).items()
            missing = {
                key: body.encode() for key, body in rows if key not in existing.get(kind, ())
            }
            await self._core.workers.run(self._core.storage.open_documents(kind).put_many, missing)
        if self._updater:
            await self._updater.checker.load()
        await self._serve_hook()

    async def _serve_hook(self) -> None:
        """Start the webhook listener if it is configured. A failure is only logged."""
        try:
            if await self._core.workers.run(self._hook_documents.list_all):
                await self._hook.enable()
        except SampanError as error:
            log.warning(fields("update.hook_not_served", why=error.message))

    def _handle_event(self, event: EngineEvent) -> None:
        """Register a created container, report a rename to the updater, wake the reconnector.

        Ignores all events except a container's create, start, rename, unpause and destroy.
        """
        if event.type != "container" or event.action not in _LIFECYCLE_ACTIONS:
            return
        container = self._core.containers.find(event.actor_id)
        if container and event.action == "create":
            self._register_container(container)
        if container and event.action == "rename" and self._updater:
            self._updater.handle_renamed(container, event.attributes["oldName"].removeprefix("/"))
        if self._reconnector is not None:
            self._reconnector.wake()

    def _register_container(self, container: Container) -> None:
        """Track the container's tag, and pass it to the updater if it has a stored request.

        Creates and wakes the reconnector for the first container that shares a namespace.
        """
        self._containers.retained_tags.track_container(container)
        if container.request is not None:
            self._ensure_updater().handle_created(container)
        if self._reconnector is None and get_namespace_owner(container.host):
            from sampan.engine.containers.run.reconnect import Reconnector

            self._reconnector = Reconnector(**self._core.shared, stopper=self._containers.stopper)
            self._reconnector.wake()

    def _ensure_updater(self) -> "ImageUpdater":
        """Return the image updater, creating and starting it on first use."""
        if self._updater is None:
            from sampan.engine.auto_updates.updater import ImageUpdater

            self._updater = ImageUpdater(
                **self._core.shared,
                settings=self._read_settings,
                checker=self._make_checker(),
                installer=self._make_installer(),
            )
            self._core.background.spawn(self._updater.run(), what="automatic updates")
        return self._updater

    def _read_settings(self) -> "UpdateSettings":
        from sampan.engine.auto_updates.rules import parse_interval_ns
        from sampan.engine.auto_updates.updater import UpdateSettings

        interval_ns = parse_interval_ns(self._config.update_interval)
        return UpdateSettings(interval_ns=interval_ns, window=self._config.update_window)

    def _make_checker(self) -> "ReleaseChecker":
        from sampan.engine.auto_updates.checker import ReleaseChecker
        from sampan.engine.auto_updates.releases import ReleaseFetcher

        return ReleaseChecker(
            get_logins_path=lambda: self._config.config_file.with_name("config.json"),
            projects=self._containers.replacer.histories,
            workers=self._core.workers,
            releases=ReleaseFetcher(self._registries),
            images=self._core.storage.images,
            puller=self._images.puller,
            tagger=self._images.tagger,
            documents=self._core.storage.open_documents("update-history"),
        )

    def _make_installer(self) -> "ReleaseInstaller":
        from sampan.engine.auto_updates.installer import ReleaseInstaller

        return ReleaseInstaller(
            **self._core.shared,
            replacer=self._containers.replacer,
            definitions=self._containers.definitions,
            deploys=self._deploys,
        )

    @cached_property
    def _hook(self) -> "UpdateHook":
        """Return the update webhook, which is closed when the background tasks are cancelled."""
        from sampan.engine.auto_updates.hook import UpdateHook

        hook = UpdateHook(
            documents=self._hook_documents,
            workers=self._core.workers,
            open_tcp=open_tcp,
            on_push=lambda path: self._ensure_updater().handle_push(path),
        )
        self._core.background.spawn(hook.close_when_cancelled(), what="webhook of updates")
        return hook

    def make_routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("GET", "/sampan/updates", self._list_updates),
            EngineRoute("POST", "/sampan/updates/hook", self._enable_hook),
            EngineRoute("DELETE", "/sampan/updates/hook", self._disable_hook),
        ]

    async def _list_updates(self, call: EngineCall) -> web.Response:
        """Reply with the update statuses, or [] without an updater; `ask=0` skips registries."""
        should_query = call.text("ask") != "0"
        return call.reply(
            await self._updater.list_statuses(query_registries=should_query)
            if self._updater
            else []
        )

    async def _enable_hook(self, call: EngineCall) -> web.Response:
        """Enable the webhook on the `listen` address; reply `{"Address": URL, "Secret": ...}`.

        Raises InvalidArgument unless `listen` is empty or HOST:PORT.
        """
        address = call.text("listen")
        host, _, port = address.rpartition(":")
        if address and not (host and port.isdecimal()):
            raise InvalidArgument(f"invalid address {address!r}: must be HOST:PORT")
        settings = await self._hook.enable(address)
        return call.reply({"Address": settings.url, "Secret": settings.secret})

    async def _disable_hook(self, call: EngineCall) -> web.Response:
        await self._hook.disable()
        return call.empty()
