"""The network of one build: a sandbox that its RUN steps share, created when the first step runs.

The modes are those of `--network`. "" and `default` use the bridge, or only loopback if the engine
has no bridge. `none` has only loopback, `host` uses no sandbox, and `container:NAME` joins that
container's network. Any other value is a network name or id.
"""

import asyncio
import os
import stat
from collections.abc import Callable, Mapping
from itertools import starmap
from pathlib import Path

from msgspec import Struct, field

from sampan.builder.egress import get_allowlist_text
from sampan.engine.containers.create.validate import resolve_extra_hosts
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.run.networking import get_running_target
from sampan.errors import InvalidArgument
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.ids import random_id, shorten_id
from sampan.linux.beneath import open_beneath
from sampan.linux.namespaces import NetnsFactory
from sampan.network.dns import files
from sampan.network.dns.host_resolver import read_host_resolv_conf
from sampan.network.model import (
    BRIDGE,
    HOST,
    NONE,
    EndpointRequest,
    NoSuchNetwork,
)
from sampan.network.service import NodeNetworking
from sampan.runtime.runtimes import uses_host_kernel
from sampan.wire.containers import HostSettings
from sampan.wire.extensions.egress import BLOCKED, UNLISTED, format_destination, parse_allowlist
from sampan.wire.extensions.labels import EGRESS_ARGUMENT

_HOST_HOSTS_FILE = Path("/etc/hosts")
_CONTAINER_PREFIX = "container:"
_SHARED_FILES = ("hosts", "resolv.conf")
_MAX_FILE_BYTES = 1 << 20

GetContainerPid = Callable[[str], int]  # takes a running container's name


def make_pid_lookup(registry: ContainerRegistry) -> GetContainerPid:
    """Return a function that finds a running container's pid, or raises NotFound or Conflict."""

    def find(name: str) -> int:
        return get_running_target(registry, name, "network").state.pid

    return find


class StepNetwork(Struct, frozen=True):
    """A step's network.

    `namespace` is a path, "host", or "" for a new one with only loopback. `files` are another
    container's files in /etc.
    """

    namespace: str
    addresses: tuple[str, ...] = ()
    has_embedded_dns: bool = False
    files: Mapping[str, str] = field(default_factory=dict)


class BuildNetwork:
    """The network of one build. `make_netns` creates its namespace; `close` removes it."""

    def __init__(
        self,
        networks: NodeNetworking,
        host: HostSettings,
        find_process: GetContainerPid,
        make_netns: NetnsFactory | None = None,
    ) -> None:
        self._make_netns = make_netns
        self._networks = networks
        self._get_pid = find_process
        self._mode = BRIDGE if host.NetworkMode in {"", "default"} else host.NetworkMode
        self._sandbox_id = random_id()
        self._step_network: StepNetwork | None = None
        self._has_sandbox = False
        self._lock = asyncio.Lock()
        self._host = host
        self._destinations: dict[str, set[tuple[str, int]]] = {BLOCKED: set(), UNLISTED: set()}

    async def join(self, step_mode: str = "") -> StepNetwork:
        """Return the network of a step; the first call creates the sandbox that all steps share.

        `step_mode` is "none" or "host" for a step outside the build's network. Raises
        NoSuchNetwork, and the failures of `find_process`.
        """
        if step_mode == HOST:
            return StepNetwork(HOST)
        if step_mode == NONE:
            return StepNetwork("")  # the runtime creates a loopback-only namespace
        async with self._lock:
            if self._step_network is None:
                self._step_network = await self._set_up()
            return self._step_network

    async def close(self) -> None:
        """Destroy the sandbox, if one was created; shielded from cancellation. Call only once."""
        if self._has_sandbox:
            await run_shielded(
                lambda: self._networks.destroy_sandbox(self._sandbox_id), what="build sandbox"
            )

    def render_etc_files(
        self, step_network: StepNetwork, hostname: str, host: HostSettings
    ) -> dict[str, str]:
        """Return the texts of hostname, hosts and resolv.conf for a step, by name.

        On the host's network, hosts is the host's file plus the extra hosts. On a container's
        network, its hosts and resolv.conf are used unchanged.
        """
        extra = resolve_extra_hosts(host.ExtraHosts or (), self._networks.list_host_gateways)
        if step_network.namespace == HOST:
            hosts = (
                _HOST_HOSTS_FILE.read_text(errors="replace") if _HOST_HOSTS_FILE.exists() else ""
            )
            hosts += "".join(f"{address}\t{name}\n" for name, address in extra)
        else:
            hosts = files.render_hosts(
                hostname=hostname, addresses=step_network.addresses, extra_hosts=extra
            )
        return {
            "hostname": files.render_hostname(hostname),
            "hosts": hosts,
            "resolv.conf": files.render_resolv_conf(
                read_host_resolv_conf(), embedded=step_network.has_embedded_dns
            ),
            **step_network.files,
        }

    async def _set_up(self) -> StepNetwork:
        """Set up the steps' network: the host's, a container's, or a new sandbox.

        The sandbox has only loopback for `none`, or if the default bridge is missing. Raises
        NoSuchNetwork for any other missing network.
        """
        if self._mode == HOST:
            return StepNetwork(HOST)
        if self._mode.startswith(_CONTAINER_PREFIX):
            pid = self._get_pid(self._mode.removeprefix(_CONTAINER_PREFIX))
            root = Path(f"/proc/{pid}/root")
            etc_files = {name: _read_beneath(root, f"etc/{name}") for name in _SHARED_FILES}
            return StepNetwork(f"/proc/{pid}/ns/net", files=etc_files)
        network = None
        try:
            if self._mode != NONE:
                network = await self._networks.get(self._mode)
        except NoSuchNetwork:
            if self._mode != BRIDGE:
                raise
        # Set first, so that `close` also removes a partly created sandbox.
        self._has_sandbox = True
        path = await self._networks.create_sandbox(self._sandbox_id, factory=self._make_netns)
        if allowlist := get_allowlist_text(self._host):
            await self._restrict(allowlist)
        if network is None:
            return StepNetwork(str(path))
        name = f"build-{shorten_id(self._sandbox_id)}"
        request = EndpointRequest(network.id)
        endpoint = await self._networks.join(self._sandbox_id, name, request)
        addresses = tuple(text for text in (endpoint.ipv4, endpoint.ipv6) if text)
        return StepNetwork(str(path), addresses, network.user_defined or bool(allowlist))

    async def _restrict(self, allowlist: str) -> None:
        from sampan.network.egress.monitor import MAX_REPORTS, EgressPolicy

        def record(host: str, port: int, status: str) -> None:
            if status in self._destinations and len(self._destinations[status]) < MAX_REPORTS:
                self._destinations[status].add((host, port))

        hosts = resolve_extra_hosts(self._host.ExtraHosts or (), self._networks.list_host_gateways)
        policy = EgressPolicy(parse_allowlist(allowlist), record, hosts)
        await self._networks.egress.restrict(self._sandbox_id, policy)

    def describe_egress(self) -> str:
        """Return lines that name the blocked and the unlisted destinations. Call after `close`."""
        lines = []
        for status, destinations in self._destinations.items():
            if entries := ",".join(starmap(format_destination, sorted(destinations))):
                lines.append(f"{EGRESS_ARGUMENT}: {status} {entries}\n")
        return "".join(lines)


def check_restrictable(host: HostSettings, step_mode: str, runtime_path: str) -> None:
    """Raise InvalidArgument if a step with an egress allowlist could bypass it. Blocks."""
    mode = step_mode or host.NetworkMode
    if mode == HOST or mode.startswith(_CONTAINER_PREFIX):
        bypass = f"--network={mode}"
    elif host.Privileged:
        bypass = "--security=insecure"
    elif not uses_host_kernel(runtime_path):
        bypass = "a default runtime other than crun or runc"
    else:
        return
    raise InvalidArgument(
        f"the step could bypass its egress allowlist with {bypass}: "
        f"remove that or {EGRESS_ARGUMENT}"
    )


def _read_beneath(root: Path, path: str) -> str:
    """Read up to 1 MiB of a container's file; "" if it is missing or not a regular file."""
    try:
        descriptor = open_beneath(root, path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return ""
    with os.fdopen(descriptor, "rb") as file:
        is_file = stat.S_ISREG(os.fstat(descriptor).st_mode)
        return file.read(_MAX_FILE_BYTES).decode("utf-8", "replace") if is_file else ""
