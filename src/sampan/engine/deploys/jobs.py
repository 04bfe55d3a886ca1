"""The scheduled jobs of a project, as a part of its releases.

A job names its image by tag, so it gets a new image as soon as a build moves the tag. Each change
therefore records the image IDs, and a rollback pins a job to the ID that it had.
"""

from collections.abc import Awaitable, Callable

import msgspec
from msgspec.structs import replace

from sampan.engine.containers.kinds import PROJECT_LABEL
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.jobs.store import JobStore
from sampan.errors import AlreadyExists, InvalidArgument, NotFound
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import BaseComponent
from sampan.rpc.jobs import JobSpec
from sampan.store.images import ImageStore
from sampan.wire import codec
from sampan.wire.buildkit.protobuf import decode, encode
from sampan.wire.containers import CreateRequest
from sampan.wire.projects.deploys import ChangeEvent
from sampan.wire.projects.replacement import JobVersion


def read_image(job: JobVersion) -> str:
    """Return the image name or ID in the job's container spec."""
    return codec.decode(decode(JobSpec, job.Spec).container_spec, CreateRequest).Image


def replace_image(job: JobVersion, image: str) -> JobVersion:
    """Return the job with another image name or ID."""
    if read_image(job) == image:
        return job
    spec = decode(JobSpec, job.Spec)
    body = {**msgspec.json.decode(spec.container_spec), "Image": image}
    return replace(job, Spec=encode(replace(spec, container_spec=msgspec.json.encode(body))))


class ChangeJobs(BaseComponent, kw_only=True):
    store: JobStore
    images: ImageStore
    workers: Workers
    put_job: Callable[[str, JobSpec | None], Awaitable[None]]

    async def load_current(self, project: str) -> dict[str, JobVersion]:
        """Return the project's jobs by name, each with the image that its next run would use."""
        jobs = {}
        for record in await self.workers.run(self.store.load):
            spec = record.job.spec
            if spec and not record.removal and spec.labels.get(PROJECT_LABEL) == project:
                job = JobVersion(Name=record.job.name, Spec=encode(spec))
                jobs[job.Name] = replace(job, ImageId=await self.resolve_image(job))
        return jobs

    async def resolve_image(self, job: JobVersion) -> str:
        """Return the ID of the image that a job names, or "" if there is none."""
        if not job.Spec:
            return ""
        try:
            return (await self.workers.run(self.images.resolve, read_image(job))).id
        except (NotFound, InvalidArgument):
            return ""

    async def switch(self, run: ChangeRun) -> None:
        """Create, replace and remove jobs to match the target, and report each to the run.

        Idempotent. A target job without a `Spec` is removed. Jobs that the target doesn't list are
        not changed. Raises AlreadyExists if a job outside the project has the same name.
        """
        project_jobs = await self.load_current(run.intent.key)
        records = await self.workers.run(self.store.load)
        foreign = {
            record.job.name for record in records if not record.removal
        } - project_jobs.keys()
        for job in run.target.Jobs:
            if job.Name in foreign:
                raise AlreadyExists(f"job {job.Name} already exists with a different spec")
            await self.put_job(job.Name, decode(JobSpec, job.Spec) if job.Spec else None)
            text = "Scheduled" if job.Spec else "Removed"
            run.publish(ChangeEvent(Subject=f"Job {job.Name}", Text=text, Phase="done"))
