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
HOOK_PATH = "/updates"
DOCUMENT_KEY = "hook"
CONNECTION_TIMEOUT_S = 10.0  # maximum lifetime of a connection
MAX_CONNECTIONS = 64


class HookSettings(msgspec.Struct, frozen=True):
    address: str
    secret: str

    @property
    def url(self) -> str:
        """The webhook's URL, with this machine's hostname instead of a wildcard address."""
        host, _, port = self.address.rpartition(":")
        if host in {"0.0.0.0", "[::]"}:
            host = socket.gethostname()
        return f"http://{host}:{port}{HOOK_PATH}"


class _Repository(msgspec.Struct):
    repo_name: str


class _Delivery(msgspec.Struct):
    repository: _Repository


class _RejectingProtocol(asyncio.Protocol):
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
        self._server = web.Server(self._handle_request, access_log=None)
        self._settings: HookSettings | None = None
        self._listener: asyncio.Server | None = None
        self._lock = asyncio.Lock()

    async def enable(self, address: str = "") -> HookSettings:
        """Listen on `address`, by default the stored one, and store the settings.

        Keeps an existing secret. After any failure, listens on the previous address again. Raises
        Unavailable if the address can't be bound.
        """
        async with self._lock:
            stored = await self._read_stored()
            requested = HookSettings(address or stored.address, stored.secret)
            previous = self._settings
            if requested == previous:
                return requested
            self.close()  # the new address may have the same port
            try:
                active = await self._listen(requested)
                await self._workers.run(
                    self._documents.put, DOCUMENT_KEY, msgspec.json.encode(active)
                )
            except Exception:
                self.close()
                if previous is not None:
                    await self._listen(previous)
                raise
            return active

    async def _read_stored(self) -> HookSettings:
        """Return the stored settings, or else the default address with a new secret."""
        for _, body in await self._workers.run(self._documents.list_all):
            return msgspec.json.decode(body, type=HookSettings)
        return HookSettings(DEFAULT_ADDRESS, secrets.token_urlsafe(32))

    async def _listen(self, requested: HookSettings) -> HookSettings:
        """Start the server, and return the settings with the address that was actually bound."""
        listener = await self._workers.run(self._open_tcp, requested.address)
        host, port = listener.getsockname()[:2]
        self._listener = await asyncio.get_running_loop().create_server(self._accept, sock=listener)
        address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        self._settings = HookSettings(address, requested.secret)
        return self._settings

    async def disable(self) -> None:
        """Stop listening, and forget the secret."""
        async with self._lock:
            await self._workers.run(self._documents.remove, DOCUMENT_KEY)
            self.close()

    def close(self) -> None:
        """Stop listening, but keep the stored settings. Idempotent."""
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
        """Return a new connection's time-limited handler, or reject it if there are too many."""
        if len(self._server.connections) >= MAX_CONNECTIONS:
            return _RejectingProtocol()
        handler = self._server()
        asyncio.get_running_loop().call_later(CONNECTION_TIMEOUT_S, handler.force_close)
        return handler

    async def _handle_request(self, request: web.BaseRequest) -> web.StreamResponse:
        """Verify a delivery's HMAC signature, and call `on_push` with its repository.

        Responds 202 with the affected containers, 403 for a wrong signature, 400 for a bad body,
        and 404 for anything but `POST /updates`.
        """
        if (request.method, request.path) != ("POST", HOOK_PATH) or self._settings is None:
            return _make_response(404, "page not found")
        key = self._settings.secret.encode()
        try:
            body = await request.read()  # 1 MiB at most
        except ConnectionError:
            return _make_response(400, "the request is incomplete")
        signature = f"sha256={hmac.new(key, body, hashlib.sha256).hexdigest()}"
        provided = request.headers.get("X-Hub-Signature-256", "")
        if not (provided.isascii() and hmac.compare_digest(provided, signature)):
            return _make_response(403, "wrong signature: `sampan updates hook` prints the secret")
        try:
            path = msgspec.json.decode(body, type=_Delivery).repository.repo_name
        except msgspec.MsgspecError as error:
            return _make_response(400, f"the request is not a push notification: {error}")
        names = ", ".join(await self._on_push(path))
        return _make_response(
            202, f"checking {names}" if names else f"no container is updated from {path}"
        )


def _make_response(status: int, text: str) -> web.Response:
    """Return a one-line text response that closes the connection."""
    response = web.Response(status=status, text=f"{text}\n")
    response.force_close()
    return response
