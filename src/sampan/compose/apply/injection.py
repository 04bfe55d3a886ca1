"""Copy secrets and configs that are not bind-mounted into a container before it starts.

Their content comes from an environment variable or is inline in the Compose file. Copies are stored
in the writable layer, so a read-only container supports only bind-mounted files.
"""

import time
from collections.abc import Iterator

from sampan.compose.api import EngineApi
from sampan.compose.apply.mounts import get_config_target, get_secret_target
from sampan.compose.model.attributes import FileReference
from sampan.compose.model.model import ComposeService, FileObject, Project
from sampan.errors import InvalidArgument, Unsupported

DEFAULT_MODE = 0o444


def list_injected(
    project: Project, service: ComposeService
) -> list[tuple[str, FileObject, FileReference, str]]:
    """Return kind, file, reference and path of each secret and config that must be copied."""
    files = [
        ("secret", project.secrets, secret, get_secret_target(secret)) for secret in service.secrets
    ]
    files += [
        ("config", project.configs, config, get_config_target(config)) for config in service.configs
    ]
    injected = [
        (kind, declared[reference.source], reference, target)
        for kind, declared, reference, target in files
    ]
    return [entry for entry in injected if not (entry[1].file or entry[1].external)]


def is_variable_unset(project: Project, file: FileObject) -> bool:
    """Return whether the content comes from an unset environment variable."""
    return (
        bool(file.environment) and not file.content and file.environment not in project.environment
    )


def encode_content(file: FileObject) -> bytes:
    return file.content.encode("utf-8", "surrogateescape")


def inject_files(api: EngineApi, project: Project, service: ComposeService, container: str) -> None:
    """Copy the secrets and configs that aren't bind-mounted into the container."""
    for archive, as_user in pack_injected(project, service):
        api.put_archive(container, "/", archive, copy_owner=as_user)


def pack_injected(project: Project, service: ComposeService) -> Iterator[tuple[bytes, bool]]:
    """Yield the archive of each copied file, and whether the container's user should own it.

    Raises InvalidArgument for an unset variable, and Unsupported for a read-only service.
    """
    for kind, file, reference, target in list_injected(project, service):
        if is_variable_unset(project, file):
            variable = f'environment variable "{file.environment}"'
            raise InvalidArgument(f'{variable} required by {kind} "{file.name}" is not set')
        if service.read_only:
            raise Unsupported(
                f'cannot create {kind} "{file.name}" in read-only service {service.name}: '
                "`file` is the sole supported option"
            )
        archive = pack_file(target, encode_content(file), reference)
        yield archive, bool(reference.uid or reference.gid)


def pack_file(target: str, content: bytes, reference: FileReference) -> bytes:
    """Return a tar archive with one file; parent directory entries would reset their modes.

    The file has the current time, and by default mode 0444 and owner root. Raises InvalidArgument
    for a uid or gid that is not numeric.
    """
    import io
    import tarfile  # half as slow to load as the rest of the program, and rarely needed

    info = tarfile.TarInfo(target.lstrip("/"))
    info.size = len(content)
    info.mtime = int(time.time())  # web servers use it for cache validation
    info.mode = DEFAULT_MODE if reference.mode is None else int(reference.mode)
    info.uid = _parse_id(reference.uid)
    info.gid = _parse_id(reference.gid)
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as out:
        out.addfile(info, io.BytesIO(content))
    return buffer.getvalue()


def _parse_id(text: str) -> int:
    """Parse a numeric user or group id; "" gives 0. Raises InvalidArgument."""
    if text and not text.isdecimal():
        raise InvalidArgument(f'invalid user or group id "{text}"')
    return int(text or 0)
