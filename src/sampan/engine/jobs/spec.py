"""Check a job's spec, and compute the hash that identifies it. Pure."""

import hashlib
from typing import Any

import msgspec
from msgspec.structs import replace

from sampan.engine.containers.create.validate import check_request
from sampan.errors import InvalidArgument
from sampan.rpc.jobs import JobSchedule, JobSpec, JobTrigger
from sampan.wire import codec
from sampan.wire.buildkit.protobuf import encode
from sampan.wire.containers import CreateRequest, HostSettings

JOB_LABEL_PREFIX = "com.docker.job."
DEFAULT_RUN_HISTORY_LIMIT = 10_000


def normalize_spec(spec: JobSpec) -> JobSpec:
    """Return the spec with defaults and canonical JSON; a missing trigger means manual.

    Raises InvalidArgument for an invalid container, unknown fields, reserved labels, negative
    limits, or a trigger that is not exactly one of manual and schedule.
    """
    request = codec.decode(spec.container_spec or b"{}", CreateRequest)
    _check_container(request)
    _check_known_fields(msgspec.json.decode(spec.container_spec), CreateRequest)
    if any(name.startswith(JOB_LABEL_PREFIX) for name in (*spec.labels, *(request.Labels or ()))):
        raise InvalidArgument(f"labels that begin with {JOB_LABEL_PREFIX} are reserved")
    if spec.timeout_seconds < 0 or spec.run_history_limit < 0:
        raise InvalidArgument("a job's timeout and history limit can't be negative")
    trigger = spec.trigger or JobTrigger(manual=True)
    if trigger.manual == (trigger.schedule is not None):
        raise InvalidArgument("a job's trigger must be either manual or a schedule")
    return replace(
        spec,
        container_spec=codec.encode(request),
        trigger=replace(
            trigger, schedule=trigger.schedule and _normalize_schedule(trigger.schedule)
        ),
        labels=dict(sorted(spec.labels.items())),
        run_history_limit=spec.run_history_limit or DEFAULT_RUN_HISTORY_LIMIT,
    )


def hash_spec(spec: JobSpec) -> str:
    """Return a hash that is equal for specs that mean the same. Raises InvalidArgument."""
    return "sha256:" + hashlib.sha256(encode(normalize_spec(spec))).hexdigest()


def parse_choice(setting: str, value: str, *allowed: str) -> str:
    """Return the value, or the first allowed one for "". Raises InvalidArgument."""
    if value and value not in allowed:
        raise InvalidArgument(f'invalid {setting} "{value}": use {" or ".join(allowed)}')
    return value or allowed[0]


def _normalize_schedule(schedule: JobSchedule) -> JobSchedule:
    """Return the schedule with single spaces and the defaults UTC, `forbid` and `one`.

    Raises InvalidArgument for an unknown policy. The cron expression is not validated.
    """
    return JobSchedule(
        cron=" ".join(schedule.cron.split()),
        timezone=schedule.timezone or "UTC",
        concurrency=parse_choice("concurrency", schedule.concurrency, "forbid", "queue"),
        missed_fires=parse_choice("missed fires", schedule.missed_fires, "one", "skip"),
    )


def _check_container(request: CreateRequest) -> None:
    """Raise InvalidArgument if the request isn't valid for a job's container.

    It needs an image, and can't have AutoRemove or a restart policy without a retry limit.
    """
    if not request.Image:
        raise InvalidArgument("a job needs an image")
    check_request(request)
    if request.HostConfig.AutoRemove:
        raise InvalidArgument("a job's container can't have AutoRemove: use remove on success")
    policy = request.HostConfig.RestartPolicy
    if policy.Name not in {"", "no"} and not policy.MaximumRetryCount:
        raise InvalidArgument("a job must terminate: its restart policy must be no or on-failure:N")


def _check_known_fields(body: dict[str, Any], struct_type: type[msgspec.Struct]) -> None:
    """Raise InvalidArgument for unknown fields, also in `HostConfig`, ignoring case.

    Empty ones are allowed: Go clients send all their fields.
    """
    field_names = {name.lower() for name in struct_type.__struct_fields__}
    for name, value in body.items():
        if value and name.lower() not in field_names:
            raise InvalidArgument(f'unknown field "{name}" in the job\'s container')
        if name.lower() == "hostconfig" and isinstance(value, dict):
            _check_known_fields(value, HostSettings)
