"""Decides which of the client's files are uploaded to a remote engine. Changes nothing.

Only a path that exists on the client and is absent on the engine's host is considered. Any other
path still refers to the engine's host.

    a secret's file                        copied into the container
    a config's file                        uploaded as an image, which is mounted
    a read-only mount in the project       likewise, except a directory that a service writes to
    a writable file in the project         refused: it would become an empty directory
    other files, non-empty directories     a warning

A directory that holds only a placeholder such as .gitkeep counts as empty, unless the mount would
fail without a copy.
"""

import os
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

from sampan.compose.api import EngineApi
from sampan.compose.apply.mounts import BIND, get_config_target, get_secret_target
from sampan.compose.model.labels import SENT_FILES
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.plan.observe import ObservedContainer, ObservedProject
from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.jsontext import decode
from sampan.lib.records import LightRecord, replace

SECRET = "secret"  # noqa: S105 - a kind of file
CONFIG = "config"
READ_ONLY = "read-only"
WRITABLE = "writable"
_PLACEHOLDERS = frozenset({".gitkeep", ".keep", ".gitignore", ".hgkeep", ".empty", ".placeholder"})
_MISSING_ON_HOST = "the engine's host does not have"


class PathUse(LightRecord, frozen=True):
    """One use of a host path by a service."""

    kind: str
    source: str
    target: str
    creates_source: bool = False  # the engine creates a missing directory


class UploadPlan(LightRecord, frozen=True, kw_only=True):
    """The paths to upload as images, the secret paths to copy, and the warnings."""

    mounted: frozenset[str] = frozenset()
    copied: frozenset[str] = frozenset()
    warnings: tuple[str, ...] = ()


def list_path_uses(project: Project, service: ComposeService) -> Iterator[PathUse]:
    """Yield the service's bind mounts, then its secrets and configs that come from files."""
    for volume in service.volumes:
        if volume.type == BIND:
            kind = READ_ONLY if volume.read_only else WRITABLE
            creates_source = bool(volume.bind and volume.bind.create_host_path)
            yield PathUse(kind, volume.source, volume.target, creates_source)
    for reference in service.secrets:
        if file := project.secrets[reference.source].file:
            yield PathUse(SECRET, file, get_secret_target(reference))
    for reference in service.configs:
        if file := project.configs[reference.source].file:
            yield PathUse(CONFIG, file, get_config_target(reference))


def list_host_paths(project: Project) -> list[str]:
    """Return the paths that the project's services mount, or take secrets and configs from."""
    paths: set[str] = set()
    for service in project.services.values():
        paths.update(use.source for use in list_path_uses(project, service))
    return sorted(paths)


def observe_files(
    api: EngineApi, project: Project, observed: ObservedProject
) -> tuple[Project, ObservedProject]:
    """Query the engine about the project's host paths, and return the updated project and state.

    The returned project includes the local files to upload, which are read here. If the engine
    cannot describe files, at most a warning is added. Raises the errors of `plan_uploads`.
    """
    paths = list_host_paths(project)
    container_ids = [
        container.id
        for container in observed.containers
        if (service := project.services.get(container.service))
        and (service.secrets or service.configs)
    ]
    response = api.describe_files(paths, container_ids) if paths or container_ids else None
    if response is None:
        return project, replace(observed, warnings=_list_old_engine_warnings(api, project, paths))
    uploads = plan_uploads(project, response["Absent"], response["Missing"], observed.containers)
    if uploads.mounted or uploads.copied:
        from sampan.compose.apply.uploads import read_files  # slow to load

        project = read_files(project, uploads.mounted, uploads.copied)
    observed = replace(
        observed,
        injected_digests=response["Copies"],
        stale_mounts=response["Stale"],
        has_file_info=True,
        warnings=uploads.warnings,
    )
    return project, observed


def _list_old_engine_warnings(
    api: EngineApi, project: Project, paths: Iterable[str]
) -> tuple[str, ...]:
    """Return a warning if a remote engine can't say whether it has the project's files.

    Only local paths in the project directory that have content count. An engine on a Unix socket
    gets no warning.
    """
    project_paths = [path for path in paths if Path(path).is_relative_to(project.working_dir)]
    if api.client.endpoint.path or not any(map(has_content, project_paths)):
        return ()
    return (
        (
            "this engine does not accept file uploads: "
            f"its host needs its own copy of {project.working_dir}"
        ),
    )


def plan_uploads(
    project: Project,
    absent: Collection[str],
    missing: Collection[str],
    containers: Collection[ObservedContainer],
) -> UploadPlan:
    """Decide which of the paths that are `absent` on the engine's host to upload.

    Absent paths that aren't `missing` are empty directories. Raises InvalidArgument for a writable
    file, or if a previously uploaded file no longer exists. Raises Unsupported for a secret that
    cannot be copied.
    """
    _check_lost_files(project, absent, containers)
    mounted = set()
    copied = set()
    warnings = []
    for service in project.services.values():
        for use in list_path_uses(project, service):
            if use.source not in absent or not has_content(use.source):
                continue
            exists_remotely = use.source not in missing
            if (exists_remotely or use.creates_source) and _has_only_placeholders(use.source):
                continue
            if use.kind == SECRET:
                _check_secret(service, use)
                copied.add(use.source)
            elif blocker := _find_blocker(project, service, use):
                warnings.append(
                    f"{use.source} is not uploaded, "
                    f"and will be an empty directory on the engine's host: {blocker}"
                )
            else:
                mounted.add(use.source)
                is_directory = exists_remotely and Path(use.source).is_dir()
                if is_directory and not _was_uploaded(service, use, containers):
                    warnings.append(_format_hidden_directory_warning(use))
    return UploadPlan(
        mounted=frozenset(mounted),
        copied=frozenset(copied),
        warnings=tuple(dict.fromkeys(warnings)),
    )


def has_content(path: str) -> bool:
    """Return whether a local path is a regular file or a non-empty directory.

    An unreadable directory counts as non-empty.
    """
    try:
        with os.scandir(path) as entries:
            return next(entries, None) is not None
    except FileNotFoundError:
        return False
    except NotADirectoryError:
        return Path(path).is_file()
    except PermissionError:  # the upload reports the error
        return True


def _has_only_placeholders(path: str) -> bool:
    """Return whether the path is a directory with no entries except files such as .gitkeep.

    Returns False if it is unreadable. Raises FileNotFoundError if it is missing.
    """
    try:
        with os.scandir(path) as entries:
            return all(entry.name in _PLACEHOLDERS for entry in entries)
    except (NotADirectoryError, PermissionError):
        return False


def _was_uploaded(
    service: ComposeService, use: PathUse, containers: Iterable[ObservedContainer]
) -> bool:
    """Return whether a container of the service already mounts an upload at this target."""
    return any(
        use.target in decode(container.labels.get(SENT_FILES, "{}"))
        for container in containers
        if container.service == service.name
    )


def _format_hidden_directory_warning(use: PathUse) -> str:
    return (
        f"{use.source} is an empty directory on the engine's host, so a copy from this machine "
        "is mounted instead. To mount the engine's directory, put a file into it and run `up` again"
    )


def _find_blocker(project: Project, service: ComposeService, use: PathUse) -> str:
    """Return why a mount is not uploaded, or "". Raises InvalidArgument for a writable file.

    A config is always uploaded. Paths outside the project directory, writable directories and
    directories that any service can write to are not.
    """
    path = Path(use.source)
    if use.kind == CONFIG:
        return ""
    if not path.is_relative_to(project.working_dir):
        return "it is outside the project directory"
    if use.kind == WRITABLE and not path.is_dir():
        raise InvalidArgument(
            f'service "{service.name}": {_MISSING_ON_HOST} {path}, '
            "and a writable file is never uploaded",
            hint="add :ro to the mount to upload it, or put the file on that host",
        )
    if use.kind == WRITABLE:
        return "a writable directory is treated as data; add :ro to upload it"
    if path.is_dir() and (writer := find_writer(project, path)):
        return f"it is treated as data because service {writer} may write to it"
    return ""


def find_writer(project: Project, directory: Path) -> str:
    """Return a service that can write to the directory through a bind mount, or "".

    Mounts of the directory, of paths below it, and of its parents within the project count.
    """
    for service in project.get_all_services().values():
        for volume in service.volumes:
            source = Path(volume.source)
            if volume.type != BIND or volume.read_only:
                continue
            is_parent = directory.is_relative_to(source) and source.is_relative_to(
                project.working_dir
            )
            if is_parent or source.is_relative_to(directory):
                return service.name
    return ""


def _check_secret(service: ComposeService, use: PathUse) -> None:
    """Raise Unsupported if a secret cannot be copied into the service's containers.

    That applies to a directory, a read-only container, a scheduled job, and a target on a tmpfs.
    """
    tmpfs_targets = [text.partition(":")[0] for text in service.tmpfs]
    tmpfs_targets += [volume.target for volume in service.volumes if volume.type == "tmpfs"]
    blockers = {
        "a directory can't be copied": Path(use.source).is_dir(),
        "it can't be copied into a read-only container": service.read_only,
        "it can't be copied into a scheduled job": bool(service.schedule),
        "a tmpfs would hide the copy": any(map(Path(use.target).is_relative_to, tmpfs_targets)),
    }
    for blocker, applies in blockers.items():
        if applies:
            raise Unsupported(
                f'service "{service.name}": {_MISSING_ON_HOST} the secret {use.source}, '
                f"and {blocker}",
                hint="put the secret on that host, and use its path there",
            )


def _check_lost_files(
    project: Project, absent: Collection[str], containers: Iterable[ObservedContainer]
) -> None:
    """Raise InvalidArgument if an empty directory would replace a previously uploaded file."""
    for container in containers:
        service = project.services.get(container.service)
        if service is None or container.oneoff:
            continue
        uploaded = decode(container.labels.get(SENT_FILES, "{}"))
        for use in list_path_uses(project, service):
            if use.target in uploaded and use.source in absent and not Path(use.source).exists():
                raise InvalidArgument(
                    f'service "{service.name}": {use.source} is neither on this machine nor on '
                    f"the engine's host, but {container.name} has a copy at {use.target}",
                    hint="restore it, or remove it from the Compose file",
                )
