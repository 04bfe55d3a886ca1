"""The messages of Docker's service for jobs. Methods whose messages are alike share a class.

    Create, CreateAndRun      NewJob -> JobCreated, JobCreatedAndRun
    Run                       JobStart -> RunReply
    Inspect, Cancel           JobSelector -> JobCreated (only `job`), RunCancelled
    Pause, Resume             JobSelector -> Empty
    Remove                    JobRemoval -> Empty
    List, Prune               JobFilter -> JobList; JobPrune -> JobsPruned
    ListRuns                  RunQuery -> RunPage
    InspectRun, Wait          RunSelector -> RunReply

Times are Unix nanoseconds, 0 for none. The engine stores `JobInfo` and `JobRun` in this encoding.
"""

from sampan.wire.buildkit.protobuf import (
    Message,
    boolean,
    data,
    integer,
    message,
    messages,
    text,
    text_map,
    texts,
)

JOBS_SERVICE = "/org.mobyproject.extension.jobs.api.v0.Jobs/"
PENDING = "pending"
RUNNING = "running"
SUCCEEDED = "succeeded"
FAILED = "failed"
TIMED_OUT = "timed_out"
CANCELLED = "cancelled"
MANUAL = "manual"
SCHEDULE = "schedule"


class JobSchedule(Message):
    cron: str = text(1)
    timezone: str = text(2)
    concurrency: str = text(3)
    missed_fires: str = text(4)


class JobTrigger(Message):
    manual: bool = boolean(1)
    schedule: JobSchedule | None = message(2, JobSchedule)


class JobSpec(Message):
    """`container_spec` is the JSON body of POST /containers/create."""

    container_spec: bytes = data(1)
    trigger: JobTrigger | None = message(2, JobTrigger)
    labels: dict[str, str] = text_map(3)
    timeout_seconds: int = integer(4)
    remove_on_success: bool = boolean(5)
    remove_on_failure: bool = boolean(6)
    run_history_limit: int = integer(7)


class RunExitCode(Message):
    value: int = integer(1)


class RunCause(Message):
    kind: str = text(1)
    scheduled_at_nano: int = integer(2)
    fired_at_nano: int = integer(3)


class JobRun(Message):
    id: str = text(1)
    job_id: str = text(2)
    iteration: int = integer(3)
    container_id: str = text(4)
    container_gone: bool = boolean(5)
    state: str = text(6)
    created_at_nano: int = integer(7)
    started_at_nano: int = integer(8)
    finished_at_nano: int = integer(9)
    exit_code: RunExitCode | None = message(10, RunExitCode)
    error: str = text(11)
    trigger: RunCause | None = message(12, RunCause)


class JobInfo(Message):
    id: str = text(1)
    name: str = text(2)
    spec: JobSpec | None = message(3, JobSpec)
    spec_hash: str = text(4)
    state: str = text(5)
    paused: bool = boolean(6)
    next_fire_at_nano: int = integer(7)
    created_at_nano: int = integer(8)
    updated_at_nano: int = integer(9)
    latest_run: JobRun | None = message(10, JobRun)


class NewJob(Message):
    name: str = text(1)
    spec: JobSpec | None = message(2, JobSpec)


class JobCreated(Message):
    job: JobInfo | None = message(1, JobInfo)
    created: bool = boolean(2)


class JobCreatedAndRun(Message):
    job: JobInfo | None = message(1, JobInfo)
    run: JobRun | None = message(2, JobRun)
    created: bool = boolean(3)


class JobSelector(Message):
    job_ref: str = text(1)


class JobStart(Message):
    job_ref: str = text(1)
    reschedule: bool = boolean(2)


class JobRemoval(Message):
    job_ref: str = text(1)
    runs_removal: str = text(2)


class JobFilter(Message):
    names: list[str] = texts(1)
    labels: list[str] = texts(2)
    states: list[str] = texts(3)
    trigger_kinds: list[str] = texts(4)
    paused: str = text(5)
    latest_run_states: list[str] = texts(6)


class JobList(Message):
    jobs: list[JobInfo] = messages(1, JobInfo)


class JobPrune(Message):
    labels: list[str] = texts(1)


class JobsPruned(Message):
    removed_job_ids: list[str] = texts(1)


class RunSelector(Message):
    job_ref: str = text(1)
    run_ref: str = text(2)
    condition: str = text(3)


class RunReply(Message):
    run: JobRun | None = message(1, JobRun)


class RunCancelled(Message):
    run_id: str = text(1)


class RunQuery(Message):
    job_ref: str = text(1)
    limit: int = integer(2)
    before: str = text(3)


class RunPage(Message):
    runs: list[JobRun] = messages(1, JobRun)
    next_cursor: str = text(2)
    cursor_stale: bool = boolean(3)


def choose_exit_status(run: JobRun) -> int:
    """Return the CLI exit status: the run's own, 124 on timeout, or 130 if cancelled.

    A run without an exit code gives 1 if it failed, else 0.
    """
    code = run.exit_code.value if run.exit_code else int(run.state == FAILED)
    return {TIMED_OUT: 124, CANCELLED: 130}.get(run.state, code)
