"""A client for etcd's v3 JSON gateway that uses one endpoint at a time.

64-bit numbers are sent as decimal strings, and bytes as base64. If a call gets no response, the
client switches endpoints and aborts the old endpoint's streams, which could otherwise hang. The
call is not retried, because only the caller knows whether that is safe.

EtcdSilent means no response, no leader or a timeout: the call may have taken effect. EtcdRefused
means that etcd rejected the call: it had no effect.
"""

import asyncio
import base64
import ssl
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any

import aiohttp
import msgspec
from msgspec import Struct

from sampan.errors import Internal, Unavailable
from sampan.lib.web.failures import describe_failure
from sampan.swarm.concurrency import split_lines

# gRPC codes by which etcd itself rejects a call: invalid argument, not found, already exists,
# permission denied, resource exhausted, failed precondition, out of range, unimplemented,
# unauthenticated. All others may come from a gateway whose etcd has gone away.
_REFUSALS = frozenset({3, 5, 6, 7, 8, 9, 11, 12, 16})

NO_ROOM = 8  # the quota is used up, or the request is too large

AUTHENTICATE = "/v3/auth/authenticate"
LOGIN_S = 5.0

Answer = dict[str, Any]  # the gateway's JSON; read only by the modules of this package
Tls = Callable[[], ssl.SSLContext | None]
INVALID_ARGUMENT, UNAUTHENTICATED = 3, 16  # gRPC's codes


class EtcdSilent(Unavailable):
    def __init__(self, why: str) -> None:
        super().__init__(f"the swarm's store doesn't answer: {why}")


class EtcdRefused(Internal):
    """etcd refused a call; `code` is gRPC's status."""

    def __init__(self, code: int, why: str) -> None:
        super().__init__(why)
        self.code = code


def encode_base64(data: bytes | str) -> str:
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


def decode_base64(text: str) -> bytes:
    return base64.b64decode(text)


def read_value(response: Answer) -> str:
    """Return the value of the first key in a range response, or ""."""
    return next((decode_base64(value["value"]).decode() for value in response.get("kvs", [])), "")


def select_prefix(prefix: str) -> Answer:
    """Return the range of all keys that begin with `prefix` (which doesn't end in 0xff)."""
    end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
    return {"key": encode_base64(prefix), "range_end": encode_base64(end)}


def make_claim(key: str, value: str, **more: str) -> Answer:
    """Return the transaction that creates a key if it is absent, and otherwise reads it."""
    named = {"key": encode_base64(key)}
    return {
        "compare": [{**named, "target": "CREATE", "create_revision": "0"}],
        "success": [{"request_put": {**named, "value": encode_base64(value), **more}}],
        "failure": [{"request_range": named}],
    }


class Login(Struct):
    """Credentials and the expiring auth token for etcd; `token` is "" before login.

    `password` is called for each login, so a change applies immediately. It may raise OSError.
    """

    user: str
    password: Callable[[], str]
    token: str = ""

    def drop_stale_token(self, code: int, why: str) -> bool:
        """Drop the token if this error says that it has expired; return whether it did."""
        stale = code == UNAUTHENTICATED or (
            code == INVALID_ARGUMENT and ("auth store is old" in why or "user name is empty" in why)
        )
        if stale:
            self.token = ""
        return stale


class EtcdClient:
    """Calls etcd. `tls` returns the current context, since certificates are renewed meanwhile."""

    def __init__(
        self,
        endpoints: Sequence[str],
        tls: Tls | None = None,
        headers: Mapping[str, str] | None = None,
        login: Login | None = None,
    ) -> None:
        self._endpoints = tuple(endpoint.rstrip("/") for endpoint in endpoints)
        self._tls = tls
        self._headers = dict(headers or {})
        self._login = login
        self._streams: set[aiohttp.ClientResponse] = set()
        self._at = 0
        self._session: aiohttp.ClientSession | None = None
        self._closed = False

    async def call(self, path: str, body: Answer | None = None, *, timeout_s: float = 5) -> Answer:
        """Send one request and return its response. Raises EtcdSilent, EtcdRefused.

        If the auth token has expired, logs in again and retries once.
        """
        try:
            await self._log_in(timeout_s)
            return await self._ask(path, body or {}, timeout_s)
        except EtcdRefused as error:
            if self._login is None or not self._login.drop_stale_token(error.code, error.message):
                raise
        await self._log_in(timeout_s)
        return await self._ask(path, body or {}, timeout_s)

    async def _ask(self, path: str, body: Answer, timeout_s: float) -> Answer:
        """Send one request; if the endpoint fails, switch to the next and raise EtcdSilent."""
        at = self._at
        try:
            async with asyncio.timeout(timeout_s), self._post(path, body) as response:
                answer = msgspec.json.decode(await response.read(), type=Answer)
                status = response.status
        except (TimeoutError, aiohttp.ClientError, OSError, msgspec.DecodeError) as error:
            self._move_on(at)
            raise EtcdSilent(describe_failure(error)) from error
        if status != 200:
            self._refuse(answer, at)
        return answer

    async def read_metric(self, name: str, *, timeout_s: float = 2) -> float:
        """Return one of the endpoint's Prometheus metrics; 0 if it can't be read."""
        try:
            async with asyncio.timeout(timeout_s), self._request("GET", "/metrics") as response:
                lines = (await response.text()).splitlines()
            return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))
        except (TimeoutError, aiohttp.ClientError, OSError, ValueError, StopIteration):
            return 0.0

    async def _log_in(self, timeout_s: float) -> None:
        """Fetch an auth token if needed. Raises EtcdSilent if the password is unreadable."""
        login = self._login
        if login is None or login.token:
            return
        try:
            question = {"name": login.user, "password": login.password()}
        except OSError as error:
            raise EtcdSilent(f"its password can't be read: {error}") from error
        answer = await self._ask(AUTHENTICATE, question, timeout_s)
        login.token = str(answer["token"])

    @asynccontextmanager
    async def stream(self, path: str, body: Answer) -> AsyncIterator[AsyncIterator[Answer]]:
        """Send one request and yield the `result` of each response, until etcd ends the stream."""
        await self._log_in(LOGIN_S)
        at = self._at
        try:
            async with self._post(path, body) as response:
                self._streams.add(response)
                try:
                    lines = split_lines(response.content.iter_any())
                    yield (self._decode_result(line, at) async for line in lines)
                finally:
                    self._streams.discard(response)
        except (aiohttp.ClientError, OSError, msgspec.DecodeError) as error:
            self._move_on(at)
            raise EtcdSilent(describe_failure(error)) from error

    def _decode_result(self, line: bytes, at: int) -> Answer:
        """Return the result in a stream's line, or raise the endpoint's error."""
        answer = msgspec.json.decode(line, type=Answer)
        if "result" not in answer:
            try:
                self._refuse(answer.get("error", answer), at)
            except EtcdRefused as error:
                if self._login is None or not self._login.drop_stale_token(
                    error.code, error.message
                ):
                    raise
                raise EtcdSilent(error.message) from error  # the next stream has a new token
        return dict(answer["result"])

    def _refuse(self, answer: Answer, at: int) -> None:
        """Raise EtcdRefused for a definite rejection; otherwise fail over and raise EtcdSilent."""
        code = int(answer.get("code") or answer.get("grpc_code") or 2)
        why = str(answer.get("message") or answer.get("error") or "no reason given")
        if code not in _REFUSALS:
            self._move_on(at)
            raise EtcdSilent(why)
        raise EtcdRefused(code, why)

    def _post(self, path: str, body: Answer) -> Any:
        return self._request("POST", path, msgspec.json.encode(body))

    def _request(self, method: str, path: str, data: bytes | None = None) -> Any:
        if self._closed:
            raise EtcdSilent("the client is closed")
        if self._session is None:
            timeout = aiohttp.ClientTimeout(total=None, sock_connect=2)
            connector = aiohttp.TCPConnector(limit=0)
            self._session = aiohttp.ClientSession(
                connector=connector, timeout=timeout, read_bufsize=1 << 20
            )
        login = self._login if path != AUTHENTICATE else None
        return self._session.request(
            method,
            self._endpoints[self._at % len(self._endpoints)] + path,
            data=data,
            headers=self._headers | ({"Authorization": login.token} if login else {}),
            ssl=(self._tls() if self._tls else None) or True,
        )

    def _move_on(self, at: int) -> None:
        """Switch endpoints and abort open streams, unless another call already did."""
        if self._at != at:
            return
        self._at += 1
        if len(self._endpoints) > 1:
            for response in self._streams:
                if response.connection is not None and response.connection.transport is not None:
                    response.connection.transport.abort()

    async def close(self) -> None:
        """Close the connections and refuse further calls."""
        self._closed = True
        if self._session is not None:
            await self._session.close()
            self._session = None
