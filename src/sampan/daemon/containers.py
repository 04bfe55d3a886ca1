"""The wiring of containers, from create to remove, and of their execs and routes."""

import socket
from collections.abc import Awaitable, Callable
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct

from sampan.daemon.adoption.volume_check import AdoptedVolumeCheck
from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.core import Core
from sampan.daemon.internet.domains import make_domain_targets
from sampan.daemon.internet.egress import make_egress_checks
from sampan.daemon.internet.sockets import make_container_sockets
from sampan.daemon.listeners import list_unix_socket_paths
from sampan.daemon.subsystems import Subsystems, make_dns_settings
from sampan.engine.auto_updates.retained_tags import RetainedTags
from sampan.engine.containers.create.create import Creator
from sampan.engine.containers.create.host_binds import HostBinds
from sampan.engine.containers.create.image_mounts import ImageMounts
from sampan.engine.containers.create.resolve import SHM_SIZE_BYTES, Defaults
from sampan.engine.containers.features import Features
from sampan.engine.containers.io.attach import ContainerAttacher
from sampan.engine.containers.io.attach_hub import AttachHub
from sampan.engine.containers.io.execs import Execs
from sampan.engine.containers.io.logs import ContainerLogs
from sampan.engine.containers.run.batch import BatchStarter
from sampan.engine.containers.run.connect import NetworkConnector
from sampan.engine.containers.run.deletion import ContainerDeleter
from sampan.engine.containers.run.exits import ExitHandler
from sampan.engine.containers.run.foreground import ForegroundRunner
from sampan.engine.containers.run.health import HealthChecks
from sampan.engine.containers.run.networking import Networking
from sampan.engine.containers.run.pause import Pauser
from sampan.engine.containers.run.remove import Remover
from sampan.engine.containers.run.rename import Renamer
from sampan.engine.containers.run.restart_policy import RestartManager
from sampan.engine.containers.run.restore import Restorer
from sampan.engine.containers.run.rootfs import RootFilesystems
from sampan.engine.containers.run.run_resources import RunResources
from sampan.engine.containers.run.shm import SharedMemory
from sampan.engine.containers.run.start import ContainerStarter
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.containers.run.update import Updater
from sampan.engine.containers.run.volume_mounts import VolumeMounts
from sampan.engine.containers.run.wait import Waiter
from sampan.engine.containers.spec.bundle import BundleWriter
from sampan.engine.containers.spec.etc_files import EtcFiles
from sampan.engine.containers.spec.idmapped_volumes import IdMappedVolumes
from sampan.engine.containers.spec.seccomp_resolver import SeccompResolver
from sampan.engine.containers.spec.task import TaskSpecBuilder
from sampan.engine.containers.update_aware import UpdateAwareOperations
from sampan.engine.containers.views.inspect import Inspector
from sampan.engine.containers.views.listing import Lister
from sampan.engine.containers.views.stats import Stats
from sampan.engine.containers.views.top import Top
from sampan.engine.sockets.listening import SocketListeners
from sampan.engine.trash.container_trash import ContainerTrashAdapter
from sampan.engine.updates.gate import UpdateGate
from sampan.errors import InvalidArgument
from sampan.lib.ids import ContainerId
from sampan.lib.text.textfile import decode_text
from sampan.logs.journal import JournalReader
from sampan.oci.reference import Reference
from sampan.runtime.additions import SpecAdditions
from sampan.runtime.spec.seccomp import check_profile
from sampan.runtime.spec.spec_builder import load_defaults as runtime_defaults
from sampan.server.routers.batch import BatchRouter
from sampan.server.routers.container_io import ContainerIoRouter
from sampan.server.routers.exec import ExecRouter
from sampan.server.routers.inspection import InspectionRouter
from sampan.server.routers.lifecycle import LifecycleRouter
from sampan.server.routers.run import RunRouter
from sampan.server.routes import EngineRoute
from sampan.wire.containers import Ulimit

if TYPE_CHECKING:
    from sampan.engine.definitions.containers import ContainerDefinitions
    from sampan.engine.updates.replacer import Replacer


class LifecycleOperations(Struct, frozen=True):
    """The container operations that the swarm uses to run tasks."""

    creator: Creator
    starter: ContainerStarter
    stopper: Stopper
    remover: Remover
    logs: ContainerLogs
    stats: Stats
    get_replacer: Callable[[], "Replacer"]


class ContainerWiring:
    """Builds the container operations in dependency order."""

    def __init__(
        self, core: Core, subsystems: Subsystems, pull: Callable[[Reference], Awaitable[None]]
    ) -> None:
        """Create all operations but the lazy ones. `pull` pulls with the engine's own logins."""
        self._core = core
        self._subsystems = subsystems
        self._shared = core.shared
        self._attach_hub = AttachHub()
        self._execs = Execs(**self._shared, host_limits=subsystems.host_limits)
        self.health = HealthChecks(
            **self._shared, execs=self._execs, get_actions=lambda: self.stopper
        )
        self._updater = Updater(
            **self._shared, layout=subsystems.layout, host_limits=subsystems.host_limits
        )
        self._features = self._make_features(pull)
        self._make_resources()
        self._make_lifecycle()
        self._inspector = Inspector(
            **self._shared,
            rootfs=self.rootfs,
            images=core.storage.images,
            exec_ids=self._execs.list_running_ids,
            apparmor_supported=subsystems.host_limits.apparmor,
            features=self._features,
        )
        sizes = self._inspector.measure_sizes
        self.lister = Lister(
            **self._shared, images=core.storage.images, sizes=sizes, features=self._features
        )
        self.connections = NetworkConnector(
            **self._shared,
            service=subsystems.network,
            networking=self._networking,
            files=self._etc_files,
        )
        self.update_aware_operations = UpdateAwareOperations(
            **self._shared,
            stopper=self.stopper,
            pauser=Pauser(**self._shared),
            updater=self._updater,
            connections=self.connections,
        )

    @cached_property
    def replacer(self) -> "Replacer":
        """The rolling update operation; its modules are loaded on first use."""
        from sampan.daemon.updates.replacer import make_histories, make_replacer

        histories = make_histories(self._core, self._subsystems.volume_store, self.definitions)
        return make_replacer(
            self._core,
            histories,
            creator=self.lifecycle.creator,
            remover=self.lifecycle.remover,
            logs=self.lifecycle.logs,
            gate=self._gate,
        )

    async def restore(self) -> None:
        """Load the retained tags, restore the containers, and recover interrupted updates."""
        await self.retained_tags.load()
        await self.restorer.restore()
        if self._core.containers.list_hidden():
            await self.replacer.recover()

    @cached_property
    def definitions(self) -> "ContainerDefinitions":
        from sampan.engine.definitions.containers import ContainerDefinitions

        return ContainerDefinitions(**self._shared, creator=self.lifecycle.creator)

    def reconfigure(self, config: DaemonConfig) -> None:
        """Apply the reloaded container defaults. Raises InvalidArgument for a bad profile."""
        self.lifecycle.creator.defaults = _read_defaults(config, self._subsystems)
        self.stopper.timeout_s = config.default_stop_timeout

    def _make_features(self, pull: Callable[[Reference], Awaitable[None]]) -> Features:
        """Return the features that hook into container creation and runs, in calling order.

        The egress checks must see the mounts before the restricted sockets replace some.
        """
        core = self._core
        listeners = SocketListeners(
            exec_root=core.instance.exec_root,
            full=list_unix_socket_paths(core.config.hosts),
            background=core.background,
        )
        self.sockets = make_container_sockets(core, listeners, self._subsystems.remapping)
        self.retained_tags = RetainedTags(
            **self._shared,
            documents=core.storage.open_documents("update-tags"),
            images=core.storage.images,
            pull=pull,
        )
        self._gate = UpdateGate(
            **self._shared, find_sandbox=self._subsystems.network.get_sandbox_path
        )
        egress = make_egress_checks(core, self._subsystems, listeners.full_sockets)
        adopted = AdoptedVolumeCheck(**self._shared)
        domains = make_domain_targets(core)
        return adopted, self.retained_tags, egress, self.sockets, domains, self._gate

    def _make_resources(self) -> None:
        """Make the providers of a container's mounts, network and files."""
        core = self._core
        subsystems = self._subsystems
        remapping = self._subsystems.remapping
        self.idmapped_volumes = IdMappedVolumes(
            store=subsystems.volume_store, temp_dir=core.paths.rootfs_mounts
        )
        self.rootfs = RootFilesystems(
            **self._shared,
            snapshots=core.storage.snapshots,
            is_id_mapped=self._is_remapped,
            group=remapping.userns.ids.root[1] if remapping.userns else 0,
        )
        self._image_mounts = ImageMounts(
            **self._shared,
            images=core.storage.images,
            snapshots=core.storage.snapshots,
            leases=core.storage.leases,
            remapping=remapping,
        )
        self._networking = Networking(
            **self._shared, service=subsystems.network, remapping=remapping, features=self._features
        )
        self._etc_files = EtcFiles(paths=core.paths, names=make_dns_settings(core.config))

    def _is_remapped(self, identifier: ContainerId) -> bool:
        """Return whether the container's files have remapped owners; False until it is created."""
        container = self._core.containers.find(identifier)
        return (
            container is not None
            and self._subsystems.remapping.get_userns(container.host) is not None
        )

    def _make_lifecycle(self) -> None:
        """Create the operations that start, stop, remove and restore containers."""
        core = self._core
        subsystems = self._subsystems
        shared = self._shared
        rootfs = self.rootfs
        restarts = RestartManager()
        resources = RunResources(
            rootfs=rootfs,
            images=self._image_mounts,
            volumes=VolumeMounts(**shared, store=subsystems.volume_store),
            networking=self._networking,
            shm=SharedMemory(**shared, remapping=subsystems.remapping),
            features=self._features,
            tasks=subsystems.tasks,
            task_files=TaskSpecBuilder(paths=core.paths, runtimes=subsystems.runtimes),
        )
        trash = ContainerTrashAdapter(**shared, trash=core.trash, volumes=subsystems.volumes)
        deleter = ContainerDeleter(
            **shared, hub=self._attach_hub, rootfs=rootfs, volumes=subsystems.volumes, trash=trash
        )
        logs = ContainerLogs(**shared, journal=JournalReader())
        exits = ExitHandler(
            **shared,
            resources=resources,
            restarts=restarts,
            deleter=deleter,
            probes=self.health,
            logs=logs,
        )
        starter = ContainerStarter(
            **shared,
            hub=self._attach_hub,
            resources=resources,
            bundles=self._make_bundles(),
            exits=exits,
            deleter=deleter,
            restarts=restarts,
            probes=self.health,
        )
        self.stopper = stopper = Stopper(
            **shared, restarts=restarts, starter=starter, timeout_s=core.config.default_stop_timeout
        )
        self.lifecycle = LifecycleOperations(
            creator=self._make_creator(),
            starter=starter,
            stopper=stopper,
            remover=Remover(**shared, stopper=stopper, deleter=deleter),
            logs=logs,
            stats=Stats(**shared, layout=subsystems.layout),
            get_replacer=lambda: self.replacer,
        )
        self.restorer = Restorer(
            **shared,
            starter=starter,
            resources=resources,
            volumes=subsystems.volume_store,
            updater=self._updater,
        )

    def _make_bundles(self) -> BundleWriter:
        """Create the writer of containers' OCI bundles."""
        core = self._core
        subsystems = self._subsystems
        ulimits = core.config.default_ulimits.items()
        return BundleWriter(
            **self._shared,
            networking=self._networking,
            files=self._etc_files,
            host_limits=subsystems.host_limits,
            seccomp=SeccompResolver(
                host_limits=subsystems.host_limits, programs=subsystems.seccomp_programs
            ),
            init_path=subsystems.init_path,
            default_ulimits=tuple(
                Ulimit(Name=name, Soft=soft, Hard=hard) for name, (soft, hard) in ulimits
            ),
            remapping=subsystems.remapping,
            volumes=self.idmapped_volumes,
            additions=self.additions,
        )

    @cached_property
    def additions(self) -> SpecAdditions:
        """Return the source of spec additions: runtimes, CDI, time namespaces if available."""
        config = self._core.config
        return SpecAdditions(
            runtimes=self._subsystems.runtimes,
            cdi_directories=config.cdi_directories,
            time_namespaces=config.features.get("time-namespaces", True)
            and Path("/proc/self/ns/time").exists(),
        )

    def _make_creator(self) -> Creator:
        core = self._core
        subsystems = self._subsystems
        return Creator(
            **self._shared,
            images=core.storage.images,
            rootfs=self.rootfs,
            image_mounts=self._image_mounts,
            volumes=subsystems.volumes,
            networking=self._networking,
            host_binds=HostBinds(
                data_root=core.instance.data_root,
                exec_root=core.instance.exec_root,
                socket=next(iter(self.sockets.listeners.full_sockets), None),
            ),
            features=self._features,
            host_limits=subsystems.host_limits,
            runtimes=subsystems.runtimes,
            defaults=_read_defaults(core.config, subsystems),
            hostname=socket.gethostname(),
            warm_up=subsystems.tasks.prepare_cgroup_migration,
            remapping=subsystems.remapping,
        )

    def make_routes(self) -> list[EngineRoute]:
        """Return the routes for container lifecycle, batch start, run, inspection, I/O and exec."""
        shared = self._shared
        operations = self.lifecycle
        creator = operations.creator
        starter = operations.starter
        waiter = Waiter(**shared)
        attacher = ContainerAttacher(**shared, hub=self._attach_hub, logs=operations.logs)
        lifecycle = LifecycleRouter(
            creator=creator,
            actions=self.update_aware_operations,
            remover=operations.remover,
            waiter=waiter,
            renamer=Renamer(**shared, networking=self._networking),
        )
        top = Top(**shared, layout=self._subsystems.layout)
        inspection = InspectionRouter(
            lister=self.lister, inspector=self._inspector, processes=top, sampler=operations.stats
        )
        batch_starter = BatchStarter(
            registry=self._core.containers, creator=creator, starter=starter
        )
        foreground = ForegroundRunner(
            creator=creator, attacher=attacher, waiter=waiter, starter=starter
        )
        return [
            *lifecycle.routes(),
            *BatchRouter(starter=batch_starter).routes(),
            *RunRouter(runs=foreground).routes(),
            *inspection.routes(),
            *ContainerIoRouter(attacher=attacher, logs=operations.logs).routes(),
            *ExecRouter(execs=self._execs).routes(),
        ]


def _read_defaults(config: DaemonConfig, subsystems: Subsystems) -> Defaults:
    """Return the settings that containers get unless they override them.

    The cgroup namespace is private by default only on cgroup v2; on v1, privileged containers get
    the host's. Raises InvalidArgument for a bad seccomp profile.
    """
    defaults = runtime_defaults()
    is_cgroup_v2 = subsystems.layout.docker_version == "2"
    cgroupns = config.default_cgroupns_mode or ("private" if is_cgroup_v2 else "host")
    return Defaults(
        runtime=subsystems.runtimes.default,
        log_driver=config.log_driver,
        log_options=config.log_opts,
        cgroupns_mode=cgroupns,
        privileged_cgroupns_mode=cgroupns if is_cgroup_v2 else "host",
        cgroup_parent=config.cgroup_parent,
        ipc_mode=config.default_ipc_mode or "private",
        shm_size_bytes=config.default_shm_size or SHM_SIZE_BYTES,
        init=config.init,
        security_options=_read_security_options(config),
        masked_paths=tuple(defaults["masked_paths"]),
        readonly_paths=tuple(defaults["readonly_paths"]),
    )


def _read_security_options(config: DaemonConfig) -> tuple[str, ...]:
    """Return the default options `no-new-privileges` and `seccomp=...`, where configured.

    A profile's file is read and inlined. Raises InvalidArgument if it is unreadable or invalid.
    """
    options = ["no-new-privileges"] if config.no_new_privileges else []
    profile = config.seccomp_profile
    if profile == "unconfined":
        options.append("seccomp=unconfined")
    elif profile not in {"", "builtin"}:
        try:
            text = decode_text(Path(profile).read_bytes())
            check_profile(text)
        except (OSError, ValueError, InvalidArgument) as error:
            raise InvalidArgument(f"opening seccomp profile ({profile}) failed: {error}") from error
        options.append(f"seccomp={text}")
    return tuple(options)
