"""An rtnetlink client for links, addresses and routes, without subprocesses.

A `Netlink` is one socket in the network namespace of the thread that opens it, and stays there:
open it under `namespaces.enter_netns` to work in a sandbox. Requests (built by `rtmessages`) are
sent together and their responses collected: one system call each way for a whole endpoint. A
rejected request raises NetlinkError, an OSError with the kernel's errno and its extended error
message, if any.

Not thread-safe: one thread owns a socket.
"""

import errno
import secrets
import socket
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Self

from sampan.linux.net import rtmessages, rtroutes
from sampan.linux.net.rtmessages import DONE, DUMP, ERROR, NetlinkError, Request, split_messages

_SOL_NETLINK = 270
_CAP_ACK = 10  # don't echo the request in errors
_EXT_ACK = 11  # add error messages
_GET_STRICT_CHK = 12
_BUFFER_BYTES = 1 << 16
_BATCH_SIZE = 100  # requests whose responses fit the socket's buffer
MAX_DUMP_ATTEMPTS = 10  # after that, an interrupted dump is accepted as it is


def query_socket(sock: socket.socket, request: Request, sequence: int) -> list[bytes]:
    """Send a request and return the bodies of its responses.

    Raises NetlinkError. If the kernel's table changed during a dump, the dump is repeated; after
    `MAX_DUMP_ATTEMPTS`, the last result is returned.
    """
    for _ in range(MAX_DUMP_ATTEMPTS):
        sock.send(request.pack(sequence))
        responses, is_interrupted = _read_responses(
            sock, sequence, is_dump=bool(request.flags & DUMP)
        )
        if not is_interrupted:
            break
    return responses


def _read_responses(
    sock: socket.socket, request_sequence: int, *, is_dump: bool
) -> tuple[list[bytes], bool]:
    """Return the reply bodies for `request_sequence`, and whether a dump was interrupted.

    Skips other sequence numbers. Raises NetlinkError for an error or a bare acknowledgement.
    """
    responses: list[bytes] = []
    is_interrupted = False
    while is_dump or not responses:
        for kind, flags, sequence, body in split_messages(sock.recv(_BUFFER_BYTES)):
            if sequence != request_sequence:
                continue
            is_interrupted |= bool(flags & rtmessages.DUMP_INTERRUPTED)
            if kind == DONE:
                return responses, is_interrupted
            if kind == ERROR:
                raise rtmessages.parse_failure(body) or NetlinkError(errno.EPROTO, "no answer")
            responses.append(body)
    return responses, is_interrupted


class Netlink:
    """A netlink socket (rtnetlink by default) in the creating thread's network namespace."""

    def __init__(self, protocol: int = socket.NETLINK_ROUTE) -> None:
        kind = socket.SOCK_RAW | socket.SOCK_CLOEXEC
        self._socket = socket.socket(socket.AF_NETLINK, kind, protocol)
        self._socket.setsockopt(_SOL_NETLINK, _EXT_ACK, 1)
        self._socket.setsockopt(_SOL_NETLINK, _CAP_ACK, 1)
        self._socket.bind((0, 0))
        self._sequence = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *failure: object) -> None:
        self.close()

    def close(self) -> None:
        self._socket.close()

    def execute(self, *requests: Request) -> None:
        """Execute all requests in order, then raise the first NetlinkError, if any."""
        failure: NetlinkError | None = None
        for start in range(0, len(requests), _BATCH_SIZE):
            batch = requests[start : start + _BATCH_SIZE]
            first = self._sequence + 1
            self._sequence += len(batch)
            self._socket.send(
                b"".join(request.pack(number) for number, request in enumerate(batch, first))
            )
            pending_acks = len(batch)
            while pending_acks:
                for kind, _, sequence, body in split_messages(self._socket.recv(_BUFFER_BYTES)):
                    if kind == ERROR and sequence >= first:
                        pending_acks -= 1
                        failure = failure or rtmessages.parse_failure(body)
        if failure:
            raise failure

    def query(self, request: Request) -> list[bytes]:
        """Send a request and return its response bodies (several for a dump).

        Raises NetlinkError.
        """
        self._sequence += 1
        return query_socket(self._socket, request, self._sequence)

    def list_links(self, master: int = 0) -> list[rtmessages.NetlinkLink]:
        """Return all links, or the ports of the bridge with the index `master`."""
        return [rtmessages.parse_link(body) for body in self.query(rtmessages.get_links(master))]

    def find_link(self, name: str) -> rtmessages.NetlinkLink | None:
        return self._find(rtmessages.get_link(name))

    def find_link_by_index(self, index: int) -> rtmessages.NetlinkLink | None:
        """Return the link with this index; None if it is missing or `index` is 0."""
        return self._find(rtmessages.get_link(index=index)) if index else None

    def _find(self, request: Request) -> rtmessages.NetlinkLink | None:
        """Return the link that the request selects; None on ENODEV, else raise NetlinkError."""
        try:
            return rtmessages.parse_link(self.query(request)[0])
        except NetlinkError as error:
            if error.errno == errno.ENODEV:
                return None
            raise

    def get_link(self, name: str) -> rtmessages.NetlinkLink:
        """Return the link with this name. Raises NetlinkError (ENODEV) if it is missing."""
        link = self.find_link(name)
        if link is None:
            raise NetlinkError(errno.ENODEV, f"no network interface {name}")
        return link

    def delete_link(self, name: str) -> None:
        """Delete the link if it exists, which takes the kernel tens of milliseconds."""
        self.delete_links([name])

    def delete_links(self, names: Iterable[str]) -> None:
        """Delete the named links in one batch, skipping missing ones.

        Raises NetlinkError if a link remains.
        """
        indexes = {link.index for link in map(self.find_link, names) if link}
        try:
            if len(indexes) == 1:
                self.execute(rtmessages.delete_link(*indexes))
            elif indexes:
                group = secrets.randbits(31) | 1 << 30  # administrators use small group ids
                self.execute(*rtmessages.delete_links(indexes, group))
        except NetlinkError:
            if any(map(self.find_link_by_index, indexes)):  # otherwise their namespace removed them
                raise

    def list_addresses(
        self, index: int | None = None, *, version: int = 0
    ) -> list[tuple[int, rtroutes.Interface]]:
        """Return (interface index, address) pairs, of one interface or of all.

        `version` is 4 or 6, or 0 for both.
        """
        if index is None:
            bodies = self.query(rtroutes.get_addresses(version=version))
        else:
            with self._filter_strictly():
                bodies = self.query(rtroutes.get_addresses(index, version=version))
        parsed = map(rtroutes.parse_address, bodies)
        return [entry for entry in parsed if entry and index in {None, entry[0]}]

    @contextmanager
    def _filter_strictly(self) -> Iterator[None]:
        """Let the kernel filter dumps inside the block; before Linux 4.20 it sends everything."""
        with suppress(OSError):
            self._socket.setsockopt(_SOL_NETLINK, _GET_STRICT_CHK, 1)
        try:
            yield
        finally:
            with suppress(OSError):
                self._socket.setsockopt(_SOL_NETLINK, _GET_STRICT_CHK, 0)

    def list_routes(self, version: int = 4) -> list[rtroutes.KernelRoute]:
        """Return the unicast routes of the main table; the default one has prefix length 0."""
        parsed = map(rtroutes.parse_route, self.query(rtroutes.get_routes(version)))
        return [route for route in parsed if route]

    def list_routed_subnets(self) -> list[rtroutes.Net]:
        """Return the IPv4 destinations of all routing tables, except /0 and /1 default routes."""
        bodies = self.query(rtroutes.get_routes(4))
        parsed = (rtroutes.parse_route(body, any_in_use=True) for body in bodies)
        return [route.destination for route in parsed if route and route.destination.prefixlen > 1]
