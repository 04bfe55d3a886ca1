"""Build the engine's graph of objects, and start and stop its parts.

Components start in dependency order and stop in reverse; each registers its cleanup right after it
starts. `Daemon` is entered once per process. The graph itself is defined in sibling modules: core,
subsystems, containers, images, building.
"""

import asyncio
import json
import logging
from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import cache
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Self

from msgspec.structs import replace

from sampan.daemon import tls
from sampan.daemon.claims import ensure_engine_id
from sampan.daemon.configuration.cgroup_driver import SYSTEMD, choose_driver
from sampan.daemon.configuration.config import SETTINGS, DaemonConfig
from sampan.daemon.containers import ContainerWiring
from sampan.daemon.core import Core, count_objects, make_core, open_storage
from sampan.daemon.garbage_collection import collect_garbage
from sampan.daemon.host_shutdown import is_host_shutting_down
from sampan.daemon.instance import Instance
from sampan.daemon.internet.sockets import open_sockets, serve_sockets
from sampan.daemon.listeners import open_tcp
from sampan.daemon.subsystems import (
    Subsystems,
    find_runtimes,
    list_configured_runtimes,
    start_subsystems,
)
from sampan.daemon.swarm_backend import LazySwarm
from sampan.engine.containers.run.rename import Renamer
from sampan.engine.containers.symptoms import SymptomExaminer
from sampan.engine.info import (
    EngineProperties,
    SystemInfo,
    find_backing_filesystem,
    read_machine_info,
)
from sampan.engine.updates.compose_updates import ComposeUpdates
from sampan.engine.volumes import Volumes
from sampan.lib import build_info
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.linux.heap import trim_periodically
from sampan.logs import drivers as log_drivers
from sampan.oci.reference import Reference
from sampan.runtime import subids
from sampan.runtime.runtimes import read_version
from sampan.runtime.spec.supported_limits import list_info_warnings
from sampan.server.app import ApiServer
from sampan.server.compose_updates import ComposeUpdateRoutes
from sampan.server.restricted.routes import make_socket_routes
from sampan.server.routers.events import EventArchive, EventsRouter
from sampan.server.routers.system import SystemRouter

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from sampan.daemon.lazy_wiring import LazyComponents
    from sampan.daemon.swarm_wiring import SwarmWiring
    from sampan.server.metrics import EngineMetrics

    LazyComponentsFactory = Callable[
        [Core, Subsystems, ContainerWiring, LazySwarm], Awaitable[LazyComponents]
    ]

log = logging.getLogger(__name__)


class Daemon:
    """The engine of one instance and its API server (`server`, not yet listening).

    Entering it provides the system and container routes; `finish_startup` adds the rest.
    """

    server: ApiServer

    def __init__(self, config: DaemonConfig, instance: Instance) -> None:
        self._config = config
        self._instance = instance
        self._stack = AsyncExitStack()
        self._lazy: LazyComponents | None = None
        self._archive: asyncio.Future[EventArchive] = asyncio.Future()
        self._startup_finished = asyncio.Event()

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as stack:
            await self._start(stack)
            self._stack = stack.pop_all()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._stack.aclose()

    async def _start(self, stack: AsyncExitStack) -> None:
        """Restore the containers, start the services, and create `server`; `stack` undoes it."""
        config = self._config
        workers = Workers()
        storage = await workers.run(open_storage, self._instance, workers)
        stack.push_async_callback(workers.run, storage.database.close)
        self._cgroup_driver = await workers.run(
            choose_driver, config, lambda: find_runtimes(config).get("").path
        )
        core = await make_core(
            config,
            self._instance,
            storage,
            workers,
            uses_systemd_cgroups=self._cgroup_driver.name == SYSTEMD,
        )
        stack.push_async_callback(self._close_lazy_components)
        subsystems = await start_subsystems(core, stack)
        stack.push_async_callback(core.background.aclose)

        stack.enter_context(core.shared["live"].killed_processes.listen())
        containers = self._make_containers(core, subsystems)
        host_sockets = await open_sockets(core, containers.sockets)
        await _block_unrestored(core)
        await containers.restore()
        self._core = core
        self._subsystems = subsystems
        self._containers = containers
        stack.push_async_callback(self._stop_containers)
        swarm_state = self._instance.data_root / "swarm" / "state.json"
        self._swarm = LazySwarm(swarm_state, workers, self._make_swarm_wiring)
        self._system = SystemInfo(
            properties=await workers.run(self._collect_engine_info),
            host=read_machine_info(),
            count_objects=lambda: count_objects(core.containers, storage.images),
            describe_trash=core.trash.summarize,
            swarm=self._swarm.get_info,
            count_listeners=lambda: core.events.subscriber_count,
        )
        core.background.spawn(collect_garbage(core.collector, workers), what="garbage collection")
        core.background.spawn(trim_periodically(workers), what="giving memory back")
        metrics = await self._start_metrics(containers, stack)
        system = self._make_system_router()
        routes = [*system.routes(), *EventsRouter(core.events, self._archive).routes()]
        self._compose = _make_compose_routes(core, containers)
        routes += [*self._compose.wrap(containers.make_routes()), *self._compose.routes()]
        self.server = ApiServer(
            [*routes, *make_socket_routes(host_sockets)],
            more_routes_follow=True,
            experimental=config.experimental,
            observe=metrics.observe if metrics else None,
            ensure_free_space=self._ensure_free_space,
        )
        stack.push_async_callback(self.server.close)
        serve_sockets(core, containers.sockets, self.server)
        stack.callback(core.events.close)
        stack.push_async_callback(self._swarm.close)
        stack.push_async_callback(self._suspend_restore)
        if self._swarm.is_member:
            await self.finish_startup()  # a member's /info depends on the swarm

    def _make_containers(self, core: Core, subsystems: Subsystems) -> ContainerWiring:
        containers = ContainerWiring(core, subsystems, self._pull)
        _register_diagnoser(core, subsystems, containers)
        return containers

    def _make_system_router(self) -> SystemRouter:
        return SystemRouter(
            system=self._system,
            buildkit=self._config.features.get("buildkit", True),
            on_client=self._subsystems.tasks.prepare_cgroup_migration,
            list_devices=lambda: self._core.workers.run(self._containers.additions.list_devices),
        )

    async def finish_startup(self) -> None:
        """Load the remaining components, start backups and the swarm, add routes. Idempotent."""
        if self._lazy is not None:
            return
        make_lazy = await self._core.workers.run(_import_lazy_wiring)
        dependencies = self._subsystems, self._containers, self._swarm
        self._lazy = await make_lazy(self._core, *dependencies)
        self._archive.set_result(self._lazy.recorder.read_events)
        self._lazy.reconfigure(self._config)  # it may have been reloaded meanwhile
        await self._lazy.backups.start(self.server.listen)
        await self._swarm.start()
        self.server.add_routes(self._compose.wrap(self._lazy.routes))
        self._startup_finished.set()

    async def _pull(self, name: Reference) -> None:
        """Wait until `finish_startup` has finished, then pull the image."""
        await self._startup_finished.wait()
        assert self._lazy is not None
        await self._lazy.updates.pull(name)

    async def _ensure_free_space(self) -> None:
        """Free disk space from the trash if needed.

        Does nothing before the lazy components load.
        """
        if self._lazy is not None:
            await self._lazy.images.sweeper.ensure_free_space()

    async def _stop_containers(self) -> None:
        """Stop the containers, unless `live-restore` is on and the host keeps running."""
        config = self._config
        if not config.live_restore or await self._core.workers.run(is_host_shutting_down):
            await self._containers.stopper.stop_all(config.shutdown_timeout)

    async def wait_for_swarm(self) -> None:
        """Wait until a swarm that this node belongs to accepts commands again."""
        await self._swarm.wait_for_manager()

    async def _suspend_restore(self) -> None:
        """Stop a restore's job before the API closes, which would make the restore fail."""
        if self._lazy is not None:
            await self._lazy.backups.restores.suspend()

    async def _close_lazy_components(self) -> None:
        """Close the recorder and the registry clients, if the lazy components were loaded."""
        if self._lazy is not None:
            await self._lazy.recorder.recorder.aclose()
            await self._lazy.registries.close()

    def _make_swarm_wiring(self) -> "SwarmWiring":
        """Import and build the parts of this node's swarm."""
        from sampan.daemon.swarm_wiring import SwarmWiring  # see swarm_backend.py

        assert self._lazy is not None  # only lazy components request the swarm
        return SwarmWiring(self._core, self._subsystems, self._lazy, self._containers, self._system)

    async def _start_metrics(
        self, containers: ContainerWiring, stack: AsyncExitStack
    ) -> "EngineMetrics | None":
        """Start the metrics server, which `stack` stops. Return None without `metrics-addr`."""
        if not self._config.metrics_addr:
            return None
        from sampan.server.metrics import (  # imported only if enabled
            EngineCounters,
            EngineMetrics,
            MetricsServer,
        )

        events = self._core.events
        health = containers.health
        metrics = EngineMetrics(
            info=self._system.info,
            counts=lambda: EngineCounters(
                events.published_count, events.subscriber_count, health.probes, health.failed_probes
            ),
        )
        server = MetricsServer(metrics)
        listener = open_tcp(self._config.metrics_addr)
        await server.listen(listener)
        host, port = listener.getsockname()[:2]
        log.info(fields("metrics served", address=f"{host}:{port}"))
        stack.push_async_callback(server.close)
        return metrics

    def _collect_engine_info(self) -> EngineProperties:
        """Collect the engine's details for /info, creating its id file if missing. Blocks."""
        config = self._config
        instance = self._instance
        runtimes = self._subsystems.runtimes
        userns = self._subsystems.remapping.userns
        by_name = runtimes.list()
        default = by_name[runtimes.default]
        return EngineProperties(
            engine_id=ensure_engine_id(instance.engine_id_file),
            data_root=instance.data_root,
            cgroup_version=self._subsystems.layout.docker_version,
            cgroup_driver=self._cgroup_driver.name,
            backing_filesystem=find_backing_filesystem(
                Path("/proc/self/mountinfo").read_text(), instance.data_root
            ),
            debug=config.debug,
            apparmor=self._subsystems.host_limits.apparmor,
            logging_driver=config.log_driver,
            log_drivers=tuple(sorted(log_drivers.DRIVERS)),
            volume_drivers=tuple(Volumes.list_drivers()),
            runtimes={
                name: (runtime.path, tuple(runtime.args)) for name, runtime in by_name.items()
            },
            default_runtime=default.name,
            component_versions={default.name: read_version(default.path)},
            commit=build_info.read_commit(),
            build_time=build_info.read_build_time(),
            init_binary=Path(self._subsystems.init_path).name,
            labels=config.labels,
            cdi_spec_dirs=config.cdi_directories,
            generic_resources=config.node_generic_resources,
            insecure_registries=config.insecure_registries,
            registry_mirrors=config.registry_mirrors,
            address_pools=config.default_address_pools,
            warnings=(
                *filter(None, [runtimes.fallback_notice, self._cgroup_driver.warning]),
                *self._subsystems.network.warnings,
                *list_info_warnings(self._subsystems.host_limits.unsupported),
                *tls.list_warnings(config),
                *(subids.list_warnings(userns.ids) if userns else ()),
            ),
            unsupported_limits=self._subsystems.host_limits.unsupported,
            experimental=config.experimental,
            live_restore=config.live_restore,
            security_options=_list_security_options(config, remapped=userns is not None),
        )

    def reload(self, config: DaemonConfig) -> None:
        """Apply the settings that may change at run time (SIGHUP). Raises UnknownRuntime.

        Publishes a `reload` event, and logs changed settings that need a restart.
        """
        changed = [
            setting
            for setting in SETTINGS
            if getattr(config, setting.field) != getattr(self._config, setting.field)
        ]
        live = {
            setting.field: getattr(config, setting.field) for setting in changed if setting.live
        }
        self._subsystems.runtimes.configure(
            list_configured_runtimes(config), config.default_runtime
        )
        self._config = replace(self._config, **live)
        self._containers.reconfigure(self._config)
        if self._lazy is not None:
            self._lazy.reconfigure(self._config)
        info = self._collect_engine_info()
        self._system.reload(info)
        attributes = {
            "name": self._system.info().Name,
            "debug": str(config.debug).lower(),
            "labels": _encode_list(config.labels),
            "insecure-registries": _encode_list(config.insecure_registries),
            "registry-mirrors": _encode_list(config.registry_mirrors),
        }
        self._core.events.publish("daemon", "reload", info.engine_id, attributes)
        needs_restart = ", ".join(setting.key for setting in changed if not setting.live)
        log.info(
            fields(
                "configuration reloaded",
                **{"needs_restart": needs_restart} if needs_restart else {},
            )
        )


async def _block_unrestored(core: Core) -> None:
    """Block access to the data of unfinished restores. Call before restart policies act."""
    directory = core.instance.data_root / "backup"
    if await core.workers.run(directory.exists):  # skip these imports on engines without backups
        from sampan.engine.backups.restore_record import read_restores
        from sampan.engine.backups.unrestored import block_unrestored

        await block_unrestored(core.claims, await core.workers.run(read_restores, directory))


def _import_lazy_wiring() -> "LazyComponentsFactory":
    """Import the engine's lazy components, two fifths of its modules. Blocks."""
    from sampan.daemon.lazy_wiring import make_lazy_components

    return make_lazy_components


def _list_security_options(config: DaemonConfig, *, remapped: bool) -> tuple[str, ...]:
    """Return the security options that every container gets, as /info names them."""
    return (
        f"name=seccomp,profile={config.seccomp_profile or 'builtin'}",
        *(("name=userns",) if remapped else ()),
        *(("name=no-new-privileges",) if config.no_new_privileges else ()),
    )


def _encode_list(values: Sequence[str]) -> str:
    """Encode a list as compact JSON, as dockerd does in the attributes of events."""
    return json.dumps(list(values), separators=(",", ":"))


def _make_compose_routes(core: Core, containers: ContainerWiring) -> ComposeUpdateRoutes:
    renamer = Renamer(**core.shared, networking=containers.replacer.cutover.networking)
    updates = ComposeUpdates(**core.shared, replacer=containers.replacer, renamer=renamer)
    return ComposeUpdateRoutes(updates=updates, lister=containers.lister)


def _register_diagnoser(core: Core, subsystems: Subsystems, containers: ContainerWiring) -> None:
    """Register the diagnoser, whose modules are loaded on first use."""

    @cache
    def load() -> SymptomExaminer:
        from sampan.engine.diagnosis.connections import ConnectionInspector
        from sampan.engine.diagnosis.credentials import CredentialChanges
        from sampan.engine.diagnosis.diagnoser import Diagnoser

        credentials = CredentialChanges(
            histories=containers.replacer.histories,
            trash=core.trash,
            volumes=subsystems.volume_store,
            workers=core.shared["workers"],
        )
        return Diagnoser(
            **core.shared,
            rootfs=containers.rootfs,
            images=core.storage.images,
            volumes=subsystems.volume_store,
            remapping=subsystems.remapping,
            credentials=credentials,
            connections=ConnectionInspector(**core.shared, network=subsystems.network),
            logs=containers.lifecycle.logs,
        )

    core.shared["live"].load_diagnoser = load
