"""Wires the builder."""

import os
from collections.abc import Mapping

from msgspec import Struct

from sampan.builder.cache.mounts import CacheMounts
from sampan.builder.cache.records import BuildCache
from sampan.builder.files.context_copies import ContextCopies
from sampan.builder.parallelism import StepSlots
from sampan.daemon.core import Core
from sampan.daemon.garbage_collection import choose_cache_limit, collect_cache, trim_cache
from sampan.daemon.images import ImageWiring
from sampan.daemon.subsystems import Subsystems
from sampan.engine.builds.buildkit.bridge import Bridge
from sampan.engine.builds.buildkit.export.delivery import ResultSender
from sampan.engine.builds.buildkit.export.exporters import ResultExporter
from sampan.engine.builds.buildkit.export.files import FilesExporter
from sampan.engine.builds.buildkit.gateway.methods import make_methods
from sampan.engine.builds.buildkit.history import BuildHistory
from sampan.engine.builds.buildkit.jobs import BuildJobs
from sampan.engine.builds.buildkit.legacy import LegacyBuilds
from sampan.engine.builds.buildkit.session.sessions import ClientSessions
from sampan.engine.builds.buildkit.session.uploads import PostedUploads
from sampan.engine.builds.buildkit.solves import Solves
from sampan.engine.builds.buildkit.worker import WorkerDescription
from sampan.engine.builds.builds import Builds
from sampan.engine.builds.cache_registry import RegistryCaches
from sampan.engine.builds.cache_usage import BuildCacheUsage
from sampan.engine.builds.caches import BuildCaches
from sampan.engine.builds.executor import BuildExecutor
from sampan.engine.builds.network import make_pid_lookup
from sampan.engine.builds.prune_options import CachePruneOptions
from sampan.engine.images.events import ImageEvents
from sampan.registry.client import Registries
from sampan.rpc.connection import Handler
from sampan.server.grpc.records import RecordServices
from sampan.server.grpc.services import BuildServices
from sampan.server.routers.build import BuildRouter
from sampan.server.routers.buildkit import BuildKitRouter
from sampan.server.routes import EngineRoute

_MAX_SLOT_HOLD_S = 30.0  # a longer step no longer counts against the default parallelism limit


class BuildWiring(Struct, frozen=True):
    """The builder's routes, and its cache for `system df`."""

    cache: BuildCacheUsage
    routes: list[EngineRoute]


async def make_builds(
    core: Core,
    subsystems: Subsystems,
    images: ImageWiring,
    registries: Registries,
    extra_methods: Mapping[str, Handler],
) -> BuildWiring:
    """Wire the builder, and remove everything that builds of an earlier daemon left.

    Also starts the cache's garbage collection. `extra_methods` are gRPC methods that share the
    socket with BuildKit's.
    """
    storage = core.storage
    workers = core.workers
    executor = _make_executor(core, subsystems)
    cache_mounts = CacheMounts(core.instance.data_root / "cache-mounts", workers)
    copies = ContextCopies(core.instance.data_root / "contexts", workers)
    cache = BuildCache(storage.open_documents("buildcache"), storage.images, workers)
    pushed = images.pusher.pushed_blobs
    remote = RegistryCaches(
        **storage.stores, registries=registries, fetcher=images.fetcher, pushed=pushed
    )
    builds = Builds(
        **storage.stores,
        cache=cache,
        puller=images.puller,
        executor=executor,
        cache_mounts=cache_mounts,
        context_copies=copies,
        tagger=images.tagger,
        events=ImageEvents(core.events),
        caches=BuildCaches(**storage.stores, registries=remote),
        scratch=core.instance.temporary,
    )
    await executor.remove_leftovers()
    await workers.run(builds.remove_leftovers)
    await workers.run(cache_mounts.remove_leftovers)
    await workers.run(copies.remove_stale)
    cache_usage = _make_cache_use(core, cache, cache_mounts, copies)
    history = BuildHistory(core.instance.data_root / "build-history", workers)
    await workers.run(history.remove_incomplete)
    return BuildWiring(
        cache_usage,
        _make_routes(
            builds,
            cache_usage,
            core,
            images,
            subsystems,
            history=history,
            extra_methods=extra_methods,
        ),
    )


def _make_executor(core: Core, subsystems: Subsystems) -> BuildExecutor:
    """Create the executor of build steps, with the configured parallelism limit.

    By default two steps per CPU run at once, and a step stops counting after 30 s.
    """
    limit = core.config.builder.max_parallelism
    is_cgroup_v2 = subsystems.layout.docker_version == "2"
    cgroupns = core.config.default_cgroupns_mode or ("private" if is_cgroup_v2 else "host")
    return BuildExecutor(
        networks=subsystems.network,
        find_process=make_pid_lookup(core.containers),
        runtimes=subsystems.runtimes,
        host_limits=subsystems.host_limits,
        layout=subsystems.layout,
        programs=subsystems.seccomp_programs,
        workers=core.workers,
        root=core.instance.exec_root / "build",
        get_cgroup_path=core.paths.step_cgroup,
        private_cgroupns=cgroupns == "private",
        userns=subsystems.remapping.userns,
        tasks=subsystems.tasks,
        slots=StepSlots(limit) if limit else StepSlots(2 * (os.cpu_count() or 1), _MAX_SLOT_HOLD_S),
    )


def _make_routes(
    builds: Builds,
    cache_usage: BuildCacheUsage,
    core: Core,
    images: ImageWiring,
    subsystems: Subsystems,
    *,
    history: BuildHistory,
    extra_methods: Mapping[str, Handler],
) -> list[EngineRoute]:
    """Return the routes of the classic protocol and of BuildKit's."""
    storage = core.storage
    workers = core.workers
    sessions = ClientSessions()
    posted = PostedUploads()
    exporter = ResultExporter(
        **storage.stores,
        tagger=images.tagger,
        builds=builds,
        files=FilesExporter(builds=builds, sessions=sessions, workers=workers),
        sender=ResultSender(**storage.stores, pusher=images.pusher, sessions=sessions),
    )
    worker = WorkerDescription(subsystems.network.list_host_gateways)
    bridge = Bridge(
        jobs=BuildJobs(builds, sessions),
        posted_uploads=posted,
        worker=worker,
        make_methods=make_methods,
        allowed=core.config.builder.entitlements,
    )
    solves = Solves(bridge=bridge, exporter=exporter, history=history)
    services = BuildServices(solves=solves, bridge=bridge, cache=cache_usage, worker=worker)
    records = RecordServices(history=history, content=storage.content, workers=workers)
    methods = {**services.methods(), **records.methods(), **extra_methods}
    legacy = LegacyBuilds(solves=solves, posted=posted)
    return [
        *BuildRouter(builds=builds, buildkit=legacy, cache=cache_usage).routes(),
        *BuildKitRouter(methods=methods, sessions=sessions).routes(),
    ]


def _make_cache_use(
    core: Core, cache: BuildCache, cache_mounts: CacheMounts, copies: ContextCopies
) -> BuildCacheUsage:
    """Create the build cache's usage and prune service.

    If garbage collection is enabled, starts the tasks that enforce the configured policy or size.
    """
    storage = core.storage
    config = core.config.builder
    cache_usage = BuildCacheUsage(
        **storage.stores,
        cache=cache,
        mounts=cache_mounts,
        copies=copies,
        users=core.image_users,
        garbage=core.collector,
        events=core.events,
        root=core.instance.data_root,
    )
    if config.gc_enabled:
        configured_bytes = config.max_cache_bytes
        max_bytes = (
            choose_cache_limit(core.instance.data_root)
            if configured_bytes is None
            else configured_bytes
        )
        rules = config.policy or (CachePruneOptions(max_used_bytes=max_bytes),)
        core.background.spawn(collect_cache(cache_usage, rules), what="build cache collection")
        core.background.spawn(trim_cache(cache_usage), what="build cache trimming")
    return cache_usage
