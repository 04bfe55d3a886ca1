"""From `-v`, `--mount`, `--tmpfs`, `--volumes-from` and an image's VOLUMEs to resolved mounts.

Pure: `create.py` creates the volumes, and an empty volume name means an anonymous volume. A bind
mount's propagation is empty unless requested (`host_binds.py` chooses the default). For one
destination the following precedence applies; two mounts of the middle group are an error::

    volumes-from < binds (-v), --mount, --tmpfs    ; an image's VOLUME only fills unused paths

Error messages match dockerd's, because clients show them verbatim.
"""

import os
from collections.abc import Callable, Iterable, Mapping
from posixpath import normpath

from msgspec import Struct, field
from msgspec.structs import replace

from sampan.engine.containers.record import MountPoint
from sampan.errors import InvalidArgument
from sampan.wire.containers import (
    ContainerConfig,
    HostSettings,
    Mount,
    MountBindOptions,
    MountTmpfsOptions,
    MountVolumeOptions,
    VolumeDriverConfig,
)

_ACCESS_MODES = {"rw", "ro"}
_SELINUX_MODES = {"z", "Z"}
_PROPAGATION_MODES = {"private", "rprivate", "slave", "rslave", "shared", "rshared"}
_COPY_MODES = {"nocopy"}
_CONSISTENCY_MODES = {"consistent", "cached", "delegated", "default"}
_MODE_GROUPS = (_ACCESS_MODES, _SELINUX_MODES, _PROPAGATION_MODES, _COPY_MODES, _CONSISTENCY_MODES)

_TMPFS_DEFAULTS = ("nosuid", "nodev", "noexec")


class InvalidMount(InvalidArgument):
    def __init__(self, kind: str, reason: str, *, hint: str = "") -> None:
        super().__init__(f'invalid mount config for type "{kind}": {reason}', hint=hint)


class NoBindSource(InvalidMount):
    """The source of a `--mount` bind is missing; only `-v` creates missing directories."""

    def __init__(self, source: str) -> None:
        super().__init__(
            "bind",
            f"bind source path does not exist: {source}",
            hint="create it first, or use -v, which creates the directory",
        )


class MountPlan(Struct, frozen=True):
    """A mount, with the options and labels for creating its volume if that is missing."""

    point: MountPoint
    options: Mapping[str, str] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)
    must_exist: bool = False  # a bind whose source is not created automatically


def plan_mounts(
    config: ContainerConfig,
    host: HostSettings,
    get_mounts: Callable[[str], Iterable[MountPoint]],
) -> list[MountPlan]:
    """Resolve all mounts of a new container.

    `get_mounts` returns another container's mounts. `--tmpfs` paths get no plan, but displace
    inherited mounts and VOLUMEs. Raises InvalidArgument for an invalid mount or a duplicate
    destination.
    """
    plans: dict[str, MountPlan] = {}
    for text in host.VolumesFrom or ():
        for point in _inherit_mounts(text, get_mounts):
            plans[point.destination] = MountPlan(point)
    explicit: dict[str, MountPlan] = {}
    for plan in _plan_requested_mounts(host):
        _check_no_nul(plan.point)
        if plan.point.destination in explicit:
            raise InvalidArgument(f"Duplicate mount point: {plan.point.destination}")
        explicit[plan.point.destination] = plan
    tmpfs = {_parse_destination("tmpfs", path) for path in host.Tmpfs or ()}
    for path in sorted(tmpfs):
        if path in explicit:
            raise InvalidArgument(f"Duplicate mount point: {path}")
        plans.pop(path, None)
    plans.update(explicit)
    for path in sorted(config.Volumes or ()):
        destination = _parse_destination("volume", "/" + path.partition(":")[0])
        if destination not in plans and destination not in tmpfs:
            point = MountPoint(
                "volume", destination, driver=host.VolumeDriver, copy_up=True, is_anonymous=True
            )
            plans[destination] = MountPlan(point)
    return list(plans.values())


def _check_no_nul(point: MountPoint) -> None:
    """Raise InvalidMount for a NUL in source, destination or subpath, which would truncate it."""
    if "\0" in f"{point.source}{point.destination}{point.subpath}":
        raise InvalidMount(point.type, "paths can't contain null characters")


def _plan_requested_mounts(host: HostSettings) -> Iterable[MountPlan]:
    """Yield a plan for each of the host config's `Binds` and `Mounts`."""
    for text in host.Binds or ():
        yield MountPlan(parse_bind(text, driver=host.VolumeDriver))
    for mount in host.Mounts or ():
        yield plan_mount(mount)


# --- volumes-from -------------------------------------------------------------------------------


def _inherit_mounts(
    text: str, get_mounts: Callable[[str], Iterable[MountPoint]]
) -> Iterable[MountPoint]:
    """Yield the mounts that one `--volumes-from NAME[:MODE]` takes from another container.

    `ro` makes them read-only. Their mode, copy-up and default propagation are cleared. Raises
    InvalidArgument for "", or for an invalid, `nocopy` or propagation mode.
    """
    if not text:
        raise InvalidArgument("volumes-from specification cannot be an empty string")
    name, _, mode = text.partition(":")
    options = _parse_mode(mode)
    if options & (_COPY_MODES | _PROPAGATION_MODES):
        raise InvalidArgument(f"invalid mode: {mode}")
    for point in get_mounts(name):
        propagation = "" if point.propagation == "rprivate" else point.propagation
        rw = point.rw and "ro" not in options
        yield replace(point, rw=rw, mode="", copy_up=False, propagation=propagation)


# --- -v -----------------------------------------------------------------------------------------


def parse_bind(text: str, *, driver: str = "") -> MountPoint:
    """Parse the `[source:]destination[:mode]` of `-v`.

    An absolute source is a bind mount whose source is created if missing. Anything else is a volume
    (anonymous without a source) with the default mode `z`. Raises InvalidArgument.
    """
    parts = text.split(":")
    invalid = f"invalid volume specification: '{text}'"
    if len(parts) > 3 or not all(parts) or (len(parts) == 2 and _is_mode(parts[1])):
        raise InvalidArgument(invalid)
    source = parts[0] if len(parts) > 1 else ""
    mode = parts[2] if len(parts) == 3 else ""
    options = _parse_mode(mode)
    kind = "bind" if source.startswith("/") else "volume"
    try:
        destination = _parse_destination(kind, parts[1] if len(parts) > 1 else parts[0])
        _check_bind_options(kind, options)
    except InvalidMount as error:
        raise InvalidArgument(f"{invalid}: {error.message}") from error
    if kind == "bind":
        return MountPoint(
            kind,
            destination,
            source=normpath(source),
            mode=mode,
            rw="ro" not in options,
            propagation=next(iter(options & _PROPAGATION_MODES), ""),
            create_source=True,
        )
    return MountPoint(
        kind,
        destination,
        name=source,
        driver=driver,
        mode=mode or "z",
        rw="ro" not in options,
        copy_up="nocopy" not in options,
        is_anonymous=not source,
    )


def _check_bind_options(kind: str, options: set[str]) -> None:
    """Raise InvalidMount for `nocopy` on a bind mount, or a propagation mode on a volume."""
    if kind == "bind" and options & _COPY_MODES:
        raise InvalidMount(kind, "field VolumeOptions must not be specified")
    if kind == "volume" and options & _PROPAGATION_MODES:
        raise InvalidMount(kind, "field BindOptions must not be specified")


def _is_mode(text: str) -> bool:
    """Return whether the text consists only of `-v` options, such as "ro,z"."""
    options = text.split(",")
    return all(any(option in group for group in _MODE_GROUPS) for option in options)


def _parse_mode(mode: str) -> set[str]:
    """Split a mode such as `ro,z`. Raises InvalidArgument for unknown or conflicting options."""
    if not mode:
        return set()
    options = mode.split(",")
    if not _is_mode(mode) or any(
        sum(option in group for option in options) > 1 for group in _MODE_GROUPS
    ):
        raise InvalidArgument(f"invalid mode: {mode}")
    return set(options)


# --- --mount ------------------------------------------------------------------------------------


def plan_mount(mount: Mount) -> MountPlan:
    """Validate a `--mount` and return its plan. Raises InvalidMount."""
    if not mount.Target:
        raise InvalidMount(mount.Type, "field Target must not be empty")
    planners = {
        "bind": _plan_bind,
        "volume": _plan_volume,
        "tmpfs": _plan_tmpfs,
        "image": _plan_image,
    }
    if mount.Type not in planners:
        raise InvalidMount(mount.Type, "mount type unknown")
    return planners[mount.Type](mount)


def _forbid_fields(mount: Mount, *names: str) -> None:
    """Raise InvalidMount if any of the mount's named fields is set."""
    for name in names:
        if getattr(mount, name):
            raise InvalidMount(mount.Type, f"field {name} must not be specified")


def _plan_bind(mount: Mount) -> MountPlan:
    """Validate and plan a `--mount type=bind`.

    Raises InvalidMount. The source must be absolute. The plan requires it to exist unless
    `CreateMountpoint` is set.
    """
    if not mount.Source:
        raise InvalidMount("bind", "field Source must not be empty")
    _forbid_fields(mount, "VolumeOptions", "TmpfsOptions", "ImageOptions")
    options = mount.BindOptions or MountBindOptions()
    if options.Propagation and options.Propagation not in _PROPAGATION_MODES:
        raise InvalidMount("bind", f"invalid propagation mode: {options.Propagation}")
    _check_absolute("bind", mount.Source)
    if options.ReadOnlyForceRecursive:
        _check_recursive_read_only(mount, options)
    point = MountPoint(
        "bind",
        _parse_destination("bind", mount.Target),
        source=normpath(mount.Source),
        rw=not mount.ReadOnly,
        propagation=options.Propagation,
        create_source=options.CreateMountpoint,
        recursive=not options.NonRecursive,
        recursive_read_only=not options.ReadOnlyNonRecursive,
    )
    return MountPlan(point, must_exist=not options.CreateMountpoint)


def _check_recursive_read_only(mount: Mount, options: MountBindOptions) -> None:
    """Raise InvalidMount if a submount could remain writable with `bind-recursive=readonly`.

    Call this only for a mount with that option. The mount must be read-only, recursive and private,
    and the kernel at least 5.12.
    """
    if options.ReadOnlyNonRecursive or options.NonRecursive:
        raise InvalidMount("bind", "ReadOnlyForceRecursive conflicts with the other modes")
    if not mount.ReadOnly:
        raise InvalidMount("bind", "ReadOnlyForceRecursive needs a read-only mount")
    if options.Propagation not in {"", "private", "rprivate"}:
        raise InvalidMount("bind", "ReadOnlyForceRecursive needs private propagation")
    if not has_recursive_attributes():
        raise InvalidMount("bind", "read-only mounts can't be recursive on this kernel")


def has_recursive_attributes() -> bool:
    """Return whether the kernel has mount_setattr(2), which came with Linux 5.12."""
    major, minor = os.uname().release.split(".")[:2]
    return (int(major), int(minor)) >= (5, 12)


def _plan_volume(mount: Mount) -> MountPlan:
    """Validate and plan a `--mount type=volume`, with the driver options and labels.

    Without a source the volume is anonymous, and cannot have a subpath. Raises InvalidMount.
    """
    _forbid_fields(mount, "BindOptions", "TmpfsOptions", "ImageOptions")
    options = mount.VolumeOptions or MountVolumeOptions()
    driver = options.DriverConfig or VolumeDriverConfig()
    if options.Subpath:
        if not mount.Source:
            raise InvalidMount("volume", "must not set Subpath when using anonymous volumes")
        _check_subpath("volume", options.Subpath)
    point = MountPoint(
        "volume",
        _parse_destination("volume", mount.Target),
        name=mount.Source,
        driver=driver.Name,
        mode="z",
        rw=not mount.ReadOnly,
        subpath=options.Subpath,
        copy_up=not options.NoCopy,
        is_anonymous=not mount.Source,
    )
    return MountPlan(point, options=driver.Options or {}, labels=options.Labels or {})


def _plan_tmpfs(mount: Mount) -> MountPlan:
    """Validate and plan a `--mount type=tmpfs`, by default with nosuid, nodev and noexec.

    Raises InvalidMount for a source, a negative size or options of another mount type.
    """
    _forbid_fields(mount, "BindOptions", "VolumeOptions", "ImageOptions", "Source")
    options = mount.TmpfsOptions or MountTmpfsOptions()
    mount_options = []
    if options.Mode:
        mount_options.append(f"mode={options.Mode:o}")
    if options.SizeBytes:
        if options.SizeBytes < 0:
            raise InvalidMount("tmpfs", "size must not be negative")
        mount_options.append(f"size={options.SizeBytes}")
    mount_options += ["=".join(pair) for pair in options.Options or ()]
    destination = _parse_destination("tmpfs", mount.Target)
    flags = _add_tmpfs_defaults(mount_options)
    return MountPlan(MountPoint("tmpfs", destination, rw=not mount.ReadOnly, options=flags))


def _plan_image(mount: Mount) -> MountPlan:
    """Validate and plan a `--mount type=image`, which is always read-only. Raises InvalidMount."""
    _forbid_fields(mount, "BindOptions", "VolumeOptions", "TmpfsOptions")
    if not mount.Source:
        raise InvalidMount("image", "field Source must not be empty")
    subpath = mount.ImageOptions.Subpath if mount.ImageOptions else ""
    if subpath:
        _check_subpath("image", subpath)
    destination = _parse_destination("image", mount.Target)
    return MountPlan(MountPoint("image", destination, name=mount.Source, rw=False, subpath=subpath))


def _check_subpath(kind: str, subpath: str) -> None:
    """Raise InvalidMount if the subpath is absolute or has a `..` component."""
    if subpath.startswith("/") or ".." in subpath.split("/"):
        raise InvalidMount(kind, "subpath must be a relative path within the volume")


def parse_tmpfs_options(text: str) -> tuple[str, ...]:
    """Return the mount options of `--tmpfs path:options`: defaults, then the given ones."""
    return _add_tmpfs_defaults([option for option in text.split(",") if option])


def _add_tmpfs_defaults(options: list[str]) -> tuple[str, ...]:
    """Prepend the defaults that are not overridden; in crun, `noexec` always beats `exec`."""
    defaults = (option for option in _TMPFS_DEFAULTS if option.removeprefix("no") not in options)
    return (*defaults, *options)


def _check_absolute(kind: str, path: str) -> None:
    """Raise InvalidMount, for the mount type `kind`, unless the path is absolute."""
    if not path.startswith("/"):
        raise InvalidMount(kind, f"invalid mount path: '{path}' mount path must be absolute")


def _parse_destination(kind: str, path: str) -> str:
    """Return the normalized path. Raises InvalidMount if it is relative or `/`."""
    _check_absolute(kind, path)
    clean = "/" + normpath(path).lstrip("/")
    if clean == "/":
        raise InvalidMount(kind, "invalid specification: destination can't be '/'")
    return clean
