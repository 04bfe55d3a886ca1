"""Lazily loaded wiring: images, builds, networks, volumes, the swarm, disk usage.

These need two fifths of the engine's modules. wiring.py imports this module in a worker thread once
containers are served; requests for these routes wait until then (server/app.py).
"""

import os

from msgspec import Struct

from sampan.daemon.adoption.routes import start_adoptions
from sampan.daemon.backups import make_backups
from sampan.daemon.building import BuildWiring, make_builds
from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.containers import ContainerWiring
from sampan.daemon.core import Core
from sampan.daemon.images import ImageWiring, make_registry_settings
from sampan.daemon.internet.domains import DomainWiring
from sampan.daemon.internet.firewall import register_firewall_adviser
from sampan.daemon.jobs import JobAccess, start_jobs
from sampan.daemon.pinned_modules import UPGRADE_NOTICE
from sampan.daemon.subsystems import Subsystems
from sampan.daemon.swarm_backend import LazySwarm
from sampan.daemon.updates.auto_updates import UpdateWiring
from sampan.daemon.updates.deploys import make_deploy_routes, start_deploys
from sampan.engine.backups.coverage import BackupCoverage
from sampan.engine.backups.model import ServerSetup
from sampan.engine.backups.pauses import BackupPauses
from sampan.engine.backups.results import BackupResults
from sampan.engine.backups.service import BackupService
from sampan.engine.containers.debug.debugger import Debugger
from sampan.engine.containers.io.archive import Archives
from sampan.engine.containers.io.changes import Changes, ImageFromContainer
from sampan.engine.containers.io.rootview import RootViews
from sampan.engine.containers.run.pause import Pauser
from sampan.engine.definitions.model import EngineDefinitions
from sampan.engine.definitions.service import DefinitionService
from sampan.engine.disk_usage import DiskUsageMeter
from sampan.engine.job_resources import list_job_networks
from sampan.engine.jobs.store import JobStore
from sampan.engine.networks import LocalNetworks
from sampan.engine.prune_preview import PrunePreview
from sampan.engine.trash.name_conflicts import NameConflictResolver
from sampan.engine.trash.undo import TrashService
from sampan.engine.volume_copies import VolumeCopier
from sampan.lib.build_info import read_install_stamp
from sampan.recorder.recorder import Recorder
from sampan.recorder.routes import RecorderRouter
from sampan.recorder.settings import parse_recorder_settings
from sampan.recorder.swarm.leader import (
    advise_on_membership,
    make_leader_watch,
    make_membership_watch,
)
from sampan.registry.client import Registries
from sampan.registry.login import RegistryLogins
from sampan.server.debug import DebugRouter
from sampan.server.routers.backups import make_backup_routes
from sampan.server.routers.container_files import ContainerFilesRouter
from sampan.server.routers.disk_usage import DiskUsageRouter
from sampan.server.routers.login import make_login_routes
from sampan.server.routers.networks import make_network_routes
from sampan.server.routers.services import make_service_routes
from sampan.server.routers.swarm import make_swarm_routes
from sampan.server.routers.swarm_files import make_swarm_file_routes
from sampan.server.routers.trash import make_trash_routes
from sampan.server.routers.unsupported import make_unsupported_routes
from sampan.server.routers.volumes import make_copy_routes, make_volume_routes
from sampan.server.routes import EngineRoute, json_route, refresh_before, with_body
from sampan.volumes.location_snapshots import BINDS_DIRECTORY
from sampan.wire.recorder.records import Advice


class LazyComponents(Struct, frozen=True):
    """The engine components that are created after the API starts serving."""

    images: ImageWiring
    registries: Registries
    backups: BackupService
    updates: UpdateWiring
    domains: DomainWiring
    recorder: RecorderRouter
    routes: list[EngineRoute]

    def reconfigure(self, config: DaemonConfig) -> None:
        """Apply the reloaded registry, update and domain settings."""
        self.registries.reconfigure(make_registry_settings(config, dict(os.environ)))
        self.updates.reconfigure(config)
        self.domains.reconfigure(config)


async def make_lazy_components(
    core: Core, subsystems: Subsystems, containers: ContainerWiring, swarm: LazySwarm
) -> LazyComponents:
    """Create and start the lazily loaded components, and collect their routes.

    Also resumes jobs and deploys, and cleans up the previous daemon's builds and pauses.
    """
    await core.workers.run(core.storage.snapshots.check_overlay)  # before any layer is added
    registries = Registries(make_registry_settings(core.config, dict(os.environ)))
    images = ImageWiring(core, registries)
    await containers.definitions.correct_labels()
    jobs = await start_jobs(core, containers.lifecycle)
    builds = await make_builds(core, subsystems, images, registries, jobs.handlers)
    files = _make_file_router(core, subsystems, containers, images.committer)
    copier = await _start_copier(core, subsystems, images)
    deploys = await start_deploys(core, containers, copier, files.archives, jobs)
    updates = UpdateWiring(core, containers, images, registries, deploys)
    await updates.start()
    stored_jobs = JobStore(core.storage.open_documents("jobs"))
    results = BackupResults(**core.shared, directory=core.instance.data_root / "backup")
    backups = make_backups(core, containers, results)
    domains = DomainWiring(core, subsystems.network)
    coverage = _make_coverage(core, subsystems, results, stored_jobs, domains)
    pauses = BackupPauses(**core.shared, volumes=subsystems.volumes)
    await pauses.unpause_legacy_journal(results.directory / "paused.json")
    register_firewall_adviser(core)
    _register_upgrade_adviser(core)
    recorder = _start_recorder(core, subsystems, containers, coverage)
    _watch_swarm(core, swarm, recorder.recorder)
    networks = _make_networks(core, subsystems, swarm)
    definitions = _make_definitions(
        core, subsystems, containers, networks, stored_jobs=stored_jobs, jobs=jobs, updates=updates
    )
    routes = [
        *make_backup_routes(backups, coverage, pauses),
        *images.make_routes(
            deploys.map_image_ages, builds.cache.list_images, swarm.list_job_images
        ),
        *builds.routes,
        *_start_debugger(core, containers),
        *files.routes(),
        *DiskUsageRouter(
            usage=_make_disk_usage(core, subsystems, containers, images, builds)
        ).routes(),
        *make_login_routes(RegistryLogins(registries=registries)),
        *make_volume_routes(subsystems.volumes, swarm),
        *make_copy_routes(copier),
        *make_deploy_routes(deploys),
        *await start_adoptions(core, containers, deploys, jobs, swarm),
        *updates.make_routes(),
        *await _start_trash(
            core, networks, subsystems, images, containers, swarm=swarm, recorder=recorder.recorder
        ),
        *_make_cluster_routes(swarm, networks, containers),
        *domains.make_routes(),
        *_make_definition_routes(definitions),
        *recorder.routes(),
        *make_unsupported_routes(),
    ]
    return LazyComponents(images, registries, backups, updates, domains, recorder, routes)


def _make_definitions(
    core: Core,
    subsystems: Subsystems,
    containers: ContainerWiring,
    networks: LocalNetworks,
    *,
    stored_jobs: JobStore,
    jobs: JobAccess,
    updates: UpdateWiring,
) -> DefinitionService:
    return DefinitionService(
        containers=containers.definitions,
        volumes=subsystems.volumes,
        networks=networks,
        jobs=stored_jobs,
        create_job=jobs.restore,
        docker_config_path=core.config.config_file.with_name("config.json"),
        updates=updates,
    )


def _make_cluster_routes(
    swarm: LazySwarm, networks: LocalNetworks, containers: ContainerWiring
) -> list[EngineRoute]:
    """Return the network and swarm routes, which first refresh the swarm's state.

    They must see the changes made through other managers. Only the swarm routes load the swarm.
    """
    network_routes = make_network_routes(
        swarm.wrap_networks(networks), containers.update_aware_operations
    )
    swarm_routes = [*make_swarm_routes(swarm), *make_service_routes(swarm)]
    swarm_routes += make_swarm_file_routes(swarm)
    return [
        *refresh_before(swarm.refresh, network_routes),
        *refresh_before(swarm.load_and_refresh, swarm_routes),
    ]


def _watch_swarm(core: Core, swarm: LazySwarm, recorder: Recorder) -> None:
    """Connect the recorder to the swarm, and register leader and membership checks."""
    recorder.swarm.find_view = swarm.find_view
    leader = make_leader_watch(swarm.is_leaderless, swarm.get_info, recorder.problems.open)
    membership = make_membership_watch(swarm.get_info, recorder.problems.open)
    core.events.watches.extend([leader, membership])
    core.events.advice_sources.append(
        lambda: advise_on_membership(swarm.get_info(), recorder.problems.open)
    )


def _make_networks(core: Core, subsystems: Subsystems, swarm: LazySwarm) -> LocalNetworks:
    jobs = JobStore(core.storage.open_documents("jobs"))
    return LocalNetworks(
        service=subsystems.network,
        containers=core.containers,
        events=core.events,
        trash=core.trash,
        is_in_swarm=swarm.has_network,
        list_job_networks=lambda: core.workers.run(list_job_networks, jobs),
    )


def _make_coverage(
    core: Core,
    subsystems: Subsystems,
    results: BackupResults,
    jobs: JobStore,
    domains: DomainWiring,
) -> BackupCoverage:
    """Create the backup coverage check, and register it as an adviser."""
    security_settings = _list_security_settings(core.config)
    coverage = BackupCoverage(
        results=results,
        volumes=subsystems.volumes,
        jobs=jobs,
        describe_server=lambda: ServerSetup(
            str(core.config.config_file), domains.directory, security_settings
        ),
    )
    core.events.advice_sources.append(coverage.list_advice)
    return coverage


def _list_security_settings(config: DaemonConfig) -> dict[str, str]:
    """Return the daemon's security settings that container configurations do not record.

    Maps daemon.json keys to values. Omits default values and an unconfined seccomp profile.
    """
    security_settings = {}
    if config.publish_mode == "firewall":
        security_settings["publish-mode"] = "firewall"
    if not config.iptables:
        security_settings["iptables"] = "false"
    elif config.ip6tables is False:
        security_settings["ip6tables"] = "false"
    if config.userns_remap:
        security_settings["userns-remap"] = config.userns_remap
    if config.ip not in ("", "0.0.0.0", "::"):
        security_settings["ip"] = config.ip
    if not config.icc:
        security_settings["icc"] = "false"
    if config.no_new_privileges:
        security_settings["no-new-privileges"] = "true"
    if config.seccomp_profile not in ("", "builtin", "unconfined"):
        security_settings["seccomp-profile"] = config.seccomp_profile
    return security_settings


def _start_recorder(
    core: Core, subsystems: Subsystems, containers: ContainerWiring, backups: BackupCoverage
) -> RecorderRouter:
    """Start the recorder in the background, and return its router."""

    async def read_backup_webhook() -> str:
        return (await backups.results.read_settings()).webhook

    recorder = Recorder(
        **core.shared,
        settings=parse_recorder_settings(core.config.recorder),
        layout=subsystems.layout,
        logs=containers.lifecycle.logs,
        trash=core.trash,
        histories=containers.replacer.histories,
        read_backup_webhook=read_backup_webhook,
    )
    core.background.spawn(recorder.run(), what="recorder")
    return RecorderRouter(recorder=recorder, backups=backups)


def _make_definition_routes(service: DefinitionService) -> list[EngineRoute]:
    """Return GET (export) and POST (create) of /sampan/definitions."""
    create = with_body(EngineDefinitions, lambda _call, definitions: service.create(definitions))
    return [
        json_route("GET /sampan/definitions", lambda call: service.export(call.texts("container"))),
        json_route("POST /sampan/definitions", create),
    ]


async def _start_copier(core: Core, subsystems: Subsystems, images: ImageWiring) -> VolumeCopier:
    """Return the volume copier, after unpausing what an earlier daemon paused for a copy."""
    copier = VolumeCopier(
        **core.shared,
        volumes=subsystems.volumes,
        pauser=Pauser(**core.shared),
        paused=core.storage.open_documents("paused-for-copy"),
        sweeper=images.sweeper,
    )
    await copier.resume_paused()
    return copier


async def _start_trash(
    core: Core,
    networks: LocalNetworks,
    subsystems: Subsystems,
    images: ImageWiring,
    containers: ContainerWiring,
    *,
    swarm: LazySwarm,
    recorder: Recorder,
) -> list[EngineRoute]:
    """Recover the trash, start sweeping it, and return its routes with the prune preview."""
    remover = containers.lifecycle.remover
    operations = TrashService(
        **core.shared,
        trash=core.trash,
        volumes=subsystems.volumes,
        networks=networks,
        list_all_networks=swarm.wrap_networks(networks).list,
        name_conflicts=NameConflictResolver(
            **core.shared, trash=core.trash, volumes=subsystems.volumes, remover=remover
        ),
        sweeper=images.sweeper,
        scrub=core.storage.database.scrub,
        list_unscheduled=JobStore(core.storage.open_documents("jobs")).list_unscheduled,
    )
    await operations.recover()
    core.background.spawn(images.sweeper.enforce_limits(), what="limits of the trash")
    core.background.spawn(images.sweeper.watch_free_space(), what="room on the disk")
    preview = PrunePreview(
        containers=remover, networks=networks, volumes=subsystems.volumes, images=images.pruner
    )
    return make_trash_routes(operations, preview, recorder.delete_logs)


def _make_disk_usage(
    core: Core,
    subsystems: Subsystems,
    containers: ContainerWiring,
    images: ImageWiring,
    builds: BuildWiring,
) -> DiskUsageMeter:
    return DiskUsageMeter(
        **core.storage.stores,
        containers=containers.lister,
        listing=images.listing,
        volumes=subsystems.volumes,
        cache=builds.cache,
        exclusions=images.pruner.exclusions,
        bind_snapshots_dir=core.instance.volumes / BINDS_DIRECTORY,
        sweeper=images.sweeper,
    )


def _register_upgrade_adviser(core: Core) -> None:
    """Make `sampan status` ask for a restart once the program's files have been replaced."""
    install_stamp = read_install_stamp()

    async def advise() -> list[Advice]:
        return [] if read_install_stamp() == install_stamp else [Advice(UPGRADE_NOTICE)]

    core.events.advice_sources.append(advise)


def _start_debugger(core: Core, containers: ContainerWiring) -> list[EngineRoute]:
    """Return the route of `debug`, and remove the temporary containers of an earlier daemon."""
    debugger = Debugger(
        **core.shared,
        creator=containers.lifecycle.creator,
        starter=containers.lifecycle.starter,
        remover=containers.lifecycle.remover,
        execs=containers.health.execs,
        snapshots=core.storage.snapshots,
    )
    debugger.remove_leftovers()
    return DebugRouter(debugger=debugger).routes()


def _make_file_router(
    core: Core, subsystems: Subsystems, containers: ContainerWiring, committer: ImageFromContainer
) -> ContainerFilesRouter:
    """Return the router of `cp`, `diff`, `export` and `commit`."""
    shared = core.shared
    rootfs = containers.rootfs
    remapping = subsystems.remapping
    views = RootViews(
        **shared, rootfs=rootfs, remapping=remapping, volumes=containers.idmapped_volumes
    )
    return ContainerFilesRouter(
        archives=Archives(**shared, views=views, remapping=remapping),
        changes=Changes(**shared, rootfs=rootfs, images=committer, remapping=remapping),
    )
