"""The image config document: an image's runtime defaults and layers.

The image id is the SHA-256 of the document, so external documents are stored unchanged; use
`encode` only for locally created configs. Fields that are absent or null on input are omitted on
output. Docker's extensions (comment, container_config, parent, ...) are preserved.
"""

from typing import Any

import msgspec

from sampan.errors import InvalidArgument
from sampan.lib.go import gotime
from sampan.oci.descriptor import Platform
from sampan.oci.digest import Digest, parse_digest
from sampan.oci.manifest import drop_nulls

Empty = dict[str, Any]  # Go's struct{} as a map value

_STRING_LIST_FIELDS = ("Entrypoint", "Cmd", "Shell", "OnBuild", "Env")
_SET_FIELDS = ("ExposedPorts", "Volumes")


class InvalidImageConfig(InvalidArgument):
    pass


class HealthSpec(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Durations are nanoseconds; 0 inherits."""

    Test: list[str] | None = None
    Interval: int = 0
    Timeout: int = 0
    StartPeriod: int = 0
    StartInterval: int = 0
    Retries: int = 0


class ImageRunConfig(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`config` of an image: the defaults of containers created from it."""

    User: str = ""
    ExposedPorts: dict[str, Empty] | None = None
    Env: list[str] | None = None
    Entrypoint: list[str] | None = None
    Cmd: list[str] | None = None
    Volumes: dict[str, Empty] | None = None
    WorkingDir: str = ""
    Labels: dict[str, str] | None = None
    StopSignal: str = ""
    Healthcheck: HealthSpec | None = None
    OnBuild: list[str] | None = None
    Shell: list[str] | None = None
    ArgsEscaped: bool = False


class RootFS(msgspec.Struct, frozen=True, kw_only=True):
    """Diff ids, base first. Both members are always written."""

    type: str = "layers"
    diff_ids: tuple[Digest, ...] = ()

    def __post_init__(self) -> None:
        for diff_id in self.diff_ids:
            parse_digest(diff_id)


class History(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One instruction; those with `empty_layer` have no diff id."""

    created: str | None = None
    created_by: str = ""
    author: str = ""
    comment: str = ""
    empty_layer: bool = False


class ImageSpec(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The complete image config document."""

    architecture: str = ""
    os: str = ""
    os_version: str = msgspec.field(default="", name="os.version")
    variant: str = ""
    created: str | None = None
    author: str = ""
    comment: str = ""
    config: ImageRunConfig = msgspec.field(default_factory=ImageRunConfig)
    rootfs: RootFS = msgspec.field(default_factory=RootFS)
    history: tuple[History, ...] = ()
    container: str = ""
    container_config: dict[str, Any] | None = None
    docker_version: str = ""
    parent: str = ""

    @property
    def platform(self) -> Platform:
        """The image's platform; the OS defaults to linux."""
        return Platform(os=self.os or "linux", architecture=self.architecture, variant=self.variant)

    @property
    def created_ns(self) -> int:
        """The creation time in Unix nanoseconds, or 0 if it is absent or invalid."""
        try:
            return gotime.parse_ns(self.created or "")
        except ValueError:
            return 0


def is_parent(parent: ImageSpec, child: ImageSpec) -> bool:
    """Return whether the child's history is the parent's plus one instruction."""
    return len(child.history) == len(parent.history) + 1 and (child.history[:-1] == parent.history)


def encode(spec: ImageSpec) -> bytes:
    """Encode a config; equal specs give equal bytes, and so the same image id."""
    return msgspec.json.encode(spec, order="deterministic")


def decode(data: bytes) -> ImageSpec:
    """Parse a config, tolerating nulls and old forms. Raises InvalidImageConfig."""
    try:
        document = msgspec.json.decode(data)
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidImageConfig(f"invalid image config: {error}") from error
    if not isinstance(document, dict):
        raise InvalidImageConfig("invalid image config: not a JSON object")
    try:
        return msgspec.convert(_normalize_document(document), ImageSpec)
    except msgspec.ValidationError as error:
        raise InvalidImageConfig(f"invalid image config: {error}") from error


def _normalize_document(document: dict[str, Any]) -> dict[str, Any]:
    """Return an image's config document without nulls and with old forms updated.

    Nulls are removed at the top level and within `config`, `history` and `rootfs`.
    """
    normalized = _drop_null_values(document)
    config = normalized.get("config")
    if isinstance(config, dict):
        normalized["config"] = _normalize_config(config)
    for key in ("history", "rootfs"):
        if isinstance(normalized.get(key), dict | list):
            normalized[key] = drop_nulls(normalized[key])
    return normalized


def _normalize_config(config: dict[str, Any]) -> dict[str, Any]:
    """Return an image's `config` section without nulls, and with lone strings as lists.

    Null values in ExposedPorts and Volumes become {}.
    """
    normalized = _drop_null_values(config)
    for key in _STRING_LIST_FIELDS:
        if isinstance(normalized.get(key), str):  # Docker 1.0-era images use a single string
            normalized[key] = [normalized[key]]
    for key in _SET_FIELDS:
        if isinstance(normalized.get(key), dict):
            normalized[key] = {name: value or {} for name, value in normalized[key].items()}
    for key in ("Labels", "Healthcheck"):
        if isinstance(normalized.get(key), dict):
            normalized[key] = _drop_null_values(normalized[key])
    return normalized


def _drop_null_values(document: dict[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in document.items() if value is not None}
