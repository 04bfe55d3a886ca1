"""Keep pasta or slirp4netns running, which connect the engine's network namespace to the outside.

Both read packets from an interface in the namespace and open ordinary sockets on the host for them.
Neither may reach the host's loopback or forward ports: the port keeper (keeper.py) does that.
"""

import asyncio
import os
import shutil
import subprocess
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from sampan.lib import dependencies
from sampan.linux import libc
from sampan.linux.net.netlink import Netlink

RETRY_DELAY_S = 1.0
MAX_RETRY_DELAY_S = 30.0
START_TIMEOUT_S = 10.0
TUN = Path("/dev/net/tun")
# The addresses are from 192.0.0.0/24, which is for single links (RFC 6890): the usual 10.0.2.0/24
# would hide the network of many virtual machines.
_ARGUMENTS = {
    "pasta": "--foreground --quiet --config-net --ns-ifname tap0 --mtu 65520 --ipv4-only"
    " --address 192.0.0.228 --netmask 25 --gateway 192.0.0.130 --no-map-gw"
    " -t none -u none -T none -U none --netns NETNS",
    "slirp4netns": "--configure --mtu 65520 --cidr 192.0.0.128/25 --disable-host-loopback"
    " --enable-sandbox --enable-seccomp --netns-type=path NETNS tap0",
}

Process = subprocess.Popen[bytes]
RunOnHost = Callable[[Callable[[], Process]], Awaitable[Process]]  # calls in the host's namespace


class Uplink:
    """The supervisor of pasta or slirp4netns.

    Once `status_known` is set, `problem` is the failure, or "".
    """

    def __init__(self, netns: Path, on_host: RunOnHost) -> None:
        self._netns = netns
        self._on_host = on_host
        self.status_known = asyncio.Event()
        self.problem = ""

    async def supervise(self) -> None:
        """Run the first program that works, and restart it when it exits, until cancelled.

        If none works, sets `problem` and retries with exponential backoff.
        """
        delay_s = RETRY_DELAY_S
        while True:
            failed = []
            for name in filter(shutil.which, _ARGUMENTS):
                failed.append(f"{name} failed")
                if await self._run(name):
                    delay_s = RETRY_DELAY_S
                    break
            else:
                self.problem = _explain_failure(failed)
                self.status_known.set()
            await asyncio.sleep(delay_s)
            delay_s = min(delay_s * 2, MAX_RETRY_DELAY_S)

    async def _run(self, name: str) -> bool:
        """Run a program until it exits; return False, killing it, if no default route appears.

        Once the route exists, clears `problem` and sets `status_known`. Cancellation kills the
        program.
        """
        args = [
            str(self._netns) if argument == "NETNS" else argument
            for argument in _ARGUMENTS[name].split()
        ]
        setpriv = dependencies.SETPRIV.find()
        wrapper = [setpriv, "--pdeathsig", "KILL"] if setpriv else []
        process = await self._on_host(lambda: subprocess.Popen([*wrapper, name, *args]))
        loop = asyncio.get_running_loop()
        exited = asyncio.Event()
        pidfd = libc.pidfd_open(process.pid)
        loop.add_reader(pidfd, exited.set)
        try:
            if not await _wait_for_route(exited):
                return False
            self.problem = ""
            self.status_known.set()
            await exited.wait()
            return True
        finally:
            loop.remove_reader(pidfd)
            os.close(pidfd)
            process.kill()
            process.wait()


async def _wait_for_route(exited: asyncio.Event) -> bool:
    """Wait for a default route in this namespace; return False if the program exits or hangs."""
    with suppress(TimeoutError), Netlink() as netlink:
        async with asyncio.timeout(START_TIMEOUT_S):
            while not exited.is_set():
                if any(route.destination.prefixlen == 0 for route in netlink.list_routes()):
                    return True
                await asyncio.sleep(0.01)
    return False


def _explain_failure(failed: list[str]) -> str:
    """Return why there is no egress: nothing is installed, no TUN access, or else `failed`."""
    if not failed:
        return f"neither pasta nor slirp4netns is installed; {dependencies.ROOTLESS_NETWORK.hint()}"
    if not os.access(TUN, os.R_OK | os.W_OK):
        return f"{TUN} is missing or not accessible to this user"
    return f"{' and '.join(failed)}; see keeper.log in the exec root"
