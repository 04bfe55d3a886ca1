"""Named build contexts (`--build-context`, BuildKit's `context:`).

In FROM and --from, a named context takes precedence over stages and images. Names match
case-insensitively and as image references: `alpine` equals `docker.io/library/alpine:latest`.
"""

from collections.abc import Mapping

from msgspec import Struct

from sampan.builder.ops.source import BuildContext
from sampan.builder.results import ImageState
from sampan.errors import InvalidArgument
from sampan.oci.reference import parse_reference


class ContextImage(Struct, frozen=True):
    """A named context that refers to an image."""

    reference: str


class ContextFiles(Struct, frozen=True):
    """A named context that is a directory of files."""

    context: BuildContext


class ContextState(Struct, frozen=True):
    """A named context that is the result of another build."""

    state: ImageState


NamedContext = ContextImage | ContextFiles | ContextState


class DirectoryAsBaseImage(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(f"the named context {name} is a directory and can't be a base image")


class NamedSources:
    """Looks up named contexts by normalized image name."""

    def __init__(self, named: Mapping[str, NamedContext]) -> None:
        self._named = {_normalize_name(name): context for name, context in named.items()}

    def find(self, name: str) -> NamedContext | None:
        """Return the `--build-context` with this name, in any spelling of an image name."""
        return self._named.get(_normalize_name(name)) if self._named else None


def is_same_name(name: str, other: str) -> bool:
    """Return whether two names are equal once normalised as image references."""
    return _normalize_name(name) == _normalize_name(other)


def _normalize_name(name: str) -> str:
    """Lower-case a name and, if it is an image reference, give it its canonical form."""
    try:
        return str(parse_reference(name.lower()).with_default_tag())
    except InvalidArgument:
        return name.lower()
