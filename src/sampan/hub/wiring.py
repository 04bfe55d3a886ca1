"""The composition root, which connects the hub's components.

    Hub(config) -> database (migrated) -> storage -> registry -> web.Application
                                                  |-> background: gc, pull counts
                                                  `-> load_extras(): the rest (extras.py)

`Hub` is an async context manager: on entering the registry is ready to serve, on leaving the
background work has ended and counts are written. It doesn't listen: main.py does.
"""

import logging
import random
import time
from contextlib import AsyncExitStack
from functools import partial
from typing import TYPE_CHECKING, Self

from aiohttp import web

from sampan.hub import path_prefix, proxies
from sampan.hub.access_setup import AuthServices
from sampan.hub.audit.entries import prune
from sampan.hub.automation.addresses import parse_network
from sampan.hub.config import HOUR_S, HubConfig
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.locks import JOBS_LOCK_KEY, AdvisoryLock, SweepLock, run_while_leader
from sampan.hub.gc_settings import store_gc_settings
from sampan.hub.keys import check_keys
from sampan.hub.metrics import HubMetrics
from sampan.hub.path_prefix import DeferredRoutes
from sampan.hub.resources import get_staging_directory, make_collector, open_storage
from sampan.hub.retention.enforcement import RetentionEnforcer
from sampan.hub.storage.driver import StorageDriver
from sampan.hub.storage.s3 import S3Driver
from sampan.hub.tables import open_database
from sampan.hub.v2.access import AllowAll, RegistryAuthorizer
from sampan.hub.v2.blobs import BlobService
from sampan.hub.v2.calls import RegistryServices
from sampan.hub.v2.disk_reserve import DiskSpaceMonitor
from sampan.hub.v2.gc import GarbageCounts, HubGarbageCollector
from sampan.hub.v2.pulls import FLUSH_INTERVAL_S, PullCounts
from sampan.hub.v2.quotas import QuotaTracker
from sampan.hub.v2.routes import add_registry_routes
from sampan.hub.v2.serving import BlobSender
from sampan.hub.v2.uploads import BlobUploads
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.concurrency.tasks import TaskGroup, background_tasks, run_periodically
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.linux.heap import trim_periodically

if TYPE_CHECKING:
    from sampan.hub.extras import HubExtras
    from sampan.hub.mirror.serving import Mirror

log = logging.getLogger(__name__)

LOW_SPACE_CHECK_INTERVAL_S = 60.0


def _make_mirror(config: HubConfig, database: HubDatabase, workers: Workers) -> "Mirror":
    from sampan.hub.mirror.serving import Mirror  # few hubs are mirrors

    return Mirror(
        config.upstreams,
        root=config.root,
        quota=config.mirror_quota,
        age_s=config.mirror_age_s,
        database=database,
        workers=workers,
    )


class Hub:
    """A hub instance.

    `application` serves the registry once the context is entered. Other requests wait until
    `load_extras` returns.
    """

    _registry: RegistryServices
    _collector: HubGarbageCollector
    _metrics: HubMetrics
    _tasks: TaskGroup
    _auth: AuthServices | None = None

    def __init__(self, config: HubConfig) -> None:
        self._config = config
        self._exit_stack = AsyncExitStack()
        self._deferred_routes = DeferredRoutes()
        trusted = tuple(map(parse_network, config.trusted_proxies))
        middlewares = [proxies.make_middleware(trusted)]
        if config.path:
            middlewares.append(path_prefix.make_middleware(config.path))
        self.application = web.Application(
            middlewares=[*middlewares, proxies.record_client_address]
        )
        self.extras: HubExtras | None = None  # set by `load_extras` if the hub has accounts

    async def __aenter__(self) -> Self:
        """Build the registry and start its tasks; with a path prefix, also load the extras now."""
        async with AsyncExitStack() as exit_stack:
            await self._build(exit_stack)
            self._exit_stack = exit_stack.pop_all()
        if path := self._config.path:
            try:
                await self.load_extras()  # checking the prefix for conflicts needs all routes
                resources = [
                    *self.application.router.resources(),
                    *self._deferred_routes.routes.resources(),
                ]
                path_prefix.serve_under_prefix(self.application, path, resources)
            except BaseException:
                await self._exit_stack.aclose()
                raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._exit_stack.aclose()

    async def _build(self, exit_stack: AsyncExitStack) -> None:
        """Open the database and storage, add the registry's routes, and start periodic tasks.

        Also reserves database space, saves gc.json, and sets up metrics and, if configured, the
        mirror, accounts and the key check. The tasks collect on a full disk, trim memory and flush
        pull counts. Cleanup, with a last flush, is registered on `exit_stack`.
        """
        config = self._config
        workers = Workers()
        database = await workers.run(open_database, config, workers)
        exit_stack.callback(database.close)
        await workers.run(database.reserve_space)
        storage = await workers.run(open_storage, config)
        store_gc_settings(config)
        self._collector = make_collector(config, database, storage)
        self._metrics = HubMetrics(database, config.root)
        self.application.middlewares.append(self._metrics.count)
        if config.upstreams:
            mirror = await workers.run(_make_mirror, config, database, workers)
            self.application.middlewares.append(
                (await exit_stack.enter_async_context(mirror)).middleware
            )
        if config.accounts:
            self._auth = await workers.run(AuthServices, config, database)
            self.application.add_routes(self._auth.tokens.make_routes())
            if config.shared:
                await workers.run(check_keys, database, config.root)
        self._registry = self._make_registry_services(database, storage, workers)
        add_registry_routes(self.application.router, self._registry)
        self.application.router.register_resource(self._deferred_routes)
        pulls = self._registry.pulls
        exit_stack.push_async_callback(run_shielded, pulls.flush, what="pull counts")
        self._tasks = await exit_stack.enter_async_context(background_tasks())
        exit_stack.callback(self._collector.stop)
        self._tasks.create_task(self._run_low_space_gc())
        self._tasks.create_task(trim_periodically(workers))
        flush = partial(
            run_periodically,
            pulls.flush,
            interval_s=FLUSH_INTERVAL_S,
            initial_delay_s=FLUSH_INTERVAL_S,
        )
        self._tasks.create_task(flush(error_message="pull counts not written"))

    async def load_extras(self) -> None:
        """Load everything besides the registry, start the jobs, and release waiting requests.

        Without accounts, adds only /healthz, /metrics and maintenance. Idempotent. Raises
        InvalidArgument for invalid settings.
        """
        if self.is_complete:
            return
        router = self._deferred_routes.routes
        extras = None
        if self._auth is not None:
            extras = await self._registry.workers.run(self._make_extras, self._auth)
            self.extras = extras
            self._metrics.is_authorized = extras.can_read_metrics
        self._metrics.add_routes(router)
        if extras is not None:
            extras.add_routes(router)
            extras.start(self._tasks)
        self._start_jobs(extras)
        self._deferred_routes.open()

    @property
    def is_complete(self) -> bool:
        """Return whether the hub serves all its routes, not only the registry's."""
        return self._deferred_routes.is_open

    def _make_extras(self, auth: AuthServices) -> "HubExtras":
        """Build the parts besides the registry: pages, HTTP API, webhooks, builds and scans."""
        from sampan.hub.extras import HubExtras  # half of the hub's modules

        async def collect() -> str:
            counts = await self._registry.workers.run(self._run_maintenance)
            return f"Removed {counts.blobs} blobs ({counts.size_bytes} bytes)."

        return HubExtras(self._config, self._registry, auth, collect)

    def _start_jobs(self, extras: "HubExtras | None") -> None:
        """Start maintenance and the extras' jobs; only one hub per database runs them.

        Each such hub also removes its own old staged files hourly.
        """
        database = self._registry.database
        workers = self._registry.workers

        def start(group: TaskGroup) -> None:
            group.create_task(self._run_periodic_maintenance())
            if extras is not None:
                extras.start_jobs(group)

        if not self._config.shared:
            start(self._tasks)
            return
        clear = partial(workers.run, self._collector.clear_staged)
        self._tasks.create_task(
            run_periodically(clear, interval_s=HOUR_S, error_message="old uploads not removed")
        )
        self._tasks.create_task(
            run_while_leader(AdvisoryLock(database, JOBS_LOCK_KEY), workers, start)
        )

    def _choose_authorizer(self) -> RegistryAuthorizer:
        """Return the accounts' access control, or, with a warning, one that allows everything."""
        if self._auth is not None:
            return self._auth.access
        log.warning(fields("no accounts: whoever connects may do everything"))
        return AllowAll()

    def _make_registry_services(
        self, database: HubDatabase, storage: StorageDriver, workers: Workers
    ) -> RegistryServices:
        """Build the registry's services; a shared S3 hub also shares upload chunks in the bucket.

        Logs a warning if the hub has no accounts.
        """
        config = self._config
        staging = get_staging_directory(self._config)
        sweep = SweepLock(config.root / "sweep.lock", database)
        chunk_store = storage if config.shared and isinstance(storage, S3Driver) else None
        return RegistryServices(
            access=self._choose_authorizer(),
            database=database,
            storage=storage,
            workers=workers,
            blobs=BlobService(
                database=database,
                storage=storage,
                sweep_lock=sweep,
                workers=workers,
                lease_s=config.lease_s,
            ),
            uploads=BlobUploads(
                database=database, staging=staging, workers=workers, chunk_store=chunk_store
            ),
            sender=BlobSender(storage, workers, redirects=config.s3_redirect),
            pulls=PullCounts(database),
            quotas=QuotaTracker(database=database, staging=staging, defaults=config.default_quotas),
            disk_space=DiskSpaceMonitor(config.root),
            private_by_default=config.private_by_default,
            lease_s=config.lease_s,
        )

    async def _run_low_space_gc(self) -> None:
        """Collect released content each minute while disk space is low."""

        def collect_if_low() -> None:
            if self._registry.disk_space.is_low():
                self._collector.collect_released()

        await run_periodically(
            partial(self._registry.workers.run, collect_if_low),
            interval_s=LOW_SPACE_CHECK_INTERVAL_S,
            initial_delay_s=LOW_SPACE_CHECK_INTERVAL_S,
            error_message="no room made on the disk",
        )

    def _run_maintenance(self) -> GarbageCounts:
        """Prune the audit log, apply retention rules, then collect garbage.

        An audit age of 0 skips the pruning. Blocks.
        """
        if age_s := self._config.audit_age_s:
            before_ns = time.time_ns() - age_s * 10**9
            self._registry.database.write_now(prune, before_ns)
        RetentionEnforcer(self._registry.database, self._config.default_quotas).apply()
        return self._collector.collect()

    async def _run_periodic_maintenance(self) -> None:
        """Run `_run_maintenance` periodically, unless the interval is 0.

        The first delay is a random 10% to 100% of the interval, so that collections do not pile up
        after restarts.
        """
        interval_s = self._config.gc_interval_s
        if not interval_s:
            return
        await run_periodically(
            partial(self._registry.workers.run, self._run_maintenance),
            interval_s=interval_s,
            initial_delay_s=interval_s * random.uniform(0.1, 1.0),  # noqa: S311 - no secret
            error_message="garbage collection failed",
        )
