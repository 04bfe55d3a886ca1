"""A client for etcd's v3 JSON gateway that uses one endpoint at a time.

64-bit numbers are sent as decimal strings, and bytes as base64. If a call gets no response, the
client switches endpoints and aborts the old endpoint's streams, which could otherwise hang. The
call is not retried, because only the caller knows whether that is safe.

EtcdUnavailable means no response, no leader or a timeout: the call may have taken effect.
EtcdRejected means that etcd rejected the call: it had no effect.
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
_REJECTION_CODES = frozenset({3, 5, 6, 7, 8, 9, 11, 12, 16})

RESOURCE_EXHAUSTED = 8  # the quota is used up, or the request is too large

AUTHENTICATE_PATH = "/v3/auth/authenticate"
LOGIN_TIMEOUT_S = 5.0

EtcdJson = dict[str, Any]  # the gateway's JSON; read only by the modules of this package
TlsProvider = Callable[[], ssl.SSLContext | None]
# gRPC's codes
INVALID_ARGUMENT = 3
UNAUTHENTICATED = 16


class EtcdUnavailable(Unavailable):
    def __init__(self, reason: str) -> None:
        super().__init__(f"the swarm's store doesn't answer: {reason}")


class EtcdRejected(Internal):
    """etcd refused a call; `code` is gRPC's status."""

    def __init__(self, code: int, reason: str) -> None:
        super().__init__(reason)
        self.code = code


def encode_base64(data: bytes | str) -> str:
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


def decode_base64(text: str) -> bytes:
    return base64.b64decode(text)


def read_value(response: EtcdJson) -> str:
    """Return the value of the first key in a range response, or ""."""
    return next((decode_base64(value["value"]).decode() for value in response.get("kvs", [])), "")


def select_prefix(prefix: str) -> EtcdJson:
    """Return the range of all keys that begin with `prefix` (which doesn't end in 0xff)."""
    end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
    return {"key": encode_base64(prefix), "range_end": encode_base64(end)}


def make_put_if_absent(key: str, value: str, **put_options: str) -> EtcdJson:
    """Return the transaction that creates a key if it is absent, and otherwise reads it."""
    key_field = {"key": encode_base64(key)}
    return {
        "compare": [{**key_field, "target": "CREATE", "create_revision": "0"}],
        "success": [{"request_put": {**key_field, "value": encode_base64(value), **put_options}}],
        "failure": [{"request_range": key_field}],
    }


class EtcdCredentials(Struct):
    """Credentials and the expiring auth token for etcd; `token` is "" before login.

    `password` is called for each login, so a change applies immediately. It may raise OSError.
    """

    user: str
    password: Callable[[], str]
    token: str = ""

    def drop_stale_token(self, code: int, reason: str) -> bool:
        """Drop the token if this error says that it has expired; return whether it did."""
        stale = code == UNAUTHENTICATED or (
            code == INVALID_ARGUMENT
            and ("auth store is old" in reason or "user name is empty" in reason)
        )
        if stale:
            self.token = ""
        return stale


class EtcdClient:
    """Calls etcd. `tls` returns the current context, since certificates are renewed meanwhile."""

    def __init__(
        self,
        endpoints: Sequence[str],
        tls: TlsProvider | None = None,
        headers: Mapping[str, str] | None = None,
        credentials: EtcdCredentials | None = None,
    ) -> None:
        self._endpoints = tuple(endpoint.rstrip("/") for endpoint in endpoints)
        self._tls = tls
        self._headers = dict(headers or {})
        self._credentials = credentials
        self._streams: set[aiohttp.ClientResponse] = set()
        self._endpoint_index = 0
        self._session: aiohttp.ClientSession | None = None
        self._closed = False

    async def call(
        self, path: str, body: EtcdJson | None = None, *, timeout_s: float = 5
    ) -> EtcdJson:
        """Send one request and return its response. Raises EtcdUnavailable, EtcdRejected.

        If the auth token has expired, logs in again and retries once.
        """
        try:
            await self._log_in(timeout_s)
            return await self._call_once(path, body or {}, timeout_s)
        except EtcdRejected as error:
            if self._credentials is None or not self._credentials.drop_stale_token(
                error.code, error.message
            ):
                raise
        await self._log_in(timeout_s)
        return await self._call_once(path, body or {}, timeout_s)

    async def _call_once(self, path: str, body: EtcdJson, timeout_s: float) -> EtcdJson:
        """Send one request; if the endpoint fails, switch to the next and raise EtcdUnavailable.

        Raises EtcdRejected if etcd refuses the request.
        """
        endpoint_index = self._endpoint_index
        try:
            async with asyncio.timeout(timeout_s), self._post(path, body) as response:
                result = msgspec.json.decode(await response.read(), type=EtcdJson)
                status = response.status
        except (TimeoutError, aiohttp.ClientError, OSError, msgspec.DecodeError) as error:
            self._fail_over(endpoint_index)
            raise EtcdUnavailable(describe_failure(error)) from error
        if status != 200:
            self._raise_error(result, endpoint_index)
        return result

    async def read_metric(self, name: str, *, timeout_s: float = 2) -> float:
        """Return one of the endpoint's Prometheus metrics; 0 if it can't be read."""
        try:
            async with asyncio.timeout(timeout_s), self._request("GET", "/metrics") as response:
                lines = (await response.text()).splitlines()
            return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))
        except (TimeoutError, aiohttp.ClientError, OSError, ValueError, StopIteration):
            return 0.0

    async def _log_in(self, timeout_s: float) -> None:
        """Fetch an auth token if needed. Raises EtcdUnavailable if the password is unreadable."""
        credentials = self._credentials
        if credentials is None or credentials.token:
            return
        try:
            request = {"name": credentials.user, "password": credentials.password()}
        except OSError as error:
            raise EtcdUnavailable(f"its password can't be read: {error}") from error
        result = await self._call_once(AUTHENTICATE_PATH, request, timeout_s)
        credentials.token = str(result["token"])

    @asynccontextmanager
    async def stream(self, path: str, body: EtcdJson) -> AsyncIterator[AsyncIterator[EtcdJson]]:
        """Send one request and yield the `result` of each response, until etcd ends the stream.

        Logs in first if needed. Raises EtcdRejected, or EtcdUnavailable after an endpoint failure
        or an expired token.
        """
        await self._log_in(LOGIN_TIMEOUT_S)
        endpoint_index = self._endpoint_index
        try:
            async with self._post(path, body) as response:
                self._streams.add(response)
                try:
                    lines = split_lines(response.content.iter_any())
                    yield (self._decode_result(line, endpoint_index) async for line in lines)
                finally:
                    self._streams.discard(response)
        except (aiohttp.ClientError, OSError, msgspec.DecodeError) as error:
            self._fail_over(endpoint_index)
            raise EtcdUnavailable(describe_failure(error)) from error

    def _decode_result(self, line: bytes, endpoint_index: int) -> EtcdJson:
        """Return the result in a stream's line, or raise the endpoint's error.

        An expired token is dropped, and reported as EtcdUnavailable.
        """
        message = msgspec.json.decode(line, type=EtcdJson)
        if "result" not in message:
            try:
                self._raise_error(message.get("error", message), endpoint_index)
            except EtcdRejected as error:
                if self._credentials is None or not self._credentials.drop_stale_token(
                    error.code, error.message
                ):
                    raise
                raise EtcdUnavailable(error.message) from error  # the next stream has a new token
        return dict(message["result"])

    def _raise_error(self, body: EtcdJson, endpoint_index: int) -> None:
        """Raise EtcdRejected for a definite rejection; else fail over and raise EtcdUnavailable."""
        code = int(body.get("code") or body.get("grpc_code") or 2)
        reason = str(body.get("message") or body.get("error") or "no reason given")
        if code not in _REJECTION_CODES:
            self._fail_over(endpoint_index)
            raise EtcdUnavailable(reason)
        raise EtcdRejected(code, reason)

    def _post(self, path: str, body: EtcdJson) -> Any:
        """Return the context manager of a POST request with a JSON body."""
        return self._request("POST", path, msgspec.json.encode(body))

    def _request(self, method: str, path: str, data: bytes | None = None) -> Any:
        """Return the context manager of a request to the current endpoint, with any auth token.

        Opens the HTTP session on first use. Raises EtcdUnavailable after `close`.
        """
        if self._closed:
            raise EtcdUnavailable("the client is closed")
        if self._session is None:
            timeout = aiohttp.ClientTimeout(total=None, sock_connect=2)
            connector = aiohttp.TCPConnector(limit=0)
            self._session = aiohttp.ClientSession(
                connector=connector, timeout=timeout, read_bufsize=1 << 20
            )
        credentials = self._credentials if path != AUTHENTICATE_PATH else None
        return self._session.request(
            method,
            self._endpoints[self._endpoint_index % len(self._endpoints)] + path,
            data=data,
            headers=self._headers | ({"Authorization": credentials.token} if credentials else {}),
            ssl=(self._tls() if self._tls else None) or True,
        )

    def _fail_over(self, endpoint_index: int) -> None:
        """Switch to the next endpoint, unless another call has already left `endpoint_index`.

        With several endpoints, also aborts the open streams.
        """
        if self._endpoint_index != endpoint_index:
            return
        self._endpoint_index += 1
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
