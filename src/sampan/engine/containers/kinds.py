"""Container kinds, the features that apply to each kind, and service keys. Pure.

Each container has exactly one kind. Features consult the table of kinds, never a container's
labels. Add a row for a new kind, and a column for a new feature.
"""

from collections.abc import Mapping

from msgspec import Struct

from sampan.lib.text.lazy_regex import compile_lazily
from sampan.wire.extensions.labels import BACKUP_RESTORE_TEST, COMPOSE_PREFIX, TASK_LABEL

JOB_LABEL = "com.docker.job.id"
PROJECT_LABEL = f"{COMPOSE_PREFIX}project"
SERVICE_LABEL = f"{COMPOSE_PREFIX}service"
RESTORE_TEST_PREFIX = "sampan-restore-test"  # name prefix of everything that a restore test creates
COMPOSE_TEMP_NAME = compile_lazily(r"^[0-9a-f]{12}_")  # Compose's temporary name for a replacement

_ONE_OFF_LABEL = f"{COMPOSE_PREFIX}oneoff"
_SWARM_SERVICE_LABEL = "com.docker.swarm.service.name"


class ContainerKind(Struct, frozen=True):
    """One row of the table of kinds."""

    name: str
    is_backed_up: bool  # backups include its definition; the engine may stop and restart it
    is_data_backed_up: bool  # backups include its volumes and bind mounts
    is_trashed: bool  # a client's removal moves it to the trash
    is_updated: bool  # an update may replace it
    is_alerted: bool  # its failure is reported as a problem
    has_domain: bool  # it serves the domains in its label


# fmt: off
#                                                       backup mounts trash  update alert  domain
ORDINARY            = ContainerKind("ordinary",         True,  True,  True,  True,  True,  True)
AUTO_REMOVE         = ContainerKind("run --rm",         False, True,  False, False, False, True)
ONE_OFF             = ContainerKind("compose run",      True,  True,  True,  False, True,  False)
AUTO_REMOVE_ONE_OFF = ContainerKind("compose run --rm", False, True,  False, False, False, False)
TASK                = ContainerKind("swarm's task",     False, True,  False, False, True,  True)
JOB_RUN             = ContainerKind("job's run",        False, True,  True,  False, False, True)
RESTORE_TEST        = ContainerKind("restore test",     False, False, False, False, False, False)
HIDDEN_BY_UPDATE    = ContainerKind("hidden half",      False, True,  False, False, False, True)
# fmt: on


def choose_kind(
    labels: Mapping[str, str], *, auto_remove: bool = False, is_hidden: bool = False
) -> ContainerKind:
    """Return the kind of a container, given the labels that its creator set.

    The first match wins: hidden, restore test, swarm task, job run, one-off, auto-remove, ordinary.
    """
    if is_hidden:
        return HIDDEN_BY_UPDATE
    if BACKUP_RESTORE_TEST in labels:
        return RESTORE_TEST
    if TASK_LABEL in labels:
        return TASK
    if JOB_LABEL in labels:
        return JOB_RUN
    if labels.get(_ONE_OFF_LABEL) == "True":
        return AUTO_REMOVE_ONE_OFF if auto_remove else ONE_OFF
    return AUTO_REMOVE if auto_remove else ORDINARY


def make_service_key(labels: Mapping[str, str], name: str) -> str:
    """Return the key that a container shares with its replicas and its replacements.

    That is `PROJECT/SERVICE`, `job NAME`, the name of a swarm service, or else its own name.
    """
    kind = choose_kind(labels)
    if kind is JOB_RUN:
        job = name.removeprefix("job-").rsplit("-", 2)[0]  # the runs are job-NAME-NUMBER-ID
        return f"job {job}"
    if kind is ORDINARY and PROJECT_LABEL in labels and SERVICE_LABEL in labels:
        return make_compose_service_key(labels[PROJECT_LABEL], labels[SERVICE_LABEL])
    return labels.get(_SWARM_SERVICE_LABEL) or name


def make_compose_service_key(project: str, service: str) -> str:
    """Return the key of a Compose project's service: `PROJECT/SERVICE`."""
    return f"{project}/{service}"
