"""`sampan job`: containers that the engine runs on request or on a schedule."""

from collections.abc import Callable
from typing import Any

from msgspec.structs import asdict

from sampan.cli.batch import for_each
from sampan.cli.command import Command, Exit
from sampan.cli.commands.containers.creation import create_container, make_create_body
from sampan.cli.commands.containers.logs import LOGS as CONTAINER_LOGS
from sampan.cli.commands.inspect import print_objects
from sampan.cli.context import Context
from sampan.cli.human import format_age, format_date, format_next_run
from sampan.cli.output import LIST_FORMAT
from sampan.cli.runflags.table import CONTAINER_FLAGS
from sampan.cli.screen.fitted_tables import FittedListing
from sampan.client.api import encode_body
from sampan.client.exchange import quote
from sampan.client.jobs import call_jobs
from sampan.lib.go.goduration import parse_duration_ns
from sampan.lib.jsontext import decode
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.units import NANOS
from sampan.rpc import jobs
from sampan.rpc.jobs import JobRun, JobSelector, RunReply, RunSelector
from sampan.wire.buildkit.common import Empty
from sampan.wire.buildkit.protobuf import Message
from sampan.wire.extensions.label_values import normalize_duration

_LABEL_FLAG = Flag("--label list", "Only jobs with this label: key or key=value")
_RUN_FLAG = Flag("--run string", "The run's number or id (default: the latest)")
_SCHEDULE_FLAGS = ("timezone", "concurrency", "missed-fires")
_EXCLUDED_RUN_FLAGS = {"cidfile", "name", "platform", "rm", "use-api-socket"}


def _parse_timeout_ns(text: str) -> int:
    """Parse a duration such as `30s` or `2 hours`. Raises ValueError."""
    try:
        return parse_duration_ns(normalize_duration(text))
    except ValueError:
        raise ValueError("expected a duration such as 30s, 10m or 2 hours") from None


def run_create(context: Context, flags: Flags, args: list[str]) -> None:
    """Create a job and print its name. The image is pulled according to `--pull`.

    --timeout is rounded up to seconds, and labels are checked for warnings. Raises Exit for
    schedule options without --schedule.
    """
    body: dict[str, Any] = make_create_body(context, flags, args[1:])
    schedule = jobs.JobSchedule(flags.get_text("schedule"), *map(flags.get_text, _SCHEDULE_FLAGS))
    if not schedule.cron and schedule != jobs.JobSchedule():
        raise Exit(1, "--timezone, --concurrency and --missed-fires need --schedule")
    spec = jobs.JobSpec(
        container_spec=encode_body(body),
        trigger=jobs.JobTrigger(schedule=schedule) if flags.is_set("schedule") else None,
        labels=body.get("Labels") or {},
        timeout_seconds=-(-flags.get_int("timeout") // NANOS),
        remove_on_success=flags.get_bool("rm-on-success"),
        remove_on_failure=flags.get_bool("rm-on-failure"),
        run_history_limit=flags.get_int("history"),
    )

    context.warn_of_labels(spec.labels, "container")

    def create(_query: object) -> dict[str, str]:
        context.client.get(f"/images/{quote(args[1], '/:@')}/json")  # a 404 triggers a pull
        call_jobs(context.client, "Create", jobs.NewJob(args[0], spec), Empty)
        return {"Id": args[0]}

    context.println(create_container(context, flags, body, args[1], create))


def _format_age(timestamp_ns: int) -> str:
    """Format a time as an age such as "2 hours ago"; 0 gives ""."""
    return format_age(timestamp_ns / NANOS) if timestamp_ns else ""


def _format_date(timestamp_ns: int) -> str:
    """Format a time as a date; 0 gives ""."""
    return format_date(timestamp_ns / NANOS) if timestamp_ns else ""


def _format_exit(run: JobRun | None) -> str:
    """Return the run's exit code as text, or "" if there is no run or no code yet."""
    return str(run.exit_code.value) if run and run.exit_code else ""


def _format_next_run(job: jobs.JobInfo) -> str:
    """Format the time of the job's next scheduled run, or return "" if there is none."""
    return format_next_run(job.next_fire_at_nano / NANOS) if job.next_fire_at_nano else ""


def _format_trigger(job: jobs.JobInfo) -> str:
    """Return the job's cron expression and time zone, or the manual trigger's name."""
    schedule = job.spec and job.spec.trigger and job.spec.trigger.schedule
    return f"{schedule.cron} {schedule.timezone}".strip() if schedule else jobs.MANUAL


def run_ls(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """List the jobs that match --label; --quiet prints only their names."""
    columns: dict[str, Any] = {
        "Name": ("NAME", lambda job: job.name),
        "Trigger": ("TRIGGER", _format_trigger),
        "State": ("STATE", lambda job: job.state),
        "Paused": ("PAUSED", lambda job: str(job.paused).lower()),
        "LastRun": ("LAST RUN", lambda job: job.latest_run.state if job.latest_run else ""),
        "Exit": ("EXIT", lambda job: _format_exit(job.latest_run)),
        "NextFire": ("NEXT FIRE", _format_next_run),
    }
    job_filter = jobs.JobFilter(labels=flags.get_list("label"))
    job_infos = call_jobs(context.client, "List", job_filter, jobs.JobList).jobs
    listing = FittedListing("*formatter.jobContext", columns, tuple(columns))
    context.out(
        listing.render(
            job_infos, "{{.Name}}" if flags.get_bool("quiet") else flags.get_text("format")
        )
    )


def run_runs(context: Context, flags: Flags, names: list[str]) -> None:
    """List one page of a job's runs.

    Notes on stderr if the --before run is no longer retained, and how to get older runs.
    """
    columns: dict[str, Any] = {
        "Iteration": ("ITERATION", lambda run: run.iteration),
        "State": ("STATE", lambda run: run.state),
        "Exit": ("EXIT", _format_exit),
        "Trigger": ("TRIGGER", lambda run: run.trigger.kind),
        "StartedAt": ("STARTED", lambda run: _format_date(run.started_at_nano)),
        "FinishedAt": ("FINISHED", lambda run: _format_date(run.finished_at_nano)),
        "Container": ("CONTAINER", lambda run: "" if run.container_gone else run.container_id[:12]),
        "Error": ("ERROR", lambda run: run.error),
    }
    ages: dict[str, Any] = {
        "Started": ("STARTED", lambda run: _format_age(run.started_at_nano)),
        "Finished": ("FINISHED", lambda run: _format_age(run.finished_at_nano)),
    }
    query = jobs.RunQuery(names[0], flags.get_int("limit"), flags.get_text("before"))
    page = call_jobs(context.client, "ListRuns", query, jobs.RunPage)
    listing = FittedListing("*formatter.runContext", columns | ages, tuple(columns))
    context.out(listing.render(page.runs, flags.get_text("format")))
    if page.cursor_stale:
        context.err("That run is no longer retained; showing the newest runs.\n")
    if page.next_cursor:
        context.err(f"Older runs: --before {page.next_cursor}\n")


def _make_document(value: Any) -> Any:
    """Convert a message to JSON data whose names are spelled as in Go: `JobID`.

    Bytes are decoded as JSON.
    """
    if not isinstance(value, Message):
        return decode(value) if isinstance(value, bytes) else value
    return {
        name.title().replace("_", "").replace("Id", "ID"): _make_document(member)
        for name, member in asdict(value).items()
    }


def _get_run(context: Context, method: str, selector: RunSelector) -> JobRun:
    """Call a jobs method and return the run in its reply, or an empty JobRun."""
    return call_jobs(context.client, method, selector, RunReply).run or JobRun()


def run_inspect(context: Context, flags: Flags, names: list[str]) -> int:
    """Print a job, or with --run one of its runs, as JSON; return 1 if it is not found."""

    def get(name: str) -> object:
        if flags.is_set("run"):
            return _get_run(context, "InspectRun", RunSelector(name, flags.get_text("run")))
        return call_jobs(context.client, "Inspect", JobSelector(name), jobs.JobCreated).job

    return print_objects(
        context, flags.get_text("format"), lambda name: _make_document(get(name)), names
    )


def run_run(context: Context, flags: Flags, names: list[str]) -> None:
    """Start a run of the job and print the run's ID."""
    start = jobs.JobStart(names[0], flags.get_bool("reschedule"))
    context.println((call_jobs(context.client, "Run", start, RunReply).run or JobRun()).id)


def run_wait(context: Context, flags: Flags, names: list[str]) -> int:
    """Wait for a run, by default the latest, and return its exit status.

    --condition selects the state to wait for. The run's error, if any, goes to stderr.
    """
    selector = RunSelector(names[0], flags.get_text("run") or "latest", flags.get_text("condition"))
    run = _get_run(context, "Wait", selector)
    if run.error:
        context.err(run.error + "\n")
    return jobs.choose_exit_status(run)


def run_logs(context: Context, flags: Flags, names: list[str]) -> int:
    """Print the logs of the selected run, or of the newest run whose container still exists.

    Waits for the run to start. Raises Exit if no container remains.
    """
    requested_run = flags.get_text("run")
    run = _get_run(context, "InspectRun", RunSelector(names[0], requested_run or "latest"))
    runs = [_get_run(context, "Wait", RunSelector(names[0], run.id, jobs.RUNNING))]
    if not requested_run:
        runs += call_jobs(context.client, "ListRuns", jobs.RunQuery(names[0]), jobs.RunPage).runs
    for run in runs:
        if run.container_id and not run.container_gone:
            return CONTAINER_LOGS.run(context, flags, [run.container_id])
    raise Exit(1, runs[0].error or f"job {names[0]} has no logs: its containers were removed")


def run_prune(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """Remove idle jobs without a schedule, prompting unless --force, and print their IDs."""
    warning = "WARNING! This will remove all idle jobs that have no schedule."
    if flags.get_bool("force") or context.confirm(warning):
        request = jobs.JobPrune(flags.get_list("label"))
        for job in call_jobs(context.client, "Prune", request, jobs.JobsPruned).removed_job_ids:
            context.println(job)


def _make_batch_command(method: str, *flags: Flag) -> Command:
    """Return a subcommand that calls the API method for all named jobs concurrently.

    It prints each name or error, and returns 1 if any call fails.
    """

    def run(context: Context, parsed_flags: Flags, names: list[str]) -> int:
        def call(name: str) -> object:
            # Without `runs`, a JobSelector.
            request = jobs.JobRemoval(name, parsed_flags.get_text("runs"))
            return call_jobs(context.client, method, request, Empty)

        return for_each(context, names, call, parallel=True)

    return Command(run, "[OPTIONS] JOB [JOB...]", flags=flags)


def _make_single_job_command(
    run: Callable[[Context, Flags, list[str]], int | None], *flags: Flag
) -> Command:
    """Return a subcommand that takes a single JOB argument."""
    return Command(run, "[OPTIONS] JOB", flags=flags)


CREATE = Command(
    run_create,
    "[OPTIONS] NAME IMAGE [COMMAND] [ARG...]",
    flags=(
        Flag("--schedule string", 'Cron schedule (five fields): "30 3 * * *"'),
        Flag("--timezone string", "Time zone of the schedule (default UTC)"),
        Flag(
            "--concurrency string",
            "If a run is due while another is active: forbid (default) or queue",
        ),
        Flag(
            "--missed-fires string", "Runs missed while the engine was down: one (default) or skip"
        ),
        Flag("--timeout duration", "Stop a run after this time", check=_parse_timeout_ns),
        Flag("--history uint32", "Number of runs to keep", default=20),
        Flag("--rm-on-success", "Remove the container of a run that succeeded"),
        Flag("--rm-on-failure", "Remove the container of a run that failed"),
        Flag("--help", "Print usage"),
        *(flag for flag in CONTAINER_FLAGS if flag.name not in _EXCLUDED_RUN_FLAGS),
    ),
    min_args=2,
    max_args=None,
    interspersed=False,
)
LS = Command(
    run_ls, "[OPTIONS]", flags=(LIST_FORMAT, _LABEL_FLAG, Flag("-q, --quiet", "Only display names"))
)
PRUNE = Command(run_prune, "[OPTIONS]", flags=(Flag("-f, --force", "Do not prompt"), _LABEL_FLAG))
RUNS = _make_single_job_command(
    run_runs,
    Flag("--before string", "Only runs before the one with this id"),
    LIST_FORMAT,
    Flag("--limit int", "Number of runs to show (default 20)"),
)
INSPECT = _make_single_job_command(
    run_inspect, Flag("-f, --format string", "Format output: json, or a Go template"), _RUN_FLAG
)
RUN = _make_single_job_command(run_run, Flag("--reschedule", "Replace the next scheduled run"))
WAIT = _make_single_job_command(
    run_wait, Flag("--condition string", "terminal (default) or running"), _RUN_FLAG
)
LOGS = _make_single_job_command(run_logs, *CONTAINER_LOGS.flags, _RUN_FLAG)
RM = _make_batch_command(
    "Remove", Flag("--runs string", "keep (default), remove or remove-finished")
)
CANCEL, PAUSE, UNPAUSE = map(_make_batch_command, ("Cancel", "Pause", "Resume"))
