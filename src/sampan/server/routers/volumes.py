"""/volumes: named and anonymous volumes."""

from functools import partial
from typing import Protocol

from aiohttp import web

from sampan.engine.volume_copies import VolumeCopier, report
from sampan.engine.volumes import Volumes
from sampan.errors import Unavailable, Unsupported
from sampan.server import streams
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute
from sampan.wire.filters import Filters
from sampan.wire.versions import ApiVersion
from sampan.wire.volumes import VolumeCreate, VolumeSent

# Until then a prune took named volumes too.
ANONYMOUS_ONLY_SINCE = ApiVersion(1, 42)
CLUSTER_VOLUMES_SINCE = ApiVersion(1, 42)


class NoClusterVolumes(Unavailable):
    def __init__(self) -> None:
        super().__init__("volume update only valid for cluster volumes, but swarm is unavailable")


class ClusterVolumeAsked(Unsupported):
    def __init__(self) -> None:
        super().__init__("cluster volumes are not supported by this engine")


class VolumeSending(Protocol):
    async def send(self, name: str, node: str) -> str:
        """Copy a volume to another node of the swarm; return that node's name."""
        ...


class VolumesRouter:
    def __init__(self, *, volumes: Volumes, sending: VolumeSending) -> None:
        self._volumes = volumes
        self._sending = sending

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("GET", "/volumes", self.list),
            EngineRoute("POST", "/volumes/create", self.create),
            EngineRoute("POST", "/volumes/prune", self.prune, ApiVersion(1, 25)),
            EngineRoute("POST", "/volumes/{name}/send", self.send),
            EngineRoute("GET", "/volumes/{name:.*}", self.inspect),
            EngineRoute("PUT", "/volumes/{name:.*}", self.update, ApiVersion(1, 42)),
            EngineRoute("DELETE", "/volumes/{name:.*}", self.remove),
        ]

    async def list(self, call: EngineCall) -> web.Response:
        return call.reply(await self._volumes.list(call.filters()))

    async def create(self, call: EngineCall) -> web.Response:
        wanted = await call.body(VolumeCreate)
        if wanted.ClusterVolumeSpec is not None and call.version >= CLUSTER_VOLUMES_SINCE:
            raise ClusterVolumeAsked
        created = await self._volumes.create(wanted)
        return call.reply(created, status=201)

    async def inspect(self, call: EngineCall) -> web.Response:
        return call.reply(await self._volumes.inspect(call.params["name"]))

    async def send(self, call: EngineCall) -> web.Response:
        """Copy a volume to another node, and answer when it is there. Docker lacks this route."""
        node = await self._sending.send(call.params["name"], call.text("node"))
        return call.reply(VolumeSent(Node=node))

    async def update(self, call: EngineCall) -> web.Response:
        """Refuse the request: only cluster volumes can be updated, and there are none."""
        raise NoClusterVolumes

    async def remove(self, call: EngineCall) -> web.Response:
        with call.using_trash():
            await self._volumes.remove(call.params["name"], force=call.flag("force"))
        return call.empty()

    async def prune(self, call: EngineCall) -> web.Response:
        filters = call.filters()
        if call.version < ANONYMOUS_ONLY_SINCE and "all" not in filters:
            filters = Filters({**filters.values, "all": ("true",)})
        with call.using_trash():
            return call.reply(await self._volumes.prune(filters))


class VolumeCopiesRouter:
    """Serves snapshots, clones and archives, which Docker lacks.

    All routes are POST: for other methods, the rest of a path below /volumes is a volume's name.
    """

    def __init__(self, *, copier: VolumeCopier) -> None:
        self._copier = copier

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("POST", "/volumes/{name}/snapshots/list", self.list),
            EngineRoute("POST", "/volumes/{name}/snapshots/create", self.snapshot),
            EngineRoute("POST", "/volumes/{name}/snapshots/remove", self.remove),
            EngineRoute("POST", "/volumes/{name}/rollback", self.rollback),
            EngineRoute("POST", "/volumes/{name}/clone", self.clone),
            EngineRoute("POST", "/volumes/{name}/rename", self.rename),
            EngineRoute("POST", "/volumes/{name}/export", self.export),
            EngineRoute("POST", "/volumes/{name}/import", self.import_archive),
        ]

    async def list(self, call: EngineCall) -> web.Response:
        return call.reply(await self._copier.list_snapshots(call.params["name"]))

    async def snapshot(self, call: EngineCall) -> web.StreamResponse:
        names = call.params["name"], call.text("snapshot")
        work = partial(self._copier.snapshot, *names, pause=call.flag("pause"))
        return await streams.send_progress(call, report(work))

    async def remove(self, call: EngineCall) -> web.Response:
        await self._copier.remove_snapshot(call.params["name"], call.text("snapshot"))
        return call.empty()

    async def rollback(self, call: EngineCall) -> web.StreamResponse:
        work = partial(self._copier.rollback, call.params["name"], call.text("snapshot"))
        return await streams.send_progress(call, report(work))

    async def clone(self, call: EngineCall) -> web.StreamResponse:
        names, snapshot = (call.params["name"], call.text("to")), call.text("snapshot")
        work = partial(self._copier.clone, *names, pause=call.flag("pause"), snapshot=snapshot)
        return await streams.send_progress(call, report(work))

    async def rename(self, call: EngineCall) -> web.Response:
        await self._copier.volumes.rename(call.params["name"], call.text("to"))
        return call.empty()

    async def export(self, call: EngineCall) -> web.StreamResponse:
        chunks = self._copier.export(call.params["name"], pause=call.flag("pause"))
        return await streams.send_bytes(call, chunks, "application/x-tar")

    async def import_archive(self, call: EngineCall) -> web.Response:
        await self._copier.import_archive(call.params["name"], call.chunks())
        return call.empty()
