"""The webhook by which a hub reports pushes: its address, its secret and its small server.

A delivery only makes the engine check the registry sooner. Nothing in it chooses an image, so a
replayed one is harmless. Address and secret are stored, and the next daemon listens again.
"""

import asyncio
import hashlib
import hmac
import secrets
import socket
from collections.abc import Awaitable, Callable

import msgspec
from aiohttp import web

from sampan.lib.concurrency.workers import Workers
from sampan.store.metadata import Documents

DEFAULT_ADDRESS = "127.0.0.1:2378"
PATH = "/updates"
KEY = "hook"
REQUEST_S = 10.0  # maximum lifetime of a connection
MOST_CONNECTIONS = 64


class HookSettings(msgspec.Struct, frozen=True):
    address: str
    secret: str

    @property
    def url(self) -> str:
        host, _, port = self.address.rpartition(":")
        if host in {"0.0.0.0", "[::]"}:
            host = socket.gethostname()
        return f"http://{host}:{port}{PATH}"


class _Repository(msgspec.Struct):
    repo_name: str


class _Delivery(msgspec.Struct):
    repository: _Repository


class _Refusal(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.close()


class UpdateHook:
    """The webhook server. `on_push` takes a repository path and returns the affected containers."""

    def __init__(
        self,
        *,
        documents: Documents,
        workers: Workers,
        open_tcp: Callable[[str], socket.socket],
        on_push: Callable[[str], Awaitable[list[str]]],
    ) -> None:
        self._documents = documents
        self._workers = workers
        self._open_tcp = open_tcp
        self._on_push = on_push
        self._server = web.Server(self._answer, access_log=None)
        self._settings: HookSettings | None = None
        self._listener: asyncio.Server | None = None
        self._changing = asyncio.Lock()

    async def enable(self, address: str = "") -> HookSettings:
        """Listen on `address`, by default the stored one, and store the settings.

        Keeps an existing secret. After any failure, listens on the previous address again. Raises
        Unavailable if the address can't be bound.
        """
        async with self._changing:
            stored = await self._read_stored()
            wanted = HookSettings(address or stored.address, stored.secret)
            before = self._settings
            if wanted == before:
                return wanted
            self.close()  # the new address may have the same port
            try:
                served = await self._listen(wanted)
                await self._workers.run(self._documents.put, KEY, msgspec.json.encode(served))
            except Exception:
                self.close()
                if before is not None:
                    await self._listen(before)
                raise
            return served

    async def _read_stored(self) -> HookSettings:
        """Return the stored settings, or else the default address with a new secret."""
        for _, body in await self._workers.run(self._documents.all):
            return msgspec.json.decode(body, type=HookSettings)
        return HookSettings(DEFAULT_ADDRESS, secrets.token_urlsafe(32))

    async def _listen(self, wanted: HookSettings) -> HookSettings:
        """Start the server, and return the settings with the address that was actually bound."""
        listener = await self._workers.run(self._open_tcp, wanted.address)
        host, port = listener.getsockname()[:2]
        self._listener = await asyncio.get_running_loop().create_server(self._accept, sock=listener)
        address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        self._settings = HookSettings(address, wanted.secret)
        return self._settings

    async def disable(self) -> None:
        """Stop listening, and forget the secret."""
        async with self._changing:
            await self._workers.run(self._documents.remove, KEY)
            self.close()

    def close(self) -> None:
        if self._listener is not None:
            self._listener.close()
        self._listener = None
        self._settings = None

    async def close_when_cancelled(self) -> None:
        try:
            await asyncio.Future()
        finally:
            self.close()

    def _accept(self) -> asyncio.BaseProtocol:
        """Return a new connection's handler with a time limit, or reject it if there are too many."""
        if len(self._server.connections) >= MOST_CONNECTIONS:
            return _Refusal()
        handler = self._server()
        asyncio.get_running_loop().call_later(REQUEST_S, handler.force_close)
        return handler

    async def _answer(self, request: web.BaseRequest) -> web.StreamResponse:
        """Verify a delivery's HMAC signature, and call `on_push` with its repository."""
        if (request.method, request.path) != ("POST", PATH) or self._settings is None:
            return _reply(404, "page not found")
        key = self._settings.secret.encode()
        try:
            body = await request.read()  # 1 MiB at most
        except ConnectionError:
            return _reply(400, "the request is incomplete")
        signature = f"sha256={hmac.new(key, body, hashlib.sha256).hexdigest()}"
        given = request.headers.get("X-Hub-Signature-256", "")
        if not (given.isascii() and hmac.compare_digest(given, signature)):
            return _reply(403, "wrong signature: `sampan updates hook` prints the secret")
        try:
            path = msgspec.json.decode(body, type=_Delivery).repository.repo_name
        except msgspec.MsgspecError as error:
            return _reply(400, f"the request is not a push notification: {error}")
        names = ", ".join(await self._on_push(path))
        return _reply(202, f"checking {names}" if names else f"no container is updated from {path}")


def _reply(status: int, text: str) -> web.Response:
    response = web.Response(status=status, text=f"{text}\n")
    response.force_close()
    return response
