"""Watch the two containers of a replacement: is the new one ready, is the old one still in use?"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from sampan.engine.containers.live import WaitOutcome
from sampan.engine.containers.record import HEALTH_HEALTHY, Container
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.domains.targets import list_all_requests
from sampan.engine.replacement.policy import ReplacePolicy
from sampan.errors import Conflict
from sampan.lib.go import gotime

LOOK_S = 0.1
_LISTEN, _ENDED = "0A", ("06", "07")  # TCP states in /proc/net/tcp; TIME_WAIT and CLOSE


class SocketCensus(Struct, frozen=True):
    """The TCP ports on which others can reach a container, and its connections on them."""

    listening: frozenset[int]
    connections: int


def count_sockets(pid: int) -> SocketCensus:
    """Count the sockets in a process's network namespace, without loopback's. Blocks."""
    sockets = list(_read_sockets(pid))
    listening = frozenset(port for port, state in sockets if state == _LISTEN)
    used = [port for port, state in sockets if state not in {_LISTEN, *_ENDED}]
    return SocketCensus(listening, sum(port in listening for port in used))


def _read_sockets(pid: int) -> Iterator[tuple[int, str]]:
    for table in ("tcp", "tcp6"):
        with suppress(OSError):  # the process has ended, or the kernel has no IPv6
            for line in Path(f"/proc/{pid}/net/{table}").read_text().splitlines()[1:]:
                _, local, _, state, _ = line.split(maxsplit=4)
                address, _, port = local.partition(":")
                if not _is_loopback(address):
                    yield int(port, 16), state


def _is_loopback(text: str) -> bool:
    """Return whether an address of /proc/net/tcp, in little-endian words, is a loopback one."""
    prefix, last = text[:-8].lstrip("0"), text[-8:]
    is_four = len(text) == 8 or prefix == "FFFF0000"
    return last.endswith("7F") if is_four else (prefix, last) == ("", "01000000")


def check_predecessor(new: Container, registry: ContainerRegistry) -> None:
    """Raise Conflict if a user has done something else with the container to be replaced."""
    assert new.succession is not None
    old = registry.find(new.succession.other)
    if old is None or old.name != new.succession.name:
        raise Conflict("the old container was removed or renamed meanwhile")
    if new.succession.is_beside and old.state.manually_stopped and not old.state.running:
        raise Conflict("the old container was stopped meanwhile")


class ReadinessWatch(ContainerVerb, kw_only=True):
    async def await_ready(
        self,
        new: Container,
        ended: asyncio.Future[WaitOutcome],
        listened: frozenset[int],
        policy: ReplacePolicy,
    ) -> None:
        """Wait until the container is healthy, or else listens and has stayed up.

        `listened` are the ports of its predecessor. Raises Conflict with the reason.
        """
        clock = asyncio.get_running_loop().time
        deadline = clock() + policy.timeout_s
        while not ended.done():
            present = self.registry.get(new.id)
            check_predecessor(new, self.registry)
            lack = await self._find_lack(present, listened)
            up_s = (gotime.now_ns() - present.state.started_ns) / gotime.NANOS
            is_steady = present.state.health is not None or up_s >= policy.monitor_s
            if not lack and is_steady and present.state.pid and not ended.done():
                return
            if lack and clock() > deadline:
                raise Conflict(f"the new container {lack} after {policy.timeout_s:g} s")
            await asyncio.wait([ended], timeout=LOOK_S)
        raise Conflict(f"the new container exited with status {ended.result().exit_code}")

    async def _find_lack(self, new: Container, listened: frozenset[int]) -> str:
        if (health := new.state.health) is not None:
            said = health.log[-1].output.strip()[-200:] if health.log else ""
            lack = f"isn't healthy ({said})" if said else "isn't healthy"
            return "" if health.status == HEALTH_HEALTHY else lack
        listening = (await self.workers.run(count_sockets, new.state.pid)).listening
        requests = list_all_requests(new)
        published = {one.container_port for one in requests if one.proto == "tcp"}
        if missing := (published & listened) - listening:
            return f"doesn't listen on port {min(missing)}"
        return "doesn't listen on any port" if listened and not listening else ""

    async def await_drained(self, old: Container) -> None:
        """Wait until a retired container has no connection, no successor or no time left."""
        assert old.succession is not None
        while gotime.now_ns() < old.succession.until_ns:
            await asyncio.sleep(LOOK_S * 2)  # first: a handshake may be on its way
            present = self.registry.find(old.id)
            heir = self.registry.find(old.succession.other)
            if present is None or heir is None or heir.state.status == "exited":
                return
            if not (await self.workers.run(count_sockets, present.state.pid)).connections:
                return
