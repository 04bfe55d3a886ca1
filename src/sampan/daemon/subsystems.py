"""The wiring of the low-level container services: runtimes, networks, volumes, monitors.

On a hybrid cgroup hierarchy crun needs every controller on version 1: missing ones are mounted, as
Debian's cgroupfs-mount does; if that fails, runc is used instead, and /info reports it.
"""

import logging
import time
from contextlib import AsyncExitStack

from msgspec import Struct

from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.core import Core
from sampan.daemon.instance import Instance
from sampan.daemon.userns import start_remapping
from sampan.engine.containers.spec.user_namespace import Remapping
from sampan.engine.volumes import Volumes
from sampan.lib import dependencies
from sampan.lib.log import fields
from sampan.linux.cgroups import CgroupLayout, mount_missing_controllers
from sampan.linux.privileges import read_privileges
from sampan.network.model import DEFAULT_ADDRESS_POOLS, DnsDefaults, NetworkSettings
from sampan.network.service import NodeNetworking
from sampan.runtime.monitor_client import share_dns_response
from sampan.runtime.runtimes import OciRuntime, Runtimes
from sampan.runtime.spec import apparmor
from sampan.runtime.spec.host_limits import HostLimits
from sampan.runtime.spec.seccomp import SeccompPrograms
from sampan.runtime.spec.spec_builder import build_default_sysctls
from sampan.runtime.tasks import TaskService
from sampan.volumes.store import VolumeStore

log = logging.getLogger(__name__)

MONITOR_EXIT_TIMEOUT_S = 2


class Subsystems(Struct, frozen=True, kw_only=True):
    """The low-level services on which the container operations are built."""

    tasks: TaskService
    layout: CgroupLayout
    host_limits: HostLimits
    runtimes: Runtimes
    network: NodeNetworking
    volume_store: VolumeStore
    volumes: Volumes
    seccomp_programs: SeccompPrograms
    init_path: str
    remapping: Remapping


async def start_subsystems(core: Core, stack: AsyncExitStack) -> Subsystems:
    """Start networking and the task service, and register their shutdown on `stack`.

    Also mounts missing cgroup controllers, and sets up user namespace remapping.
    """
    config = core.config
    instance = core.instance
    workers = core.workers
    detected = CgroupLayout.detect()
    if not read_privileges().has_cgroups:
        detected = detected.without_hierarchies()
    layout, v2_controllers = await workers.run(mount_missing_controllers, detected)
    runtimes = find_runtimes(config)
    if v2_controllers:
        runtimes.fall_back_from_crun(f"cgroup controllers on version 2: {' '.join(v2_controllers)}")
    remapping = await start_remapping(core, runtimes, stack)
    network = NodeNetworking(
        documents=core.storage.open_documents("network"),
        settings=make_network_settings(config, instance),
        share=lambda owner, udp, response: share_dns_response(
            core.paths.task_dirs / owner, udp, response
        ),
    )
    stack.push_async_callback(_close_network, network, layout, core)
    await network.start()
    monitors_cgroup = f"{instance.cgroup_parent}/monitors"
    tasks = TaskService(
        instance.exec_root,
        layout=layout,
        workers=workers,
        monitor_cgroup=monitors_cgroup,
        log_queues=instance.data_root / "log-queues",
    )
    await tasks.start()
    stack.push_async_callback(tasks.close)
    volume_store = core.claims.users.store
    host_limits = HostLimits.detect(layout)
    if host_limits.apparmor:
        await workers.run(apparmor.refresh_profile)
    return Subsystems(
        tasks=tasks,
        layout=layout,
        host_limits=host_limits,
        runtimes=runtimes,
        network=network,
        volume_store=volume_store,
        volumes=Volumes(
            store=volume_store,
            users=core.containers,
            events=core.events,
            workers=workers,
            trash=core.trash,
            list_job_volumes=lambda: _list_job_volumes(core),
        ),
        seccomp_programs=SeccompPrograms(),
        init_path=config.init_path or dependencies.INIT.find(),
        remapping=remapping,
    )


def _list_job_volumes(core: Core) -> set[str]:
    """Return the names of the volumes that the stored jobs use. Blocks."""
    from sampan.engine.job_resources import list_job_volumes
    from sampan.engine.jobs.store import JobStore

    return list_job_volumes(JobStore(core.storage.open_documents("jobs")))


async def _close_network(network: NodeNetworking, layout: CgroupLayout, core: Core) -> None:
    """Close networking; remove bridges, rules and the cgroup unless they are still in use."""
    has_running = any(container.state.running for container in core.containers.list_all())
    # The routing mesh forwards to other nodes' tasks without any local container.
    is_forwarding = core.config.live_restore and network.has_mesh_ports
    await network.close(remove=not (has_running or is_forwarding))
    if not has_running:
        await core.workers.run(_remove_cgroup, layout, core.instance.cgroup_parent)


def _remove_cgroup(layout: CgroupLayout, cgroup: str) -> None:
    """Remove the engine's cgroup, waiting up to 2 s for monitors to exit; log a failure. Blocks."""
    for retries_left in reversed(range(MONITOR_EXIT_TIMEOUT_S * 20)):
        try:
            layout.remove(cgroup)
        except OSError as error:
            if not retries_left:  # an unrelated process is still in the cgroup
                log.warning(fields("cgroup not removed", reason=error))
            time.sleep(0.05)
        else:
            return


def find_runtimes(config: DaemonConfig) -> Runtimes:
    """Find the OCI runtimes. Raises Unavailable for none, UnknownRuntime for a bad default."""
    return Runtimes(list_configured_runtimes(config), default=config.default_runtime)


def list_configured_runtimes(config: DaemonConfig) -> dict[str, OciRuntime]:
    return {
        name: OciRuntime(name, choice.path, choice.arguments)
        for name, choice in config.runtimes.items()
    }


def make_dns_settings(config: DaemonConfig) -> DnsDefaults:
    """Collect the daemon's DNS servers, search domains and options."""
    return DnsDefaults(config.dns, config.dns_search, config.dns_opts)


def make_network_settings(config: DaemonConfig, instance: Instance) -> NetworkSettings:
    """Translate the configuration and the instance's names into network settings.

    Without `iptables`, masquerading and the firewall publish mode are off. A rootless engine uses
    its own network namespace, and ignores the firewall publish mode.
    """
    ids = read_privileges().ids
    return NetworkSettings(
        rootless_netns=instance.engine_netns if config.rootless else None,
        sysctls=build_default_sysctls(ids) if ids else {},
        netns_root=instance.exec_root / "netns",
        bridge_name=instance.bridge or "none",
        table_name=instance.table,
        bip=config.bip,
        default_address_pools=config.default_address_pools or DEFAULT_ADDRESS_POOLS,
        veth_prefix=instance.veth_prefix,
        overlay_prefix=instance.overlay_prefix,
        topology_path=instance.data_root / "swarm/networks.json",
        ip_forward=config.ip_forward,
        ip_forward_no_drop=config.ip_forward_no_drop or config.rootless,
        icc=config.icc,
        masquerade=config.ip_masq and config.iptables,
        rules=config.iptables,
        rules6=config.iptables if config.ip6tables is None else config.ip6tables,
        # A rootless engine's ports belong to a host process, so input rules already apply.
        firewall_mode=config.publish_mode == "firewall" and config.iptables and not config.rootless,
        relay=config.userland_proxy,
        host_ip=config.ip,
        mtu=config.mtu,
        ipv6=config.ipv6,
        fixed_cidr=config.fixed_cidr,
        default_gateway=config.default_gateway,
        fixed_cidr_v6=config.fixed_cidr_v6,
        default_options=config.default_network_opts,
        dns=make_dns_settings(config),
        host_gateway_ips=config.host_gateway_ips,
    )
