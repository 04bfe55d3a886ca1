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
from sampan.hub.access_setup import Guard
from sampan.hub.audit.entries import prune
from sampan.hub.automation.addresses import parse_network
from sampan.hub.config import HOUR_S, HubConfig
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.locks import JOBS, AdvisoryLock, SweepLock, take_turns
from sampan.hub.gc_settings import store_gc_settings
from sampan.hub.keys import check_keys
from sampan.hub.metrics import HubMetrics
from sampan.hub.path_prefix import Later
from sampan.hub.resources import get_staging_folder, make_collector, open_storage
from sampan.hub.retention.tidier import Tidier
from sampan.hub.storage.driver import StorageDriver
from sampan.hub.storage.s3 import S3Driver
from sampan.hub.tables import open_database
from sampan.hub.v2.access import Access, AllowAll
from sampan.hub.v2.blobs import Blobs
from sampan.hub.v2.calls import RegistryParts
from sampan.hub.v2.disk_reserve import DiskRoom
from sampan.hub.v2.gc import GarbageCounts, HubGarbageCollector
from sampan.hub.v2.pulls import FLUSH_EVERY_S, PullCounts
from sampan.hub.v2.quotas import Quotas
from sampan.hub.v2.routes import add_registry
from sampan.hub.v2.serving import BlobSender
from sampan.hub.v2.uploads import BlobUploads
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.concurrency.tasks import TaskGroup, repeat, tasks_beside
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.linux.heap import give_back_memory

if TYPE_CHECKING:
    from sampan.hub.extras import HubExtras
    from sampan.hub.mirror.serving import Mirror

log = logging.getLogger(__name__)

RELIEF_S = 60.0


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

    _parts: RegistryParts
    _collector: HubGarbageCollector
    _metrics: HubMetrics
    _tasks: TaskGroup
    _guard: Guard | None = None

    def __init__(self, config: HubConfig) -> None:
        self._config = config
        self._undo = AsyncExitStack()
        self._later = Later()
        trusted = tuple(map(parse_network, config.trusted_proxies))
        middlewares = [proxies.make_middleware(trusted)]
        if config.path:
            middlewares.append(path_prefix.make_middleware(config.path))
        self.application = web.Application(middlewares=[*middlewares, proxies.note_address])
        self.extras: HubExtras | None = None  # set by `load_extras` if the hub has accounts

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as undo:
            await self._build(undo)
            self._undo = undo.pop_all()
        if path := self._config.path:
            try:
                await self.complete()  # checking the prefix for conflicts needs all routes
                resources = [*self.application.router.resources(), *self._later.routes.resources()]
                path_prefix.serve_below(self.application, path, resources)
            except BaseException:
                await self._undo.aclose()
                raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._undo.aclose()

    async def _build(self, undo: AsyncExitStack) -> None:
        """Open the database and storage, add the registry's routes, and start periodic tasks."""
        config = self._config
        workers = Workers()
        database = await workers.run(open_database, config, workers)
        undo.callback(database.close)
        await workers.run(database.keep_spare)
        storage = await workers.run(open_storage, config)
        store_gc_settings(config)
        self._collector = make_collector(config, database, storage)
        self._metrics = HubMetrics(database, config.root)
        self.application.middlewares.append(self._metrics.count)
        if config.upstreams:
            mirror = await workers.run(_make_mirror, config, database, workers)
            self.application.middlewares.append((await undo.enter_async_context(mirror)).middleware)
        if config.accounts:
            self._guard = await workers.run(Guard, config, database)
            self.application.add_routes(self._guard.tokens.routes())
            if config.shared:
                await workers.run(check_keys, database, config.root)
        self._parts = self._make_parts(database, storage, workers)
        add_registry(self.application.router, self._parts)
        self.application.router.register_resource(self._later)
        pulls = self._parts.pulls
        undo.push_async_callback(run_shielded, pulls.flush, what="pull counts")
        self._tasks = await undo.enter_async_context(tasks_beside())
        undo.callback(self._collector.stop)
        self._tasks.create_task(self._relieve())
        self._tasks.create_task(give_back_memory(workers))
        flush = partial(repeat, pulls.flush, every_s=FLUSH_EVERY_S, first_after_s=FLUSH_EVERY_S)
        self._tasks.create_task(flush(complaint="pull counts not written"))

    async def complete(self) -> None:
        """Load everything besides the registry and start serving it. Raises InvalidArgument."""
        if self.is_complete:
            return
        router = self._later.routes
        rest = None
        if self._guard is not None:
            rest = await self._parts.workers.run(self._make_rest, self._guard)
            self.extras, self._metrics.may_look = rest, rest.may_look
        self._metrics.add_to(router)
        if rest is not None:
            rest.add_to(router)
            rest.start(self._tasks)
        self._start_jobs(rest)
        self._later.open()

    @property
    def is_complete(self) -> bool:
        """Return whether the hub serves all its routes, not only the registry's."""
        return self._later.is_open

    def _make_rest(self, guard: Guard) -> "HubExtras":
        """Build the parts besides the registry: pages, HTTP API, webhooks, builds and scans."""
        from sampan.hub.extras import HubExtras  # half of the hub's modules

        async def collect() -> str:
            counts = await self._parts.workers.run(self._tidy)
            return f"Removed {counts.blobs} blobs ({counts.size_bytes} bytes)."

        return HubExtras(self._config, self._parts, guard, collect)

    def _start_jobs(self, rest: "HubExtras | None") -> None:
        """Start the background jobs; of several hubs on one database only one runs them."""
        database = self._parts.database
        workers = self._parts.workers

        def start(group: TaskGroup) -> None:
            group.create_task(self._collect())
            if rest is not None:
                rest.start_jobs(group)

        if not self._config.shared:
            start(self._tasks)
            return
        clear = partial(workers.run, self._collector.clear_staged)
        self._tasks.create_task(repeat(clear, every_s=HOUR_S, complaint="old uploads not removed"))
        self._tasks.create_task(take_turns(AdvisoryLock(database, JOBS), workers, start))

    def _choose_access(self) -> Access:
        """Return the accounts' access control, or, with a warning, one that allows everything."""
        if self._guard is not None:
            return self._guard.access
        log.warning(fields("no accounts: whoever connects may do everything"))
        return AllowAll()

    def _make_parts(
        self, database: HubDatabase, storage: StorageDriver, workers: Workers
    ) -> RegistryParts:
        config = self._config
        staging = get_staging_folder(self._config)
        sweep = SweepLock(config.root / "sweep.lock", database)
        pieces = storage if config.shared and isinstance(storage, S3Driver) else None
        return RegistryParts(
            access=self._choose_access(),
            database=database,
            storage=storage,
            workers=workers,
            blobs=Blobs(
                database=database,
                storage=storage,
                sweep=sweep,
                workers=workers,
                lease_s=config.lease_s,
            ),
            uploads=BlobUploads(database=database, staging=staging, workers=workers, pieces=pieces),
            sender=BlobSender(storage, workers, redirects=config.s3_redirect),
            pulls=PullCounts(database),
            quotas=Quotas(database=database, staging=staging, plan=config.plan),
            room=DiskRoom(config.root),
            private_by_default=config.private_by_default,
            lease_s=config.lease_s,
        )

    async def _relieve(self) -> None:
        """Collect released content each minute while disk space is low."""

        def look() -> None:
            if self._parts.room.is_short():
                self._collector.relieve()

        await repeat(
            partial(self._parts.workers.run, look),
            every_s=RELIEF_S,
            first_after_s=RELIEF_S,
            complaint="no room made on the disk",
        )

    def _tidy(self) -> GarbageCounts:
        """Prune the audit log, apply retention rules, then collect garbage."""
        if age_s := self._config.audit_age_s:
            before_ns = time.time_ns() - age_s * 10**9
            self._parts.database.write_now(prune, before_ns)
        Tidier(self._parts.database, self._config.plan).apply()
        return self._collector.collect()

    async def _collect(self) -> None:
        """Run `_tidy` periodically, unless the interval is 0.

        The first delay is random so that collections do not pile up after restarts.
        """
        interval_s = self._config.gc_interval_s
        if not interval_s:
            return
        await repeat(
            partial(self._parts.workers.run, self._tidy),
            every_s=interval_s,
            first_after_s=interval_s * random.uniform(0.1, 1.0),  # noqa: S311 - no secret
            complaint="garbage collection failed",
        )
