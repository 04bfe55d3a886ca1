"""Read CDI files (specification 1.1.0) into a catalog of devices.

An invalid file is reported and skipped. If two directories define a device, the later one wins. A
device defined twice in one directory is omitted. A file is parsed again only when it has changed.
"""

import re
from collections.abc import Iterable, Iterator
from functools import lru_cache
from pathlib import Path
from typing import Annotated, Literal

import msgspec
import yaml
from msgspec import Meta, field

from sampan.errors import InvalidArgument
from sampan.wire.codec import convert

CDI_VERSIONS = (*(f"0.{minor}.0" for minor in range(1, 9)), "1.0.0", "1.1.0")
_KIND_PART = r"[A-Za-z]([\w.-]*[A-Za-z0-9])?"
_KIND_PATTERN = re.compile(f"{_KIND_PART}/{_KIND_PART}", re.ASCII)
_NAME_PATTERN = re.compile(r"[A-Za-z0-9]([\w.:-]*[A-Za-z0-9])?", re.ASCII)

NonEmptyStr = Annotated[str, Meta(min_length=1)]
EnvEntry = Annotated[str, Meta(pattern="^[^=]+=")]
Uint32 = Annotated[int, Meta(ge=0, lt=1 << 32)]


class _Strict(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Base of a file's parts, whose fields have the specification's names."""


class CdiNode(_Strict, frozen=True, rename="camel"):
    path: NonEmptyStr
    host_path: str = ""
    type: Literal["", "b", "c", "u", "p"] = ""
    major: Uint32 = 0
    minor: Uint32 = 0
    file_mode: Uint32 | None = None
    permissions: Annotated[str, Meta(pattern="^([rwm]*|none)$")] = ""
    uid: Uint32 | None = None
    gid: Uint32 | None = None


class CdiInterface(_Strict, frozen=True, rename="camel"):
    host_interface_name: NonEmptyStr
    name: NonEmptyStr


class CdiMount(_Strict, frozen=True, rename="camel"):
    host_path: NonEmptyStr
    container_path: NonEmptyStr
    type: str = ""
    options: list[str] = []


class CdiHook(_Strict, frozen=True, rename="camel"):
    hook_name: Literal[
        "prestart", "createRuntime", "createContainer", "startContainer", "poststart", "poststop"
    ]
    path: Annotated[str, Meta(pattern="^/")]
    args: list[str] = []
    env: list[EnvEntry] = []
    timeout: Annotated[int, Meta(gt=0)] | None = None


class CdiRdt(_Strict, frozen=True, rename="camel"):
    clos_id: str = field(default="", name="closID")
    l3_cache_schema: str = ""
    mem_bw_schema: str = ""
    schemata: list[str] = []
    enable_monitoring: bool = False


class CdiEdits(_Strict, frozen=True, rename="camel"):
    env: list[EnvEntry] = []
    device_nodes: list[CdiNode] = []
    net_devices: list[CdiInterface] = []
    mounts: list[CdiMount] = []
    hooks: list[CdiHook] = []
    intel_rdt: CdiRdt | None = None
    additional_gids: list[Uint32] = []


class CdiDevice(_Strict, frozen=True, rename="camel"):
    name: str | int  # YAML reads `name: 0` as a number
    annotations: dict[str, str] = {}
    container_edits: CdiEdits = field(default_factory=CdiEdits)


class CdiFile(_Strict, frozen=True, rename="camel"):
    cdi_version: str
    kind: str
    devices: Annotated[list[CdiDevice], Meta(min_length=1)]
    annotations: dict[str, str] = {}
    container_edits: CdiEdits = field(default_factory=CdiEdits)


class CdiCatalog(msgspec.Struct, frozen=True):
    """Devices by qualified name (`vendor.com/class=name`), and the errors in CDI files."""

    devices: dict[str, tuple[CdiFile, CdiDevice]]
    errors: list[str]


def read_catalog(directories: Iterable[str]) -> CdiCatalog:
    """Read the .json and .yaml CDI files in the directories, given lowest priority first.

    Blocks. Invalid files, and devices defined twice in one directory, are omitted and listed in
    `errors`.
    """
    devices: dict[str, tuple[CdiFile, CdiDevice]] = {}
    errors = []
    duplicates = set()
    for directory in directories:
        origins: dict[str, Path] = {}
        for path in sorted(Path(directory).glob("*")):
            if path.suffix not in {".json", ".yaml"} or not path.is_file():
                continue
            try:
                file_stat = path.stat()
                file = _read_file(
                    path, (file_stat.st_ino, file_stat.st_ctime_ns, file_stat.st_size)
                )
            except (OSError, ValueError, RecursionError, yaml.YAMLError) as error:
                errors.append(f"{path}: {' '.join(str(error).split())}")
                continue
            for device in file.devices:
                name = f"{file.kind}={device.name}"
                if origins.setdefault(name, path) != path:
                    errors.append(f"{name} is defined in both {origins[name]} and {path}")
                    duplicates.add(name)
                devices[name] = file, device
    return CdiCatalog(
        {name: device for name, device in devices.items() if name not in duplicates}, errors
    )


@lru_cache(maxsize=64)
def _read_file(path: Path, _revision: tuple[int, ...]) -> CdiFile:
    """Parse and validate a file, cached by `_revision`. Raises ValueError and YAMLError."""
    data = path.read_bytes()
    document = msgspec.json.decode(data) if path.suffix == ".json" else yaml.safe_load(data)
    try:
        file = convert(document, CdiFile)
    except (InvalidArgument, AttributeError) as error:  # the latter for non-string keys
        raise ValueError(error.__cause__ or error) from error
    for problem in _list_errors(file):
        raise ValueError(problem)
    return file


def _list_errors(file: CdiFile) -> Iterator[str]:
    """Yield the problems of a file's version, kind and devices, and a version too old for it."""
    version = file.cdi_version.removeprefix("v")
    if version not in CDI_VERSIONS:
        yield f'invalid version "{file.cdi_version}"'
    if not _KIND_PATTERN.fullmatch(file.kind):
        yield f'invalid kind "{file.kind}": must be VENDOR/CLASS'
    names = [str(device.name) for device in file.devices]
    for name, device in zip(names, file.devices, strict=True):
        if not _NAME_PATTERN.fullmatch(name):
            yield f'invalid device name "{name}"'
        if names.count(name) > 1:
            yield f'device "{name}" is defined twice'
        if device.container_edits == CdiEdits():
            yield f'device "{name}" has no edits'
    if (needed := _find_min_version(file)) > version:
        yield f"its fields need cdiVersion {needed}"


def _find_min_version(file: CdiFile) -> str:
    """Return the oldest CDI version that has all the features that the file uses."""
    parts: list[CdiFile | CdiDevice] = [file, *file.devices]
    edits = [part.container_edits for part in parts]
    rdts = [edit.intel_rdt for edit in edits if edit.intel_rdt]
    used = {
        "0.1.0": True,
        "0.4.0": any(mount.type for edit in edits for mount in edit.mounts),
        "0.5.0": any(node.host_path for edit in edits for node in edit.device_nodes)
        or any(str(device.name)[0].isdigit() for device in file.devices),
        "0.6.0": any(part.annotations for part in parts) or "." in file.kind.partition("/")[2],
        "0.7.0": rdts or any(edit.additional_gids for edit in edits),
        "1.1.0": any(edit.net_devices for edit in edits)
        or any(rdt.schemata or rdt.enable_monitoring for rdt in rdts),
    }
    return max(version for version, is_used in used.items() if is_used)
