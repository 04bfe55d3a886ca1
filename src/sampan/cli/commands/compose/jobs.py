"""A project's scheduled jobs on the engine, where each is called PROJECT.JOB.

The containers of the last runs are kept, so that `logs` and `run` can show their output.
"""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial

from sampan.cli.commands.compose.context import ComposeContext
from sampan.client.access_labels import require_egress_support
from sampan.client.jobs import call_jobs
from sampan.compose.api import Json
from sampan.compose.apply.injection import list_injected
from sampan.compose.apply.logs import STDERR, make_logs_query, read_streams
from sampan.compose.apply.progress import Progress, report_step
from sampan.compose.apply.references import resolve_references
from sampan.compose.apply.target import encode_bytes
from sampan.compose.apply.translate import CreateInputs, UnsupportedServiceKey, make_create_body
from sampan.compose.model import labels
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.plan.observe import list_containers
from sampan.errors import NotFound, SampanError, Unsupported
from sampan.lib.cron import parse_schedule
from sampan.lib.jsontext import decode, encode
from sampan.rpc import jobs
from sampan.rpc.calls import CallFailed
from sampan.wire.buildkit import protobuf
from sampan.wire.buildkit.common import Code, Empty
from sampan.wire.versions import parse_version

RUN_HISTORY_LIMIT = 5


class ProjectJobs:
    def __init__(self, context: ComposeContext, project: str) -> None:
        self._context = context
        self._project = project
        self._call = partial(call_jobs, context.cli.client)

    def list_keys(self, *, required: bool) -> list[str]:
        """Return the names of the project's jobs on the engine, without the project prefix.

        If `required`, errors propagate, including Unsupported for an engine without jobs. Otherwise
        an error results in an empty list.
        """
        return [
            job.name.removeprefix(f"{self._project}.") for job in self._list_jobs(required=required)
        ]

    def _list_jobs(self, *, required: bool) -> Sequence[jobs.JobInfo]:
        """Fetch the project's jobs; on an error, return [] unless `required`.

        An engine older than API 1.57 counts as the error Unsupported.
        """
        try:
            if parse_version(self._context.cli.client.get("/version")["ApiVersion"]) < (1, 57):
                raise Unsupported("this engine is too old for scheduled jobs: they need API 1.57")
            job_filter = jobs.JobFilter(labels=[f"{labels.PROJECT}={self._project}"])
            job_infos = self._call("List", job_filter, jobs.JobList).jobs
        except (SampanError, OSError):
            if required:
                raise
            return []
        return job_infos

    def warn_of_other_versions(self, rolled_back_images: Collection[str] = ()) -> None:
        """Warn about jobs whose image is older or newer than the image that the services run.

        Paused jobs are skipped. `rolled_back_images` are the IDs of images that were rolled back.
        Engine errors are suppressed, because they would hide the result of the update or rollback.
        """
        with suppress(SampanError, OSError):
            for job in self._list_jobs(required=False):
                if job.paused or job.spec is None:
                    continue
                reference = decode(job.spec.container_spec)["Image"]
                if self._is_other_version(reference, rolled_back_images):
                    self._context.warn(
                        f"job {job.name} runs the current image {reference}, a different version "
                        "from the services: "
                        f"`sampan job pause {job.name}` suspends it until `job unpause`"
                    )

    def _is_other_version(self, reference: str, rolled_back_images: Collection[str]) -> bool:
        """Return whether the job's image differs from the version that the services run.

        That is so if it was rolled back and no running replica has it, or if a replica's image name
        now refers to it while the replica runs other content. A missing image gives False.
        """
        api = self._context.api
        content = self._find_image_content(reference)
        if content is None:
            return False
        running = list_containers(api, self._project, all_states=False)
        replicas = [container for container in running if not container.is_job_run]
        others = [
            replica for replica in replicas if self._find_image_content(replica.image) != content
        ]
        if others == replicas and content in map(self._find_image_content, rolled_back_images):
            return True
        names = {api.inspect_container(replica.id)["Config"]["Image"] for replica in others}
        return content in map(self._find_image_content, names)

    def _find_image_content(self, reference: str) -> tuple[object, object] | None:
        """Return an image's layers and config without its labels, or None if it is missing.

        IDs can't be compared: the same `build` gives each service and job its own label.
        """
        image = self._context.api.find_image(reference)
        if image is None:
            return None
        return image["RootFS"], {**image["Config"], "Labels": None}

    def schedule(
        self,
        project: Project,
        job: ComposeService,
        containers: Mapping[str, Sequence[str]],
        progress: Progress,
    ) -> None:
        """Create a job, or replace it if its definition changed.

        Replacing a job removes its runs and their containers. `containers` maps services to
        container names. Raises CallFailed if a job outside this project has the same name.
        """
        request = jobs.NewJob(self._format_job_name(job.name), _make_spec(project, job, containers))
        with report_step(progress, f"Job {request.name}", "Scheduling", "Scheduled"):
            try:
                self._call("Create", request, jobs.JobCreated)
            except CallFailed as error:
                if error.status.code != Code.ALREADY_EXISTS:
                    raise
                if job.name not in self.list_keys(required=True):  # not this project's job
                    raise
                self.remove(job.name, progress)
                self._call("Create", request, jobs.JobCreated)

    def remove(self, key: str, progress: Progress) -> None:
        """Remove a job with its runs and their containers."""
        with report_step(progress, f"Job {self._format_job_name(key)}", "Removing", "Removed"):
            self._call("Remove", jobs.JobRemoval(self._format_job_name(key), "remove"), Empty)

    def run(self, key: str) -> int:
        """Run a job now, print its output, and return its exit status.

        The run's error, if any, goes to stderr. Ctrl-C cancels the run and is raised again. Raises
        NotFound if the job is not scheduled yet.
        """
        name = self._format_job_name(key)
        try:
            run = self._call("Run", jobs.JobStart(name), jobs.RunReply).run
        except CallFailed as error:
            if error.status.code != Code.NOT_FOUND:
                raise
            raise NotFound(f'job "{key}" is not scheduled yet', hint="run `up` first") from error
        assert run is not None
        try:
            if container := self._wait_for_run(name, run.id, jobs.RUNNING).container_id:
                self._print_output(container)
            run = self._wait_for_run(name, run.id, "")
        except KeyboardInterrupt:
            self._call("Cancel", jobs.JobSelector(name), jobs.RunCancelled)
            raise
        if run.error:
            self._context.err(f"{run.error}\n")
        return jobs.choose_exit_status(run)

    def _wait_for_run(self, name: str, run_id: str, condition: str) -> jobs.JobRun:
        """Wait until the run meets `condition` ("" means its end), and return the run."""
        run = self._call("Wait", jobs.RunSelector(name, run_id, condition), jobs.RunReply).run
        assert run is not None
        return run

    def _print_output(self, container: str) -> None:
        """Follow and print the container's log until it exits; engine errors are ignored."""
        api = self._context.api
        cli = self._context.cli
        with suppress(SampanError):  # the container was removed, or its log driver stores no logs
            framed = not api.inspect_container(container)["Config"]["Tty"]
            chunks = api.stream_logs(container, make_logs_query(follow=True)).iter_chunks()
            for stream, line in read_streams(chunks, framed=framed):
                (cli.err if stream == STDERR else cli.out)(f"{line}\n")

    def _format_job_name(self, key: str) -> str:
        return f"{self._project}.{key}"


class JobChanges(ProjectJobs):
    """The jobs that one `up` schedules and removes.

    The constructor rejects invalid jobs, and warns about orphaned jobs unless `remove_orphans` is
    set.
    """

    def __init__(self, context: ComposeContext, project: Project, *, remove_orphans: bool) -> None:
        super().__init__(context, project.name)
        self._scheduled = [job for job in project.jobs.values() if job.schedule]
        for job in self._scheduled:
            check_scheduled_job(project, job)
            require_egress_support(context.cli.client, job.labels)
        services = project.get_all_services()
        keys = self.list_keys(required=bool(self._scheduled))
        orphans = [key for key in keys if key not in services or not services[key].schedule]
        self._removed = orphans if remove_orphans else []
        for key in () if remove_orphans else orphans:
            context.warn(f'job "{key}" is no longer in the file: use --remove-orphans to remove it')

    def make_target_entries(
        self, project: Project, containers: Mapping[str, Sequence[str]]
    ) -> list[Json]:
        """Return the `Jobs` entries of a deploy target. An entry without `Spec` removes the job."""
        target = [{"Name": self._format_job_name(key)} for key in self._removed]
        for job in self._scheduled:
            spec = protobuf.encode(_make_spec(project, job, containers))
            target.append({"Name": self._format_job_name(job.name), "Spec": encode_bytes(spec)})
        return target

    def apply(
        self, project: Project, containers: Mapping[str, Sequence[str]], progress: Progress
    ) -> None:
        """Remove the orphaned jobs, then create or replace the scheduled jobs."""
        for key in self._removed:
            self.remove(key, progress)
        for job in self._scheduled:
            self.schedule(project, job, containers, progress)


def check_scheduled_job(project: Project, job: ComposeService) -> None:
    """Validate a job's cron expression and the settings that the engine must apply.

    Raises UnsupportedServiceKey for several schedule entries, or for a secret or config without
    `file`.
    """
    if len(job.schedule) > 1:
        raise UnsupportedServiceKey(job.name, "triggers.schedule", "can have one entry only")
    parse_schedule(job.schedule[0].cron)  # the engine validates the time zone
    for kind, file, *_ in list_injected(project, job):
        raise UnsupportedServiceKey(
            job.name, f'{kind} "{file.name}"', "needs `file` in a scheduled job"
        )


def _make_spec(
    project: Project, job: ComposeService, containers: Mapping[str, Sequence[str]]
) -> jobs.JobSpec:
    """Build a job's spec from its first schedule entry and its container's create body.

    References to services are resolved with `containers`. The container has no replica number or
    config hash label, and RUN_HISTORY_LIMIT runs are kept.
    """
    resolved = resolve_references(job, containers)
    body = make_create_body(project, resolved, CreateInputs(links=containers))
    for key in (labels.NUMBER, labels.CONFIG_HASH):
        del body["Labels"][key]
    entry = job.schedule[0]
    schedule = jobs.JobSchedule(entry.cron, entry.timezone, entry.concurrency, entry.missed_fires)
    return jobs.JobSpec(
        container_spec=encode(body).encode(),
        trigger=jobs.JobTrigger(schedule=schedule),
        labels={labels.PROJECT: project.name, labels.JOB: job.name},
        run_history_limit=RUN_HISTORY_LIMIT,
    )
