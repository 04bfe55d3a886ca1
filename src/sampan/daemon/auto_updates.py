"""The wiring of automatic updates and reconnections: each is loaded when it is first needed."""

import logging
from functools import cached_property
from typing import TYPE_CHECKING

from aiohttp import web

from sampan.daemon.containers import ContainerWiring
from sampan.daemon.core import Core
from sampan.daemon.images import ImageWiring
from sampan.daemon.listeners import open_tcp
from sampan.engine.containers.create.validate import parse_container_mode
from sampan.engine.containers.record import Container
from sampan.engine.definitions.model import UpdateDocuments
from sampan.engine.events import EngineEvent
from sampan.engine.updates.data_rollback import DataRollback
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.log import fields
from sampan.oci.reference import Reference
from sampan.registry.client import Registries
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute

if TYPE_CHECKING:
    from sampan.engine.auto_updates.hook import UpdateHook
    from sampan.engine.auto_updates.updater import ImageUpdater
    from sampan.engine.containers.run.reconnect import Reconnector

log = logging.getLogger(__name__)

_SAVED = ("update-history", "update-hook")  # kinds of documents
_CHANGES = frozenset({"create", "start", "rename", "unpause", "destroy"})


class UpdateWiring:
    """`config` is replaced at each reload."""

    def __init__(
        self, core: Core, containers: ContainerWiring, images: ImageWiring, registries: Registries
    ) -> None:
        self.config = core.config
        self.data_rollback: DataRollback | None = None  # set once volumes can be copied
        self._core, self._containers = core, containers
        self._images, self._registries = images, registries
        self._hooks = core.storage.documents("update-hook")
        self._reconnector: Reconnector | None = None
        self._updater: ImageUpdater | None = None

    async def start(self) -> None:
        """Watch the containers from now on, and listen for the webhook if there is one."""
        for container in self._core.containers.list_all():
            self._load_parts(container)
        self._core.events.observers.append(self._observe)
        await self._serve_hook()

    async def pull(self, name: Reference) -> None:
        """Pull an image with the engine's own logins."""
        await self._ensure_updater().checker.pull_named(name)

    async def export(self) -> UpdateDocuments:
        found = {
            kind: await self._core.workers.run(self._core.storage.documents(kind).all)
            for kind in _SAVED
        }
        return {
            kind: {key: body.decode() for key, body in rows} for kind, rows in found.items() if rows
        }

    async def restore(self, documents: UpdateDocuments) -> None:
        """Take over another engine's documents, where this one has none."""
        present = await self.export()
        for kind in _SAVED:
            rows = documents.get(kind, {}).items()
            new = {key: body.encode() for key, body in rows if key not in present.get(kind, ())}
            await self._core.workers.run(self._core.storage.documents(kind).put_many, new)
        if self._updater:
            await self._updater.checker.load()
        await self._serve_hook()

    async def _serve_hook(self) -> None:
        try:
            if await self._core.workers.run(self._hooks.all):
                await self._hook.enable()
        except SampanError as error:
            log.warning(fields("update.hook_not_served", why=error.message))

    def _observe(self, event: EngineEvent) -> None:
        if event.type != "container" or event.action not in _CHANGES:
            return
        if event.action == "create" and (container := self._core.containers.find(event.actor_id)):
            self._load_parts(container)
        if self._reconnector is not None:
            self._reconnector.wake()

    def _load_parts(self, container: Container) -> None:
        self._containers.kept_tags.follow(container)
        if container.request is not None:
            self._ensure_updater().note_created(container)
        if self._reconnector is None and parse_container_mode(container.host.NetworkMode):
            from sampan.engine.containers.run.reconnect import Reconnector

            self._reconnector = Reconnector(**self._core.shared, stopper=self._containers.stopper)
            self._reconnector.wake()

    def _ensure_updater(self) -> "ImageUpdater":
        if self._updater is None:
            from sampan.engine.auto_updates.checker import ReleaseChecker
            from sampan.engine.auto_updates.installer import Installer
            from sampan.engine.auto_updates.releases import Releases
            from sampan.engine.auto_updates.rules import parse_interval_ns
            from sampan.engine.auto_updates.updater import ImageUpdater, UpdateSettings

            core, replacer = self._core, self._containers.replacer
            checker = ReleaseChecker(
                find_logins=lambda: self.config.config_file.with_name("config.json"),
                projects=replacer.histories,
                workers=core.workers,
                releases=Releases(self._registries),
                images=core.storage.images,
                puller=self._images.puller,
                tagger=self._images.tagger,
                documents=core.storage.documents("update-history"),
            )
            self._updater = ImageUpdater(
                **core.shared,
                settings=lambda: UpdateSettings(
                    interval_ns=parse_interval_ns(self.config.update_interval),
                    window=self.config.update_window,
                ),
                checker=checker,
                installer=Installer(
                    **core.shared, replacer=replacer, definitions=self._containers.definitions
                ),
            )
            core.background.spawn(self._updater.run(), what="automatic updates")
        return self._updater

    @cached_property
    def _hook(self) -> "UpdateHook":
        from sampan.engine.auto_updates.hook import UpdateHook

        hook = UpdateHook(
            documents=self._hooks,
            workers=self._core.workers,
            open_tcp=open_tcp,
            on_push=lambda path: self._ensure_updater().note_push(path),
        )
        self._core.background.spawn(hook.close_when_cancelled(), what="webhook of updates")
        return hook

    def make_routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("GET", "/sampan/updates", self._list_updates),
            EngineRoute("POST", "/sampan/updates/rollback", self._roll_back),
            EngineRoute("POST", "/sampan/updates/hook", self._enable_hook),
            EngineRoute("DELETE", "/sampan/updates/hook", self._disable_hook),
        ]

    async def _list_updates(self, call: EngineCall) -> web.Response:
        asks = call.text("ask") != "0"
        return call.reply(await self._updater.list_statuses(asks=asks) if self._updater else [])

    async def _roll_back(self, call: EngineCall) -> web.Response:
        data = self.data_rollback if call.flag("with-data") else None
        heir = await self._ensure_updater().installer.roll_back(call.text("container"), data)
        return call.reply({"Id": heir.id, "Image": heir.image_name})

    async def _enable_hook(self, call: EngineCall) -> web.Response:
        host, _, port = (address := call.text("listen")).rpartition(":")
        if address and not (host and port.isdecimal()):
            raise InvalidArgument(f"invalid address {address!r}: it is HOST:PORT")
        settings = await self._hook.enable(address)
        return call.reply({"Address": settings.url, "Secret": settings.secret})

    async def _disable_hook(self, call: EngineCall) -> web.Response:
        await self._hook.disable()
        return call.empty()
