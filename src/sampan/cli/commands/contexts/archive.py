"""`context export` and `context import`: one context as a tar archive, to carry it elsewhere.

meta.json    as it is stored
tls/docker/  ca.pem, cert.pem, key.pem
"""

import io
import sys
import tarfile
from pathlib import Path

from sampan.cli.command import Command, Exit
from sampan.cli.config import DEFAULT_CONTEXT
from sampan.cli.context import Context
from sampan.cli.contexts import StoredContext, check_name, decode_metadata, read_context
from sampan.lib.jsontext import NotJson, encode
from sampan.lib.text.flags import Flags

META_FILE = "meta.json"
TLS_PREFIX = "tls/"
# Archive size limit; it holds only a small JSON file and three TLS files.
MAX_ARCHIVE_BYTES = 10 << 20


def _pack(stored: StoredContext) -> bytes:
    """Pack a context's metadata and TLS files into a tar archive."""
    files = {META_FILE: encode(stored.values).encode()}
    files |= {f"{TLS_PREFIX}{name}": content for name, content in stored.read_tls().items()}
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w", format=tarfile.USTAR_FORMAT) as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.mode = 0o644 if name == META_FILE else 0o600
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    return packed.getvalue()


def _unpack(packed: bytes) -> dict[str, bytes]:
    """Return an exported context's regular files by name, each cut to `MAX_ARCHIVE_BYTES`.

    Raises Exit for an invalid tar archive, or a file other than meta.json and `tls/ENDPOINT/FILE`.
    """
    files: dict[str, bytes] = {}
    try:
        with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
            for member in archive:
                file = archive.extractfile(member) if member.isreg() else None
                if file is not None:
                    files[member.name.removeprefix("./")] = file.read(MAX_ARCHIVE_BYTES)
    except tarfile.TarError as error:
        raise Exit(1, "invalid context: not a tar archive, or truncated") from error
    for name in files:
        if name != META_FILE and (
            not name.startswith(TLS_PREFIX) or not _is_safe_tls_path(name.removeprefix(TLS_PREFIX))
        ):
            raise Exit(1, f"invalid context: unexpected file {name}")
    return files


def _is_safe_tls_path(name: str) -> bool:
    """Return whether the name is ENDPOINT/FILE and cannot escape the context's directory."""
    parts = name.split("/")
    return len(parts) == 2 and not {"", ".", ".."} & set(parts)


def run_context_export(context: Context, _flags: Flags, arguments: list[str]) -> None:
    """Write a context and its TLS files to a new file with mode 0600, or to stdout for "-".

    The default file is `NAME.dockercontext`; a written file is reported on stderr. Raises Exit for
    the default context, an existing file, or output to a terminal.
    """
    name = arguments[0]
    if name == DEFAULT_CONTEXT:
        raise Exit(1, 'context "default" is defined by DOCKER_HOST: there is nothing to export')
    packed = _pack(read_context(context.directory, name))
    path = arguments[1] if arguments[1:] else f"{name}.dockercontext"
    if path == "-":
        if sys.stdout.isatty():
            raise Exit(1, "cowardly refusing to export to a terminal, specify a file path")
        sys.stdout.buffer.write(packed)
        return
    try:
        with Path(path).open("xb") as file:
            Path(path).chmod(0o600)
            file.write(packed)
    except OSError as error:
        raise Exit(1, f"open {path}: {str(error.strerror).lower()}") from error
    context.err(f'Written file "{path}"\n')


def run_context_import(context: Context, _flags: Flags, arguments: list[str]) -> None:
    """Create a context from an exported archive, read from a file or from stdin for "-".

    Prints its name, and a confirmation to stderr. Raises Exit if the context exists or the archive
    is unreadable or invalid.
    """
    name, path = arguments
    check_name(name)
    imported = StoredContext(context.directory, name)
    if (imported.meta_dir / META_FILE).exists():
        raise Exit(1, f'context "{name}" already exists')
    try:
        with open(0 if path == "-" else path, "rb", closefd=path != "-") as file:
            files = _unpack(file.read(MAX_ARCHIVE_BYTES))
    except OSError as error:
        raise Exit(1, f"open {path}: {str(error.strerror).lower()}") from error
    try:
        values = decode_metadata(files.pop(META_FILE))
    except KeyError as error:
        raise Exit(1, "invalid context: no metadata found") from error
    except NotJson as error:
        raise Exit(1, f"invalid context: {META_FILE}: {error}") from error
    imported.values = {**values, "Name": name}
    imported.write({key.removeprefix(TLS_PREFIX): content for key, content in files.items()})
    context.println(name)
    context.err(f'Successfully imported context "{name}"\n')


EXPORT = Command(run_context_export, "CONTEXT [FILE|-]")
IMPORT = Command(run_context_import, "CONTEXT FILE|-")
