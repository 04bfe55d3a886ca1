"""Stream large request and response bodies between the engine and files, stdin or stdout."""

from __future__ import annotations

import os
import sys
from _collections_abc import Iterator

from sampan.cli.command import Exit
from sampan.client.exchange import Response

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import BinaryIO

CHUNK_BYTES = 1 << 20


def open_input(path: str) -> BinaryIO:
    """Open the file, or return standard input for "-". Raises Exit with Go's wording."""
    if path == "-":
        return sys.stdin.buffer
    try:
        return open(path, "rb")
    except OSError as error:
        raise Exit(1, f"open {path}: {format_os_error(error)}") from error


def format_os_error(error: OSError) -> str:
    """Return the error's text in lower case, as Go prints it."""
    return (error.strerror or str(error)).lower()


def read_chunks(source: BinaryIO) -> Iterator[bytes]:
    """Yield the file's content in chunks of 1 MiB."""
    while data := source.read(CHUNK_BYTES):
        yield data


def save_body(response: Response, target: str) -> None:
    """Write the response body to the file `target`, or to stdout if `target` is "".

    A regular file is replaced by a rename after the download, with mode 0600. A special file, such
    as a device, is written in place. Raises Exit if the parent directory does not exist. A failed
    download leaves no temporary file.
    """
    if not target:
        for chunk in response.iter_chunks():
            sys.stdout.buffer.write(chunk)
        sys.stdout.buffer.flush()
        return
    import tempfile
    from pathlib import Path

    from sampan.lib.atomicfile import is_special_file

    directory = os.path.dirname(target) or "."
    if not os.path.isdir(directory):
        response.close()
        raise Exit(1, f'invalid output path: directory "{directory}" does not exist')
    if is_special_file(Path(target)):
        with open(target, "wb") as device:
            for chunk in response.iter_chunks():
                device.write(chunk)
        return
    with tempfile.NamedTemporaryFile(dir=directory, prefix=".sampan-", delete=False) as file:
        try:
            for chunk in response.iter_chunks():
                file.write(chunk)
            file.flush()  # a full disk must fail before the old file is replaced
            os.chmod(file.name, 0o600)
            os.rename(file.name, target)
        except BaseException:
            os.unlink(file.name)
            raise
