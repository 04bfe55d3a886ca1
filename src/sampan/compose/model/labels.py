"""The labels that Docker Compose writes and looks for, so that either tool can take over.

Containers carry project, service, number, hash of the configuration, image, dependencies and where
the project came from; networks and volumes project, key and hash. `REPLACE` marks a container that
was created to replace another, and `SLUG` marks a one-off container.
"""

from collections.abc import Mapping

from sampan.compose.model.model import ComposeService, Project
from sampan.lib.jsontext import encode

PREFIX = "com.docker.compose."
PROJECT = f"{PREFIX}project"
SERVICE = f"{PREFIX}service"
ONEOFF = f"{PREFIX}oneoff"
NUMBER = f"{PREFIX}container-number"
CONFIG_HASH = f"{PREFIX}config-hash"
DEPENDENCIES = f"{PREFIX}depends_on"
IMAGE = f"{PREFIX}image"
CONFIG_FILES = f"{PREFIX}project.config_files"
WORKING_DIR = f"{PREFIX}project.working_dir"
ENVIRONMENT_FILE = f"{PREFIX}project.environment_file"
SOURCE_FILES = f"{PREFIX}project.sampan_files"  # Sampan: a JSON array of paths, for backups
SENT_FILES = f"{PREFIX}sampan_sent"  # Sampan: uploaded files' digests by target, as JSON
FILES_DIGEST = f"{PREFIX}sampan_digest"  # Sampan: on the image that holds uploaded files
# Set by a restore: a JSON map from referenced containers' IDs to the IDs used in the config hash.
PREVIOUS_IDS = f"{PREFIX}sampan_former_ids"
VERSION = f"{PREFIX}version"
REPLACE = f"{PREFIX}replace"
SLUG = f"{PREFIX}slug"
HOOK = f"{PREFIX}hook"
JOB = f"{PREFIX}job"
JOB_RUN = "com.docker.job.run-id"  # set by the engine on each run of a scheduled job
ENGINE = f"{PREFIX}engine"
NETWORK = f"{PREFIX}network"
VOLUME = f"{PREFIX}volume"

# The Docker Compose version whose behavior is implemented; other tools and tests read it.
COMPOSE_VERSION = "2.40.3"


def format_dependencies(service: ComposeService) -> str:
    """Return the label's value, such as "db:service_healthy:true,cache:service_started:false"."""
    return ",".join(
        f"{name}:{dependency.condition}:{str(dependency.restart).lower()}"
        for name, dependency in service.depends_on.items()
    )


def parse_dependencies(text: str) -> dict[str, tuple[str, bool]]:
    """Return condition and restart by service, from the label's value."""
    dependencies = {}
    for entry in filter(None, text.split(",")):
        name, _, rest = entry.partition(":")
        condition, _, restart = rest.partition(":")
        dependencies[name] = (condition, restart == "true")
    return dependencies


def make_container_labels(
    project: Project,
    service: ComposeService,
    *,
    number: int,
    slug: str,
    config_hash: str,
    image: str,
) -> dict[str, str]:
    """Return the service's own labels plus Compose's, which take precedence.

    With a `slug`, the container is a one-off and has no number label. The image, env file and
    source file labels are omitted if empty.
    """
    labels = {
        **service.labels,
        PROJECT: project.name,
        SERVICE: service.name,
        VERSION: COMPOSE_VERSION,
        WORKING_DIR: str(project.working_dir),
        CONFIG_FILES: ",".join(map(str, project.files)),
        ONEOFF: "True" if slug else "False",
        CONFIG_HASH: config_hash,
        DEPENDENCIES: format_dependencies(service),
    }
    if project.env_files:
        labels[ENVIRONMENT_FILE] = ",".join(map(str, project.env_files))
    if files := project.source_files.get(service.name):
        labels[SOURCE_FILES] = encode(list(files))
    if image:
        labels[IMAGE] = image
    if slug:
        labels[SLUG] = slug
    else:
        labels[NUMBER] = str(number)
    return labels


def make_resource_labels(
    project: str, kind: str, key: str, config_hash: str, user_labels: Mapping[str, str]
) -> dict[str, str]:
    """Return the labels of a network (`kind` NETWORK) or of a volume (VOLUME)."""
    return {
        **user_labels,
        kind: key,
        PROJECT: project,
        VERSION: COMPOSE_VERSION,
        CONFIG_HASH: config_hash,
    }
