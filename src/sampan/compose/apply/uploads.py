"""Uploads the files that plan/uploads.py has selected, and returns the project that uses them.

Each mounted path becomes an image `PROJECT-files:TAG` with the single entry `content`, so history,
prune and backup treat the files like any image. A label holds the digest of the files, and the
image is uploaded only when the digest differs. Modification times are excluded from the digest but
are uploaded, because web servers use them for cache validation. Secrets are never stored in images.
"""

import hashlib
import os
import re
import stat
import tarfile
import tempfile
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from sampan.compose.api import EngineApi
from sampan.compose.apply.mounts import UPLOAD_SUBPATH
from sampan.compose.apply.parallel import gather
from sampan.compose.apply.progress import Progress, report_step
from sampan.compose.model.labels import FILES_DIGEST, PROJECT
from sampan.compose.model.model import Project, UploadedPath
from sampan.errors import InvalidArgument
from sampan.lib.records import replace

_CHUNK_BYTES = 1 << 18
_MODE_MASK = 0o755  # checkouts differ in the other bits


def read_files(project: Project, mounted: Collection[str], copied: Collection[str]) -> Project:
    """Return the project with the digests of the `mounted` paths, and `copied` secrets inline.

    Those secrets lose their `file`, and are listed in `sent_secrets`. Raises InvalidArgument if a
    file cannot be read.
    """
    secrets = dict(project.secrets)
    keys = set()
    for key, secret in project.secrets.items():
        if secret.file in copied:
            with _wrap_os_error(secret.file):
                content = Path(secret.file).read_bytes().decode("utf-8", "surrogateescape")
            secrets[key] = replace(secret, file="", content=content)
            keys.add(key)
    uploads = {path: UploadedPath(digest=_hash_tree(path)) for path in mounted}
    return replace(project, secrets=secrets, sent_secrets=frozenset(keys), sent_paths=uploads)


def upload_files(api: EngineApi, project: Project, progress: Progress) -> Project:
    """Upload missing or outdated file images; return the project with their IDs."""
    paths = list(project.sent_paths)
    uploads = gather([partial(_upload_path, api, project, path, progress) for path in paths])
    return replace(project, sent_paths=dict(zip(paths, uploads, strict=True)))


def _upload_path(api: EngineApi, project: Project, path: str, progress: Progress) -> UploadedPath:
    """Upload a path as an image, unless the engine's image already has the same digest.

    Returns the digest and the image ID. Raises InvalidArgument if a file is unreadable.
    """
    digest = project.sent_paths[path].digest
    relative = os.path.relpath(path, project.working_dir)
    name = _make_image_name(project, relative)
    existing = api.find_image(name)
    if existing and (existing["Config"].get("Labels") or {}).get(FILES_DIGEST) == digest:
        return UploadedPath(digest=digest, image=existing["Id"])
    with (
        report_step(progress, f"Files {relative}", "Sending", "Sent"),
        tempfile.TemporaryFile() as archive,
    ):
        with (
            _wrap_os_error(path),
            tarfile.open(fileobj=archive, mode="w:gz", compresslevel=1) as tar,
        ):
            for entry, file_path, _ in _walk(Path(path).resolve(), UPLOAD_SUBPATH):
                tar.add(file_path, entry, recursive=False, filter=_normalize_tar_info)
        archive.seek(0)
        chunks = iter(partial(archive.read, _CHUNK_BYTES), b"")
        image = api.import_image(name, chunks, {PROJECT: project.name, FILES_DIGEST: digest})
    return UploadedPath(digest=digest, image=image)


def _make_image_name(project: Project, relative: str) -> str:
    """Return `PROJECT-files:TAG`; the tag is the sanitized end of the path plus a short hash."""
    repository = re.sub(r"[^a-z0-9]+", "-", f"{project.name}-files")
    tag_prefix = re.sub(r"[^A-Za-z0-9.]+", "-", relative)[-60:].strip(".-") or "project"
    return f"{repository}:{tag_prefix}-{hashlib.sha256(os.fsencode(relative)).hexdigest()[:6]}"


def _walk(file_path: Path, entry: str) -> Iterator[tuple[str, Path, int]]:
    """Yield archive name, path and mode of each directory, file and symlink, in sorted order."""
    mode = file_path.lstat().st_mode
    if stat.S_ISDIR(mode) or stat.S_ISREG(mode) or stat.S_ISLNK(mode):
        yield entry, file_path, mode
    if stat.S_ISDIR(mode):
        for child in sorted(file_path.iterdir()):
            yield from _walk(child, f"{entry}/{child.name}")


def _hash_tree(path: str) -> str:
    """Return a digest of the names, types, permissions and contents at a path.

    Ignores times, owners and mode bits outside 0755. Raises InvalidArgument if a file is
    unreadable.
    """
    hasher = hashlib.sha256()
    with _wrap_os_error(path):
        for entry, file_path, mode in _walk(Path(path).resolve(), UPLOAD_SUBPATH):
            content = ""
            if stat.S_ISLNK(mode):
                content = str(file_path.readlink())
            elif stat.S_ISREG(mode):
                with file_path.open("rb") as file:
                    content = hashlib.file_digest(file, "sha256").hexdigest()
            hasher.update(
                os.fsencode(f"{entry}\0{stat.S_IFMT(mode) | mode & _MODE_MASK}\0{content}\0")
            )
    return hasher.hexdigest()


def _normalize_tar_info(info: tarfile.TarInfo) -> tarfile.TarInfo:
    """Mask an entry's mode and make root its owner; local user IDs are meaningless remotely."""
    info.uid = info.gid = 0
    info.uname = info.gname = ""
    info.mode &= _MODE_MASK
    return info


@contextmanager
def _wrap_os_error(path: str) -> Iterator[None]:
    """Convert an OSError in the block to an InvalidArgument that names the file."""
    try:
        yield
    except OSError as error:
        raise InvalidArgument(f"can't send {error.filename or path}: {error.strerror}") from error
