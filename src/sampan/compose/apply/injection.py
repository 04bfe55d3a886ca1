"""Secrets and configs that aren't files here: copied into a container before it starts.

Their content comes from a variable or stands in the file itself. What is copied lies in the
container's writable layer, so a read-only root can only have those that are bound files.
"""

import time

from sampan.compose.api import EngineApi
from sampan.compose.apply.mounts import config_target, secret_target
from sampan.compose.model.attributes import FileReference
from sampan.compose.model.model import FileObject, Project, Service
from sampan.errors import InvalidArgument, Unsupported

DEFAULT_MODE = 0o444


class VariableMissing(InvalidArgument):
    def __init__(self, kind: str, file: FileObject) -> None:
        super().__init__(
            f'environment variable "{file.environment}" required by {kind} "{file.name}" is not set'
        )


class ReadOnlyRoot(Unsupported):
    def __init__(self, kind: str, file: FileObject, service: str) -> None:
        super().__init__(
            f'cannot create {kind} "{file.name}" in read-only service {service}: '
            "`file` is the sole supported option"
        )


def inject(api: EngineApi, project: Project, service: Service, container: str) -> None:
    """Copy the secrets and configs that aren't bound files into the container.

    Raises VariableMissing or ReadOnlyRoot.
    """
    files = [("secret", project.secrets, one, secret_target(one)) for one in service.secrets]
    files += [("config", project.configs, one, config_target(one)) for one in service.configs]
    for kind, known, reference, target in files:
        file = known[reference.source]
        if file.file or file.external:
            continue
        if file.environment and not file.content and file.environment not in project.environment:
            raise VariableMissing(kind, file)
        if service.read_only:
            raise ReadOnlyRoot(kind, file, service.name)
        archive = file_archive(target, file.content.encode("utf-8", "surrogateescape"), reference)
        api.put_archive(container, "/", archive, copy_owner=bool(reference.uid or reference.gid))


def file_archive(target: str, content: bytes, reference: FileReference) -> bytes:
    """A tar with the one file; directories on the way to it are made."""
    import io
    import tarfile  # half as slow to load as the rest of the program, and rarely needed

    info = tarfile.TarInfo(target.lstrip("/"))
    info.size = len(content)
    info.mtime = int(time.time())  # web servers tell by it whether browsers' copies are old
    info.mode = DEFAULT_MODE if reference.mode is None else int(reference.mode)
    info.uid, info.gid = _number(reference.uid), _number(reference.gid)
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as out:
        parts = target.strip("/").split("/")[:-1]
        for depth in range(1, len(parts) + 1):
            folder = tarfile.TarInfo("/".join(parts[:depth]))
            folder.type, folder.mode, folder.mtime = tarfile.DIRTYPE, 0o755, info.mtime
            out.addfile(folder)
        out.addfile(info, io.BytesIO(content))
    return buffer.getvalue()


def _number(text: str) -> int:
    if text and not text.isdecimal():
        raise InvalidArgument(f'invalid user or group id "{text}"')
    return int(text or 0)
