"""The services that a build's client offers over POST /session: the engine calls them.

    FileSync/DiffCopy   the directories of the build, by name
    FileSend/DiffCopy   results, by the number of their exporter
    Auth/Credentials    for registries
    Secrets/GetSecret   values that the user gave, by id
    SSH/CheckAgent, ForwardAgent    the SSH agents that the user forwards, by id
    Upload/Pull         a context from standard input
    Content/Read, Write blobs of build caches, and of an image that is to be a directory
    Health/Check

The engine cannot reach anything else on this machine through the session.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager, suppress
from urllib.parse import unquote_plus

from msgspec import Struct, field

from sampan.client.buildkit.layout import LayoutStores
from sampan.client.buildkit.localtree import LocalTree
from sampan.client.buildkit.results import DirectorySink, FileSink
from sampan.errors import InvalidArgument, NotFound
from sampan.rpc.connection import Handler
from sampan.rpc.filesync import FileReceiver, FileSender
from sampan.rpc.streams import GrpcStream
from sampan.wire.buildkit import content
from sampan.wire.buildkit import session as wire
from sampan.wire.buildkit.common import BytesMessage, HealthReply
from sampan.wire.buildkit.protobuf import Message, decode, encode

SERVING = 1
_CHUNK_BYTES = 1 << 20
_AGENT_READ_BYTES = 32 << 10


class NoSuchSecret(NotFound):
    def __init__(self, name: str) -> None:
        super().__init__(f"secret {name}: not found")


class NoSuchAgent(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(f"unset ssh forward key {name}")


class ExportTarget(Struct, frozen=True):
    """The destination of an exporter's result: a directory, a file or an OCI layout.

    With `deletes_others`, other files in the directory are removed.
    """

    path: str
    is_file: bool = False
    is_layout: bool = False
    deletes_others: bool = False


class SessionResources(Struct, frozen=True, kw_only=True):
    """The local resources that a build may request.

    `secrets` read their values on demand, `agents` are socket paths, and `credentials` returns
    (user, secret) for a registry host.
    """

    directories: Mapping[str, str] = field(default_factory=dict)
    outputs: Mapping[int, ExportTarget] = field(default_factory=dict)
    caches: Mapping[str, str] = field(default_factory=dict)  # directories, by `src` and `dest`
    secrets: Mapping[str, Callable[[], bytes]] = field(default_factory=dict)
    agents: Mapping[str, str] = field(default_factory=dict)
    credentials: Callable[[str], tuple[str, str]] = lambda _: ("", "")
    uploads: Mapping[str, Callable[[], Iterable[bytes]]] = field(default_factory=dict)


class SessionServices:
    """The gRPC services that give the engine access to a build's local resources."""

    def __init__(self, resources: SessionResources) -> None:
        self._resources = resources

    def make_handlers(self) -> dict[str, Handler]:
        """Return the handlers for the resources that are present, by gRPC method.

        The health check, directories and credentials are always served.
        """
        handlers: dict[str, Handler] = {
            wire.HEALTH: self._check_health,
            wire.FILES_IN: self._send_directory,
            wire.CREDENTIALS: self._send_credentials,
        }
        if self._resources.outputs:
            handlers[wire.FILES_OUT] = self._receive_result
        paths = {
            f"{content.CACHE_STORE}{name}": path for name, path in self._resources.caches.items()
        }
        for output in self._resources.outputs.values():
            if output.is_layout:
                paths[content.EXPORT_STORE] = output.path
        if paths:
            stores = LayoutStores(paths)
            handlers |= {content.READ: stores.send_blob, content.WRITE: stores.receive_blob}
        if self._resources.secrets:
            handlers[wire.SECRET] = self._send_secret
        if self._resources.agents:
            handlers[wire.CHECK_AGENT] = self._check_agent
            handlers[wire.FORWARD_AGENT] = self._forward_agent
        if self._resources.uploads:
            handlers[wire.UPLOAD] = self._send_upload
        return handlers

    async def _check_health(self, stream: GrpcStream) -> None:
        """Answer the engine's gRPC health check with SERVING."""
        await stream.receive()
        await _send_message(stream, HealthReply(SERVING))

    async def _send_credentials(self, stream: GrpcStream) -> None:
        """Reply with the user and secret for the requested registry, looked up in a thread."""
        request = decode(wire.CredentialsRequest, await stream.receive() or b"")
        user, secret = await asyncio.to_thread(self._resources.credentials, request.Host)
        await _send_message(stream, wire.CredentialsReply(user, secret))

    async def _send_secret(self, stream: GrpcStream) -> None:
        """Read the requested secret and send its value. Raises NoSuchSecret."""
        request = decode(wire.SecretRequest, await stream.receive() or b"")
        read = self._resources.secrets.get(request.ID)
        if read is None:
            raise NoSuchSecret(request.ID)
        await _send_message(stream, wire.SecretReply(read()))

    async def _send_directory(self, stream: GrpcStream) -> None:
        """Send the requested directory, filtered. Raises NotFound if it was not offered."""
        name = stream.headers.get(wire.DIRECTORY_HEADER, "")
        path = self._resources.directories.get(name)
        if path is None:
            raise NotFound(f"no access allowed to dir {name!r}")
        tree = LocalTree(
            path,
            exclude=_list_values(stream, wire.EXCLUDE_HEADER),
            include=_list_values(stream, wire.FOLLOW_HEADER),
        )
        await FileSender(stream, tree.iter_entries(), tree.read_content, _read_chunk).run()

    async def _receive_result(self, stream: GrpcStream) -> None:
        """Receive a build's exported result into its local file or directory.

        With `deletes_others`, clears the rest of the directory if the engine sent the whole result.
        Raises NotFound for an unknown exporter.
        """
        output = self._resources.outputs.get(int(stream.headers.get(wire.EXPORTER_HEADER, "0")))
        if output is None:
            raise NotFound("no such exporter")
        if output.is_file:
            await _receive_file(stream, output.path)
            return
        sink = DirectorySink(output.path)
        try:
            await FileReceiver(stream, sink, lambda _: None).run()
            if output.deletes_others and stream.headers.get(wire.MULTI_PLATFORM_HEADER):
                sink.remove_unannounced()
        finally:
            sink.close()

    async def _send_upload(self, stream: GrpcStream) -> None:
        """Stream the upload that the engine names, such as a stdin context. Raises NotFound."""
        name = stream.headers.get(wire.UPLOAD_PATH_HEADER, "").rpartition("/")[2]
        source = self._resources.uploads.get(name)
        if source is None:
            raise NotFound("no such upload")
        for chunk in source():
            for start in range(0, len(chunk), _CHUNK_BYTES):
                await stream.send(encode(BytesMessage(chunk[start : start + _CHUNK_BYTES])))

    async def _check_agent(self, stream: GrpcStream) -> None:
        """Confirm that the requested ssh agent is offered, or raise NoSuchAgent."""
        request = decode(wire.CheckAgentRequest, await stream.receive() or b"")
        self._get_agent(request.ID)
        await stream.send(b"")

    async def _forward_agent(self, stream: GrpcStream) -> None:
        """Relay bytes between the stream and the requested SSH agent until the agent closes.

        Raises NoSuchAgent, or OSError if its socket cannot be reached.
        """
        path = self._get_agent(stream.headers.get(wire.SSH_ID_HEADER, ""))
        async with _open_unix_connection(path) as (reader, writer):
            forward_task = asyncio.ensure_future(_forward_to_agent(stream, writer))
            try:
                while data := await reader.read(_AGENT_READ_BYTES):
                    await stream.send(encode(BytesMessage(data)))
            finally:
                forward_task.cancel()
                await asyncio.wait([forward_task])

    def _get_agent(self, name: str) -> str:
        """Return the socket path of the named SSH agent ("" is "default"). Raises NoSuchAgent."""
        path = self._resources.agents.get(name or "default")
        if path is None:
            raise NoSuchAgent(name)
        return path


async def _send_message(stream: GrpcStream, message: Message) -> None:
    await stream.send(encode(message))


async def _read_chunk(chunks: Iterator[bytes]) -> bytes:
    """Return the next chunk, or b"" at the end."""
    return next(chunks, b"")


async def _receive_file(stream: GrpcStream, path: str) -> None:
    """Write the stream's bytes to `path` through a FileSink, committed only on success."""
    sink = FileSink(path)
    try:
        while (message := await stream.receive()) is not None:
            sink.write(decode(BytesMessage, message).data)
        sink.commit()
    finally:
        sink.close()


@asynccontextmanager
async def _open_unix_connection(
    path: str,
) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    reader, writer = await asyncio.open_unix_connection(path)
    try:
        yield reader, writer
    finally:
        writer.close()
        with suppress(OSError):
            await writer.wait_closed()


async def _forward_to_agent(stream: GrpcStream, writer: asyncio.StreamWriter) -> None:
    """Forward the stream's bytes to the SSH agent's socket, then send EOF; ignore OSError."""
    with suppress(OSError):
        while (message := await stream.receive()) is not None:
            writer.write(decode(BytesMessage, message).data)
            await writer.drain()
        writer.write_eof()


def _list_values(stream: GrpcStream, name: str) -> list[str]:
    """Return all values of a gRPC header, URL-decoded if they are marked as encoded."""
    values = stream.get_header_values(name)
    if stream.headers.get(f"{name}-encoded"):
        return [unquote_plus(value) for value in values]
    return values
