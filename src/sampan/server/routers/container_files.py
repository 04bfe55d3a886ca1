"""Container files: archive (`docker cp`), changes (`diff`), export, commit and metadata."""

from aiohttp import web

from sampan.engine.containers.io.archive import Archives
from sampan.engine.containers.io.changes import Changes, CommitRequest
from sampan.engine.project_files import ProjectFileState, describe_files
from sampan.errors import InvalidArgument
from sampan.server import streams
from sampan.server.call import EngineCall
from sampan.server.direct_writer import DirectBodyWriter
from sampan.server.routes import EngineRoute, json_route
from sampan.wire.containers import ContainerConfig

TAR = "application/x-tar"
STAT_HEADER = "X-Docker-Container-Path-Stat"


class ContainerFilesRouter:
    def __init__(self, *, archives: Archives, changes: Changes) -> None:
        self.archives = archives
        self._changes = changes

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("HEAD", "/containers/{id}/archive", self.stat),
            EngineRoute("GET", "/containers/{id}/archive", self.read),
            EngineRoute("PUT", "/containers/{id}/archive", self.write),
            EngineRoute("GET", "/containers/{id}/changes", self.list_changes),
            EngineRoute("GET", "/containers/{id}/export", self.export),
            EngineRoute("POST", "/commit", self.commit),
            json_route("GET /sampan/files", self.describe),
        ]

    async def describe(self, call: EngineCall) -> ProjectFileState:
        """Return the state of the files that the query's `path` and `container` values name."""
        return await describe_files(self.archives, call.texts("path"), call.texts("container"))

    async def stat(self, call: EngineCall) -> web.Response:
        """Respond with the metadata of `path` in STAT_HEADER, and no body."""
        path_stat = await self.archives.stat(call.params["id"], _read_path(call))
        return web.Response(headers={STAT_HEADER: path_stat.encode_header()})

    async def read(self, call: EngineCall) -> web.StreamResponse:
        """Send a path of the container as a tar archive, with its metadata in STAT_HEADER."""
        writer = DirectBodyWriter(call)
        path_stat, chunks = await self.archives.get(call.params["id"], _read_path(call), writer)
        headers = {STAT_HEADER: path_stat.encode_header()}
        return await streams.send_bytes(call, chunks, TAR, headers=headers, writer=writer)

    async def write(self, call: EngineCall) -> web.Response:
        """Extract the request's tar archive into a path of the container; respond 200."""
        await self.archives.put(
            call.params["id"],
            _read_path(call),
            call.chunks(),
            keep_directories=call.flag("noOverwriteDirNonDir"),
            as_user=call.flag("copyUIDGID"),
        )
        return call.empty(200)

    async def list_changes(self, call: EngineCall) -> web.Response:
        """Reply with the container's file system changes, or null if there are none."""
        changes = list(await self._changes.list(call.params["id"]))
        return call.reply(changes or None)

    async def export(self, call: EngineCall) -> web.StreamResponse:
        """Stream the container's file system as a tar, typed application/octet-stream."""
        writer = DirectBodyWriter(call)
        chunks = self._changes.export(call.params["id"], writer)
        return await streams.send_bytes(call, chunks, "application/octet-stream", writer=writer)

    async def commit(self, call: EngineCall) -> web.Response:
        """Commit a container, pausing it by default; reply 201 with the image's `Id`.

        Each value of `changes` may have several lines. The optional body is the image's
        configuration.
        """
        request = CommitRequest(
            container=call.text("container"),
            repo=call.text("repo"),
            tag=call.text("tag"),
            comment=call.text("comment"),
            author=call.text("author"),
            pause=call.flag("pause", default=True),
            changes=[line for text in call.texts("changes") for line in text.split("\n")],
            config=await call.optional_body(ContainerConfig),
        )
        return call.reply({"Id": await self._changes.commit(request)}, status=201)


def _read_path(call: EngineCall) -> str:
    """Return the query's `path`. Raises InvalidArgument if it is empty."""
    path = call.text("path")
    if not path:
        raise InvalidArgument("bad parameter: path cannot be empty")
    return path
