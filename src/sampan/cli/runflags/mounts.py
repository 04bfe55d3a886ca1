"""`--mount type=bind,src=/host,dst=/inside,readonly` and `-v`, `--tmpfs`."""

from __future__ import annotations

from sampan.errors import InvalidArgument
from sampan.lib.text.csvfields import split_fields
from sampan.lib.workdir import make_absolute

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_FIELD_BY_KEY = {
    "source": "Source",
    "src": "Source",
    "target": "Target",
    "dst": "Target",
    "destination": "Target",
    "consistency": "Consistency",
}
_BOOLEAN_KEYS = frozenset(
    {"readonly", "ro", "volume-nocopy", "bind-nonrecursive", "bind-create-src"}
)
# Option -> (field of the mount, key inside that field).
_OPTIONS = {
    "bind-propagation": ("BindOptions", "Propagation"),
    "bind-nonrecursive": ("BindOptions", "NonRecursive"),
    "bind-create-src": ("BindOptions", "CreateMountpoint"),
    "bind-recursive": ("BindOptions", ""),
    "volume-nocopy": ("VolumeOptions", "NoCopy"),
    "volume-label": ("VolumeOptions", "Labels"),
    "volume-driver": ("VolumeOptions", "DriverConfig"),
    "volume-opt": ("VolumeOptions", "DriverConfig"),
    "volume-subpath": ("VolumeOptions", "Subpath"),
    "image-subpath": ("ImageOptions", "Subpath"),
    "tmpfs-size": ("TmpfsOptions", "SizeBytes"),
    "tmpfs-mode": ("TmpfsOptions", "Mode"),
}
_MOUNT_TYPE_BY_OPTIONS = {
    "BindOptions": "bind",
    "VolumeOptions": "volume",
    "ImageOptions": "image",
    "TmpfsOptions": "tmpfs",
}
_BIND_RECURSIVE_OPTIONS = {
    "enabled": {},
    "disabled": {"NonRecursive": True},
    "writable": {"ReadOnlyNonRecursive": True},
    "readonly": {"ReadOnlyForceRecursive": True},
}


def parse_bool(text: str, option: str) -> bool:
    """Parse a Go boolean. Raises ValueError, whose message names `option`."""
    if text in {"1", "true", "TRUE", "True", "t", "T"}:
        return True
    if text in {"0", "false", "FALSE", "False", "f", "F"}:
        return False
    raise ValueError(f"invalid value for {option}: {text}")


class _MountBuilder:
    """One --mount under construction."""

    def __init__(self) -> None:
        self.kind = "volume"
        self.fields: dict[str, object] = {}
        self.read_only = False
        self.options: dict[str, dict[str, Any]] = {}

    def add_field(self, field: str) -> None:
        """Apply one `key=value` field of a `--mount` flag.

        A bare boolean key means true. A source that starts with "." is made absolute. Raises
        ValueError for an unknown key, or a value that is empty, invalid or surrounded by
        whitespace.
        """
        name, equals, value = field.partition("=")
        key = name.lower()
        if not equals and key not in _BOOLEAN_KEYS:
            raise ValueError(f"invalid field '{field}' must be a key=value pair")
        if equals and not value.strip():  # usually an unset shell variable
            raise ValueError(f"invalid value for '{name}': value is empty")
        if value != value.strip():
            raise ValueError(f"invalid value for '{name}': value should not have whitespace")
        if key in {"type", "consistency", "bind-propagation"}:
            value = value.lower()
        if key == "type":
            self.kind = value
        elif key in {"readonly", "ro"}:
            self.read_only = parse_bool(value, key) if equals else True
        elif key in _FIELD_BY_KEY:
            relative = _FIELD_BY_KEY[key] == "Source" and value.startswith(".")
            self.fields[_FIELD_BY_KEY[key]] = make_absolute(value) if relative else value
        elif key in _OPTIONS:
            self._set_option(key, value if equals else "true")
        else:
            raise ValueError(f"unexpected key '{key}' in '{field}'")

    def _set_option(self, key: str, value: str) -> None:
        """Store a type-specific option in its API section. Raises ValueError for a bad value."""
        section, name = _OPTIONS[key]
        options = self.options.setdefault(section, {})
        if key in _BOOLEAN_KEYS:
            options[name] = parse_bool(value, key)
        elif key == "bind-recursive":
            if value not in _BIND_RECURSIVE_OPTIONS:
                raise ValueError(f"invalid value for bind-recursive: {value}")
            options.update(_BIND_RECURSIVE_OPTIONS[value])
        elif key == "volume-label":
            label, _, text = value.partition("=")
            options.setdefault("Labels", {})[label] = text
        elif key == "volume-driver":
            options.setdefault("DriverConfig", {})["Name"] = value
        elif key == "volume-opt":
            option, _, text = value.partition("=")
            options.setdefault("DriverConfig", {}).setdefault("Options", {})[option] = text
        elif key == "tmpfs-size":
            options[name] = _parse_size(value)
        elif key == "tmpfs-mode":
            options[name] = _parse_octal_mode(value)
        else:
            options[name] = value

    def build(self) -> dict[str, object]:
        """Validate the collected fields and return the mount in the API's form.

        Raises ValueError for a missing target, an option of another mount type, or `bind-recursive`
        without the options that it needs.
        """
        if not self.fields.get("Target"):
            raise ValueError("target is required")
        for section, mount_type in _MOUNT_TYPE_BY_OPTIONS.items():
            if section in self.options and self.kind != mount_type:
                raise ValueError(
                    f"cannot mix '{mount_type}-*' options with mount type '{self.kind}'"
                )
        self._check_recursion(self.options.get("BindOptions", {}))
        mount: dict[str, object] = {"Type": self.kind}
        mount.update(
            {key: self.fields[key] for key in ("Source", "Target") if self.fields.get(key)}
        )
        if self.read_only:
            mount["ReadOnly"] = True
        if self.fields.get("Consistency"):
            mount["Consistency"] = self.fields["Consistency"]
        mount.update(self.options)
        return mount

    def _check_recursion(self, bind: dict[str, Any]) -> None:
        """Raise ValueError if `bind-recursive` is given without the options that it needs.

        `writable` and `readonly` need a read-only mount; `readonly` also needs
        `bind-propagation=rprivate`.
        """
        is_forced = bind.get("ReadOnlyForceRecursive")
        option = f"bind-recursive={'readonly' if is_forced else 'writable'}"
        if (is_forced or bind.get("ReadOnlyNonRecursive")) and not self.read_only:
            raise ValueError(f"option '{option}' requires 'readonly' to be specified")
        if is_forced and bind.get("Propagation") != "rprivate":
            raise ValueError(f"option '{option}' requires 'bind-propagation=rprivate'")


def _parse_size(text: str) -> int:
    """Parse a `tmpfs-size` such as "64m" to bytes. Raises ValueError."""
    from sampan.lib.units import parse_size_bytes

    try:
        return parse_size_bytes(text)
    except ValueError as error:
        raise ValueError(f"invalid value for tmpfs-size: {text}") from error


def _parse_octal_mode(text: str) -> int:
    """Parse an octal `tmpfs-mode`, with or without `0o`. Raises ValueError."""
    if text.removeprefix("0o").strip("01234567"):
        raise ValueError(f"invalid value for tmpfs-mode: {text}")
    return int(text, 8)


def parse_mount(text: str) -> dict[str, object]:
    """Parse one `--mount` into the API's Mount. Raises ValueError with Docker's text."""
    mount = _MountBuilder()
    for field in split_fields(text.strip()):
        mount.add_field(field)
    return mount.build()


def split_volumes(specs: list[str]) -> tuple[list[str], dict[str, object]]:
    """Split `-v` values into binds (of a host path or named volume) and anonymous volumes.

    A source that starts with "." is made absolute, and duplicates are removed. Raises
    InvalidArgument for a malformed value.
    """
    binds: list[str] = []
    anonymous: dict[str, object] = {}
    for spec in specs:
        if not spec:
            raise InvalidArgument("invalid empty volume spec")
        source, colon, rest = spec.partition(":")
        if not colon:
            anonymous[spec] = {}
            continue
        if "" in spec.split(":"):
            raise InvalidArgument(f"invalid spec: {spec}: empty section between colons")
        if spec.count(":") > 2:
            raise InvalidArgument(f"invalid spec: {spec}: too many colons")
        if source.startswith("."):
            source = make_absolute(source)
        binds.append(f"{source}:{rest}")
    return list(dict.fromkeys(binds)), anonymous


def parse_tmpfs(specs: list[str]) -> dict[str, str]:
    """Convert `path[:options]` values to a dict of mount options by path."""
    return {path: options for path, _, options in (spec.partition(":") for spec in specs)}
