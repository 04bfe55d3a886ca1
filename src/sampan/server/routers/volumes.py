"""/volumes: named and anonymous volumes."""

from functools import partial
from typing import Protocol

from aiohttp import web

from sampan.engine.volume_copies import VolumeCopier, stream_copy_progress
from sampan.engine.volumes import Volumes
from sampan.errors import Unavailable, Unsupported
from sampan.server import streams
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute, json_route, with_body
from sampan.wire.filters import Filters
from sampan.wire.versions import ApiVersion
from sampan.wire.volumes import VolumeCreate, VolumeSent

# In older API versions, prune also removes named volumes.
ANONYMOUS_ONLY_SINCE = ApiVersion(1, 42)
CLUSTER_VOLUMES_SINCE = ApiVersion(1, 42)


class VolumeSender(Protocol):
    async def send(self, name: str, node: str) -> str:
        """Copy a volume to another node of the swarm; return that node's name."""
        ...


def make_volume_routes(volumes: Volumes, sender: VolumeSender) -> list[EngineRoute]:
    async def create(call: EngineCall, request: VolumeCreate) -> object:
        """Create a volume. Raises Unsupported for a cluster volume, from API 1.42."""
        if request.ClusterVolumeSpec is not None and call.version >= CLUSTER_VOLUMES_SINCE:
            raise Unsupported("cluster volumes are not supported by this engine")
        return await volumes.create(request)

    async def send(call: EngineCall) -> VolumeSent:
        """Copy a volume to another node, and respond when done. Not in the Docker API."""
        return VolumeSent(Node=await sender.send(call.subject, call.text("node")))

    def reject_update(_call: EngineCall) -> None:
        raise Unavailable("volume update only valid for cluster volumes, but swarm is unavailable")

    async def remove(call: EngineCall) -> None:
        """Remove the volume into the trash."""
        with call.using_trash():
            await volumes.remove(call.subject, force=call.flag("force"))

    async def prune(call: EngineCall) -> object:
        """Prune volumes into the trash; before API 1.42, `all` defaults to true."""
        filters = call.filters()
        if call.version < ANONYMOUS_ONLY_SINCE and "all" not in filters:
            filters = Filters({**filters.values, "all": ("true",)})
        with call.using_trash():
            return await volumes.prune(filters)

    return [
        json_route("GET /volumes", lambda call: volumes.list(call.filters())),
        json_route("POST /volumes/create", with_body(VolumeCreate, create), 201),
        json_route("POST /volumes/prune", prune, since=ApiVersion(1, 25)),
        json_route("POST /volumes/{name}/send", send),
        json_route("GET /volumes/{name:.*}", lambda call: volumes.inspect(call.subject)),
        json_route("PUT /volumes/{name:.*}", reject_update, since=CLUSTER_VOLUMES_SINCE),
        json_route("DELETE /volumes/{name:.*}", remove, 204),
    ]


def make_copy_routes(copier: VolumeCopier) -> list[EngineRoute]:
    """Return the routes for snapshots, clones and archives, which are not in the Docker API.

    Those below /volumes are POST: for other methods, the rest of that path is a volume's name.
    """

    async def snapshot(call: EngineCall) -> web.StreamResponse:
        names = call.subject, call.text("snapshot")
        work = partial(copier.snapshot, *names, pause=call.flag("pause"))
        return await streams.send_progress(call, stream_copy_progress(work))

    async def list_snapshots(call: EngineCall) -> object:
        return await copier.list_snapshots(call.subject, automatic=call.flag("all"))

    async def remove_snapshot(call: EngineCall) -> None:
        await copier.remove_snapshot(call.subject, call.text("snapshot"))

    async def rollback(call: EngineCall) -> web.StreamResponse:
        work = partial(copier.rollback, call.subject, call.text("snapshot"))
        return await streams.send_progress(call, stream_copy_progress(work))

    async def clone(call: EngineCall) -> web.StreamResponse:
        names = (call.subject, call.text("to"))
        snapshot = call.text("snapshot")
        work = partial(copier.clone, *names, pause=call.flag("pause"), snapshot=snapshot)
        return await streams.send_progress(call, stream_copy_progress(work))

    async def export(call: EngineCall) -> web.StreamResponse:
        chunks = copier.export(call.subject, pause=call.flag("pause"))
        return await streams.send_bytes(call, chunks, "application/x-tar")

    volume_path = "/volumes/{name}"
    volumes = copier.volumes
    return [
        json_route("GET /sampan/snapshots", lambda _: copier.list_all_snapshots()),
        json_route(f"POST {volume_path}/snapshots/list", list_snapshots),
        EngineRoute("POST", f"{volume_path}/snapshots/create", snapshot),
        json_route(f"POST {volume_path}/snapshots/remove", remove_snapshot, 204),
        EngineRoute("POST", f"{volume_path}/rollback", rollback),
        EngineRoute("POST", f"{volume_path}/clone", clone),
        json_route(
            f"POST {volume_path}/rename", lambda c: volumes.rename(c.subject, c.text("to")), 204
        ),
        EngineRoute("POST", f"{volume_path}/export", export),
        json_route(
            f"POST {volume_path}/import",
            lambda c: copier.import_archive(c.subject, c.chunks()),
            204,
        ),
    ]
