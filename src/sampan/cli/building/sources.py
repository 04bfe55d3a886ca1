"""The sources of a build's files: a directory, a URL, or standard input.

.            the directories `context` and `dockerfile` of the session
URL          the engine fetches it
-            a tar archive is streamed; anything else is a Dockerfile without a context
-f -         the Dockerfile from standard input, in a temporary directory; also with a URL
"""

import os
import sys
import tempfile
from contextlib import ExitStack

from sampan.cli.archive import format_os_error, read_chunks
from sampan.cli.command import Exit
from sampan.cli.type_hints import Callable, Iterable, Iterator

DEFAULT_DOCKERFILE = "Dockerfile"
REMOTE_PREFIXES = ("http://", "https://", "git://", "git@", "github.com/")
COMPRESSION_MAGICS = (b"\x1f\x8b", b"BZh", b"\xfd7zXZ", b"\x28\xb5\x2f\xfd")
TAR_MAGIC_SLICE = slice(257, 262)
PEEK_BYTES = 512
UPLOAD_URL = "http://buildkit-session/"


class LocalSources:
    """The directories and uploads that the session offers, and the attributes that name them."""

    def __init__(self) -> None:
        self.attributes: dict[str, str] = {}
        self.directories: dict[str, str] = {}
        self.caches: dict[str, str] = {}
        self.uploads: dict[str, Callable[[], Iterable[bytes]]] = {}


def prepare_sources(source: str, dockerfile: str, stack: ExitStack) -> LocalSources:
    """Locate the context and the Dockerfile, which may mean reading stdin.

    A source that ends in `.git` counts as a URL. `stack` removes temporary directories. Raises Exit
    if a source is missing or ambiguous.
    """
    sources = LocalSources()
    if source == "-":
        _add_stdin(dockerfile, sources, stack)
    elif source.startswith(REMOTE_PREFIXES) or source.endswith(".git"):
        sources.attributes = {"context": source, "filename": dockerfile or DEFAULT_DOCKERFILE}
        if dockerfile == "-":
            _add_temp_dockerfile(sys.stdin.buffer.read(), sources, stack)
            sources.attributes["dockerfilekey"] = "dockerfile"  # overrides the URL's Dockerfile
    else:
        _add_directory(source, dockerfile, sources, stack)
    return sources


def _add_directory(source: str, dockerfile: str, sources: LocalSources, stack: ExitStack) -> None:
    """Add a local context directory and its Dockerfile to `sources`.

    Raises Exit if either is missing. The default is `Dockerfile` in the context, else `dockerfile`;
    "-" reads it from stdin.
    """
    if not os.path.isdir(source):
        kind = "not a directory" if os.path.exists(source) else "not found"
        raise Exit(1, f'ERROR: unable to prepare context: path "{source}" {kind}')
    sources.directories["context"] = source
    if dockerfile == "-":
        _add_temp_dockerfile(sys.stdin.buffer.read(), sources, stack)
        return
    path = dockerfile or os.path.join(source, DEFAULT_DOCKERFILE)
    lower = os.path.join(source, DEFAULT_DOCKERFILE.lower())
    if not dockerfile and not os.path.lexists(path) and os.path.lexists(lower):
        path = lower
    try:
        os.stat(path)
    except OSError as error:
        raise Exit(
            1, f"ERROR: failed to read dockerfile: open {path}: {format_os_error(error)}"
        ) from error
    sources.directories["dockerfile"] = os.path.dirname(path) or "."
    sources.attributes["filename"] = os.path.basename(path)


def _add_stdin(dockerfile: str, sources: LocalSources, stack: ExitStack) -> None:
    """Add stdin to `sources`: as the context if it is an archive, else as the Dockerfile.

    A Dockerfile gets an empty temporary context. Raises Exit if stdin is empty, if `dockerfile` is
    "-", or if it is set and stdin is not an archive.
    """
    if dockerfile == "-":
        raise Exit(
            1, "ERROR: invalid argument: can't use stdin for both build context and dockerfile"
        )
    stdin = sys.stdin.buffer
    head = stdin.read(PEEK_BYTES)
    if not head:
        raise Exit(1, "ERROR: unable to prepare context: build context from stdin is empty")
    if head.startswith(COMPRESSION_MAGICS) or head[TAR_MAGIC_SLICE] == b"ustar":
        name = os.urandom(12).hex()
        sources.uploads[name] = lambda: _prepend(head, read_chunks(stdin))
        sources.attributes = {
            "context": f"{UPLOAD_URL}{name}",
            "filename": dockerfile or DEFAULT_DOCKERFILE,
        }
        return
    if dockerfile:
        raise Exit(
            1, "ERROR: ambiguous Dockerfile source: both stdin and flag correspond to Dockerfiles"
        )
    empty = stack.enter_context(tempfile.TemporaryDirectory(prefix="sampan-context-"))
    sources.directories["context"] = empty
    _add_temp_dockerfile(head + stdin.read(), sources, stack)


def _add_temp_dockerfile(data: bytes, sources: LocalSources, stack: ExitStack) -> None:
    """Write `data` to a temporary directory, and add it to `sources` as the Dockerfile."""
    directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="sampan-dockerfile-"))
    with open(f"{directory}/{DEFAULT_DOCKERFILE}", "wb") as file:
        file.write(data)
    sources.directories["dockerfile"] = directory
    sources.attributes["filename"] = DEFAULT_DOCKERFILE


def _prepend(first: bytes, rest: Iterator[bytes]) -> Iterator[bytes]:
    yield first
    yield from rest
