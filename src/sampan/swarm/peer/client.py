"""The client for calls to managers and other nodes.

`PeerClient.call` exchanges one JSON value, and `PeerClient.stream` yields JSON lines.
`KnownManagers` lists managers in the order to try. An error that a manager reports is raised as the
same kind (error_codec.py). NodeUnreachable means that there was no usable response.
"""

import asyncio
import random
import ssl
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import asynccontextmanager
from typing import cast

import aiohttp
import msgspec
from msgspec import Struct

from sampan.errors import Unavailable
from sampan.lib.web.bodies import AS_STORED, open_session
from sampan.lib.web.failures import describe_failure
from sampan.swarm.concurrency import split_lines
from sampan.swarm.peer import error_codec
from sampan.swarm.peer.credentials import MANAGER_NAME
from sampan.swarm.peer.methods import PeerMethod, Reply, RequestBody

CONNECT_TIMEOUT_S = 1.5  # two TCP attempts; after a partition, the next manager is tried soon
STREAM_START_TIMEOUT_S = 20.0  # a paused manager keeps its connections open


class NodeUnreachable(Unavailable):
    def __init__(self, address: str, reason: object) -> None:
        super().__init__(f"manager {address} can't be reached: {reason}")


class NoManager(Unavailable):
    def __init__(self) -> None:
        super().__init__("no manager of the swarm can be reached")


class KnownManagers:
    """Addresses (host:port) of managers: the last to respond first, the others shuffled."""

    def __init__(self, addresses: Iterable[str]) -> None:
        self._addresses = list(dict.fromkeys(addresses))
        self._preferred = ""

    def replace(self, addresses: Iterable[str]) -> None:
        """Replace the addresses, unless the new list is empty."""
        self._addresses = list(dict.fromkeys(addresses)) or self._addresses

    def list_in_order(self) -> list[str]:
        others = [address for address in self._addresses if address != self._preferred]
        random.shuffle(others)
        return [self._preferred, *others] if self._preferred in self._addresses else others

    def record_success(self, address: str) -> None:
        """Prefer this manager from now on, because it responded."""
        self._preferred = address

    def record_failure(self, address: str) -> None:
        """Stop preferring this manager, because it failed."""
        if self._preferred == address:
            self._preferred = ""


class PeerClient:
    """Calls other nodes. `tls` returns the current context."""

    def __init__(self, tls: Callable[[], ssl.SSLContext]) -> None:
        self._tls = tls
        self._session: aiohttp.ClientSession | None = None
        self._closed = False

    async def call(
        self,
        address: str,
        method: PeerMethod[RequestBody, Reply],
        request_body: RequestBody,
        *,
        timeout_s: float | None = None,
        server: str = MANAGER_NAME,
    ) -> Reply:
        """Call a manager, or the node with id `server`; decode its reply unless that is `bytes`.

        `timeout_s` overrides the method's timeout. Raises NodeUnreachable, also for a timeout or a
        malformed reply, or the error that the manager reports.
        """
        try:
            async with (
                asyncio.timeout(timeout_s or method.timeout_s),
                self.request(
                    address, method.http_method, method.path, request_body, server=server
                ) as response,
            ):
                content = await response.read()
        except TimeoutError as error:
            raise NodeUnreachable(address, describe_failure(error)) from error
        if response.status != 200:
            raise error_codec.decode(content)
        if method.reply_type is bytes:
            return cast("Reply", content)
        try:
            return msgspec.json.decode(content, type=method.reply_type)
        except msgspec.DecodeError as error:
            raise NodeUnreachable(address, f"unexpected response: {error}") from error

    @asynccontextmanager
    async def stream(
        self, address: str, path: str, body: object, *, read_timeout_s: float | None = None
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        """POST `body` to a manager, and yield an iterator over the response's lines.

        Raises NodeUnreachable, also if the headers take more than 20 s, or the manager's error.
        """
        try:
            async with (
                asyncio.timeout(STREAM_START_TIMEOUT_S) as start,
                self.download(address, path, body, read_timeout_s=read_timeout_s) as chunks,
            ):
                start.reschedule(None)
                yield split_lines(chunks)
        except TimeoutError as error:
            raise NodeUnreachable(address, describe_failure(error)) from error

    @asynccontextmanager
    async def download(
        self,
        address: str,
        path: str,
        body: object,
        *,
        server: str = MANAGER_NAME,
        read_timeout_s: float | None = None,
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        """POST `body` and yield response chunks. Raises NodeUnreachable or the node's error."""
        async with self.request(
            address, "POST", path, body, server=server, read_timeout_s=read_timeout_s
        ) as response:
            if response.status != 200:
                raise error_codec.decode(await response.read())
            yield response.content.iter_any()

    @asynccontextmanager
    async def request(
        self,
        address: str,
        http_method: str,
        path: str,
        body: object = None,
        *,
        headers: Mapping[str, str] | None = None,
        server: str = MANAGER_NAME,
        read_timeout_s: float | None = None,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Yield the response, whatever its status, from a manager or the node with id `server`.

        Sends `body` as JSON. Raises NodeUnreachable, also after `aclose`, when nothing arrives for
        `read_timeout_s`, and for an OSError or timeout within the block.
        """
        if self._closed:
            raise NodeUnreachable(address, "the client is closed")
        if self._session is None:
            self._session = open_session(aiohttp.TCPConnector(limit=0), headers=AS_STORED)
        timeouts = aiohttp.ClientTimeout(
            total=None, sock_connect=CONNECT_TIMEOUT_S, sock_read=read_timeout_s
        )
        try:
            async with self._session.request(
                http_method,
                f"https://{address}{path}",
                data=msgspec.json.encode(body) if body is not None else None,
                ssl=self._tls(),
                headers=headers,
                server_hostname=server,
                timeout=timeouts,
            ) as response:
                yield response
        except (TimeoutError, aiohttp.ClientError, OSError) as error:
            raise NodeUnreachable(address, describe_failure(error)) from error

    async def aclose(self) -> None:
        """Close the connections and refuse further calls."""
        self._closed = True
        if self._session is not None:
            await self._session.close()
            self._session = None


class ManagerCaller(Struct, frozen=True):
    """A node's client together with the managers that the node knows."""

    client: PeerClient
    managers: KnownManagers

    async def call(
        self, method: PeerMethod[RequestBody, Reply], request_body: RequestBody
    ) -> Reply:
        """Call the first manager that can be reached, and prefer it from now on.

        Raises NoManager if none can be reached, or the error that the manager reports.
        """
        failure: NodeUnreachable | None = None
        for address in self.managers.list_in_order():
            try:
                reply = await self.client.call(address, method, request_body)
            except NodeUnreachable as error:
                self.managers.record_failure(address)
                failure = error
            else:
                self.managers.record_success(address)
                return reply
        raise NoManager from failure
