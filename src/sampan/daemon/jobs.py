"""The wiring of jobs, whose code is loaded on first use, or at startup if jobs exist."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from msgspec import Struct

from sampan.daemon.containers import LifecycleOperations
from sampan.daemon.core import Core
from sampan.engine.definitions.model import JobDefinition
from sampan.rpc.connection import Handler
from sampan.rpc.jobs import JobSpec
from sampan.rpc.streams import GrpcStream

if TYPE_CHECKING:
    from sampan.engine.jobs.service import JobService


class JobAccess(Struct, frozen=True):
    """Entry points that load the job service on first use."""

    handlers: dict[str, Handler]  # for the gRPC service
    restore: Callable[[JobDefinition], Awaitable[None]]
    put: Callable[[str, JobSpec | None], Awaitable[None]]


async def start_jobs(core: Core, operations: LifecycleOperations) -> JobAccess:
    """Resume any stored jobs, and return accessors that load the job service on demand."""
    service: JobService | None = None
    lock = asyncio.Lock()

    async def load() -> "JobService":
        nonlocal service
        async with lock:
            service = service or await _load_service(core, operations)
            return service

    async def serve(stream: GrpcStream) -> None:
        await (await load()).serve(stream)

    async def restore(job: JobDefinition) -> None:
        await (await load()).restore(job.Name, job.Spec, paused=job.Paused)

    async def put(name: str, spec: JobSpec | None) -> None:
        await (await load()).put(name, spec)

    if await core.workers.run(core.storage.open_documents("jobs").list_ids, "job/"):
        await load()
    return JobAccess({"/org.mobyproject.extension.jobs.api.v0.Jobs/": serve}, restore, put)


def list_job_images(core: Core) -> list[str]:
    """Return the names of the images that jobs run or mount. Blocks."""
    documents = core.storage.open_documents("jobs")
    if not documents.list_ids("job/"):
        return []
    from sampan.engine.jobs.store import JobStore

    return JobStore(documents).list_images()


async def _load_service(core: Core, operations: LifecycleOperations) -> "JobService":
    """Import, create and start the job service."""
    from sampan.engine.jobs.runner import JobDependencies
    from sampan.engine.jobs.service import JobService
    from sampan.engine.jobs.store import JobStore
    from sampan.lib.concurrency.clock import SystemClock
    from sampan.lib.cron import parse_schedule

    dependencies = JobDependencies(
        **core.shared,
        store=JobStore(core.storage.open_documents("jobs")),
        clock=SystemClock(),
        find_next=lambda cron, zone, at_ns: parse_schedule(cron, zone).find_next_after(at_ns) or 0,
        creator=operations.creator,
        starter=operations.starter,
        stopper=operations.stopper,
        remover=operations.remover,
    )
    service = JobService(dependencies)
    await service.start()
    return service
