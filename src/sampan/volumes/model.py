"""The record of a volume: a named directory that outlives containers."""

import re
from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct, field

from sampan.errors import InvalidArgument, NotFound

ANONYMOUS_LABEL = "com.docker.volume.anonymous"

MAX_NAME_LENGTH = 255  # the name is used as a directory name
_NAME_PATTERN = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]+")


class LocalVolume(Struct, frozen=True):
    """`mountpoint` is where the data is on the host; `options` are the local driver's."""

    name: str
    driver: str
    mountpoint: Path
    created_ns: int
    options: Mapping[str, str] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)

    @property
    def anonymous(self) -> bool:
        """Return whether the volume was created without a name. `volume prune` removes these."""
        return ANONYMOUS_LABEL in self.labels


class NoSuchVolume(NotFound):
    def __init__(self, name: str) -> None:
        super().__init__(f"get {name}: no such volume")


class InvalidVolumeName(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(
            f'create {name}: "{name}" includes invalid characters for a local volume name, only '
            '"[a-zA-Z0-9][a-zA-Z0-9_.-]" are allowed. If you intended to pass a host directory, '
            "use absolute path"
        )


def check_name(name: str) -> None:
    """Raise InvalidArgument or InvalidVolumeName for a name that Docker rejects."""
    if len(name) > MAX_NAME_LENGTH:
        raise InvalidArgument(f"volume name must not be more than {MAX_NAME_LENGTH} characters")
    if len(name) == 1:
        raise InvalidArgument(
            f"create {name}: volume name is too short, "
            "names should be at least two alphanumeric characters"
        )
    if _NAME_PATTERN.fullmatch(name) is None:
        raise InvalidVolumeName(name)
