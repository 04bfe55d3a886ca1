"""Secrets, SSH agents and registry credentials provided by a build client's session.

A secret is requested when a step mounts it. Each agent gets a socket in the build's scratch
directory, and each connection to that socket is relayed through one ForwardAgent call:

    step -- connect --> <directory>/agent.sock -- ForwardAgent --> client --> its agent

The build's owner calls `aclose` to close the sockets and cancel the calls.
"""

import asyncio
import os
import socket
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from sampan.errors import SampanError
from sampan.registry.keychain import ANONYMOUS, Credentials
from sampan.registry.settings import HUB_DOMAIN, HUB_REGISTRY
from sampan.rpc.calls import CallFailed, GrpcCaller, GrpcExchange, call_unary
from sampan.wire.buildkit.common import BytesMessage, Code
from sampan.wire.buildkit.protobuf import decode, encode
from sampan.wire.buildkit.session import (
    CHECK_AGENT,
    CREDENTIALS,
    FORWARD_AGENT,
    SECRET,
    SSH_ID_HEADER,
    CheckAgentRequest,
    CredentialsReply,
    CredentialsRequest,
    SecretReply,
    SecretRequest,
)

GetCaller = Callable[[], Awaitable[GrpcCaller]]

_NOT_FOUND_CODES = frozenset({Code.NOT_FOUND, Code.UNIMPLEMENTED})
_CHUNK_BYTES = 32 << 10


class SessionCredentials:
    """Fetches registry credentials from the client (bases.CredentialSource)."""

    def __init__(self, get_caller: Callable[[], Awaitable[GrpcCaller]]) -> None:
        self._get_caller = get_caller

    async def for_domain(self, domain: str) -> Credentials:
        """Request a registry's credentials from the client; anonymous if it has none.

        Docker Hub is requested by its registry host. A secret without a user name is an identity
        token.
        """
        caller = await self._get_caller()
        if not caller.supports(CREDENTIALS):
            return ANONYMOUS
        host = HUB_REGISTRY if domain == HUB_DOMAIN else domain
        reply = decode(
            CredentialsReply,
            await call_unary(caller, CREDENTIALS, encode(CredentialsRequest(host))),
        )
        if reply.Username:
            return Credentials(reply.Username, reply.Secret)
        return Credentials(identity_token=reply.Secret) if reply.Secret else ANONYMOUS


class SessionSecrets:
    """Fetches build secrets from the client (builder.secrets.BuildSecrets)."""

    def __init__(self, get_caller: GetCaller) -> None:
        self._get_caller = get_caller

    async def get(self, id: str) -> bytes | None:  # noqa: A002 - the Dockerfile's option name
        """Return the secret, or None if the client does not have it. Raises CallFailed."""
        caller = await self._get_caller()
        if not caller.supports(SECRET):
            return None
        try:
            reply = await call_unary(caller, SECRET, encode(SecretRequest(id)))
        except CallFailed as error:
            if error.status.code in _NOT_FOUND_CODES:
                return None
            raise
        return decode(SecretReply, reply).data


class SessionAgents:
    """Forwards the client's SSH agents (builder.secrets.SshAgents).

    Each `open` creates a new socket, because concurrent steps may need different socket owners.
    """

    def __init__(self, get_caller: GetCaller, scratch: Path) -> None:
        self._get_caller = get_caller
        self._scratch = scratch
        self._servers: list[asyncio.Server] = []
        self._tasks: set[asyncio.Task[None]] = set()

    async def open(self, id: str) -> Path | None:  # noqa: A002 - BuildKit's word
        """Return a new socket that forwards to the client's SSH agent `id`; None if it has none."""
        caller = await self._get_caller()
        if not (caller.supports(CHECK_AGENT) and caller.supports(FORWARD_AGENT)):
            return None
        try:
            await call_unary(caller, CHECK_AGENT, encode(CheckAgentRequest(id)))
        except CallFailed:  # clients answer UNKNOWN: "unset ssh forward key"
            return None
        directory = Path(tempfile.mkdtemp(prefix="ssh-", dir=self._scratch))
        path = directory / "agent.sock"

        def on_connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = asyncio.ensure_future(_forward(caller, id, reader, writer))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

        self._servers.append(await asyncio.start_unix_server(on_connect, sock=_bind(path)))
        return path

    async def aclose(self) -> None:
        """Close all sockets and their connections."""
        for server in self._servers:
            server.close()
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)


def _bind(path: Path) -> socket.socket:
    """Return a socket bound at `path` with mode 0600; the path may exceed 107 bytes."""
    dir_fd = os.open(path.parent, os.O_PATH | os.O_DIRECTORY)
    sock = socket.socket(socket.AF_UNIX)
    try:
        sock.bind(f"/proc/self/fd/{dir_fd}/{path.name}")
        path.chmod(0o600)
    except BaseException:
        sock.close()
        raise
    finally:
        os.close(dir_fd)
    return sock


async def _forward(
    caller: GrpcCaller, identifier: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Pass bytes between a step and the client's agent; a failure closes the step's connection."""
    try:
        with suppress(SampanError, OSError):
            async with caller.call(FORWARD_AGENT, [(SSH_ID_HEADER, identifier)]) as exchange:
                request_task = asyncio.ensure_future(_forward_requests(reader, exchange))
                try:
                    while (message := await exchange.receive()) is not None:
                        writer.write(decode(BytesMessage, message).data)
                        await writer.drain()
                finally:
                    request_task.cancel()
                    await asyncio.wait([request_task])
    finally:
        writer.close()


async def _forward_requests(reader: asyncio.StreamReader, exchange: GrpcExchange) -> None:
    """Forward a step's SSH agent requests to the client until EOF; errors are ignored."""
    with suppress(SampanError, OSError):
        while data := await reader.read(_CHUNK_BYTES):
            await exchange.send(encode(BytesMessage(data)))
        await exchange.finish()
