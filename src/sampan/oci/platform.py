"""Platform detection, parsing, and matching against the images of an index.

Normalization follows containerd: amd64 and arm64 have no variant, and 32-bit arm always has one.
"""

import os
import re
from collections.abc import Iterator, Sequence
from typing import Protocol

from sampan.errors import InvalidArgument, NotFound
from sampan.oci.descriptor import Descriptor, Platform
from sampan.oci.mediatypes import INDEXES, MANIFESTS

__all__ = [
    "Platform",
    "PlatformMismatch",
    "find_best_platform",
    "host_platform",
    "is_compatible",
    "normalize_platform",
    "parse_platform",
    "select_manifest",
]

# (name in uname or user input) -> (architecture, variant)
_ARCHITECTURES = {
    "x86_64": ("amd64", ""),
    "x86-64": ("amd64", ""),
    "amd64": ("amd64", ""),
    "aarch64": ("arm64", ""),
    "arm64": ("arm64", ""),
    "armhf": ("arm", "v7"),
    "armel": ("arm", "v6"),
    "armv7l": ("arm", "v7"),
    "armv6l": ("arm", "v6"),
    "arm": ("arm", ""),
    "i386": ("386", ""),
    "i686": ("386", ""),
    "386": ("386", ""),
    "ppc64le": ("ppc64le", ""),
    "riscv64": ("riscv64", ""),
    "s390x": ("s390x", ""),
    "mips64le": ("mips64le", ""),
    "loong64": ("loong64", ""),
}
_OPERATING_SYSTEMS = frozenset({"linux", "windows", "darwin", "freebsd"})
_COMPONENT_PATTERN = re.compile(r"[a-z0-9_.-]+")
_ARM_VARIANTS = ("v8", "v7", "v6", "v5")


class PlatformMissing(NotFound):
    """An index has no image for a platform."""


class _HasManifests(Protocol):
    @property
    def manifests(self) -> Sequence[Descriptor]: ...


class PlatformMismatch(NotFound):
    """The image is for another platform; tools match this message and then pull."""

    def __init__(self, name: str, *, requested: Platform, actual: Platform) -> None:
        super().__init__(
            f"image with reference {name} was found but its platform ({actual}) does not match "
            f"the specified platform ({requested})"
        )


def host_platform() -> Platform:
    """Return linux with this machine's architecture in Go's naming; an unknown name is kept."""
    machine = os.uname().machine
    architecture, variant = _ARCHITECTURES.get(machine, (machine, ""))
    return Platform(os="linux", architecture=architecture, variant=variant)


def normalize_platform(platform: Platform) -> Platform:
    """Return a platform's normal form: x86_64 is amd64, arm64/v8 is arm64, arm is arm/v7.

    amd64/v1 is amd64. OS and architecture are lower-cased, and the feature lists are dropped.
    """
    architecture, default_variant = _ARCHITECTURES.get(
        platform.architecture.lower(), (platform.architecture.lower(), "")
    )
    variant = platform.variant or default_variant
    if architecture == "arm64" and variant in {"8", "v8"}:
        variant = ""
    if architecture == "arm":
        variant = f"v{variant.removeprefix('v')}" if variant else "v7"
    if architecture == "amd64" and variant == "v1":
        variant = ""
    return Platform(
        os=platform.os.lower(),
        architecture=architecture,
        variant=variant,
        os_version=platform.os_version,
    )


def parse_platform(text: str) -> Platform:
    """Parse and normalize `os`, `architecture` or `os/architecture[/variant]`.

    Raises InvalidArgument.
    """
    parts = text.lower().split("/")
    if not all(_COMPONENT_PATTERN.fullmatch(part) for part in parts) or len(parts) > 3:
        raise InvalidArgument(f'"{text}": cannot parse platform specifier: invalid argument')
    parts[0] = "darwin" if parts[0] == "macos" else parts[0]
    if len(parts) == 1:
        return _parse_single(parts[0])
    variant = parts[2] if len(parts) == 3 else ""
    return normalize_platform(Platform(os=parts[0], architecture=parts[1], variant=variant))


def _parse_single(name: str) -> Platform:
    """Parse a lone OS (with the host's architecture) or architecture (with linux).

    Raises InvalidArgument for any other name.
    """
    host = host_platform()
    if name in _OPERATING_SYSTEMS:
        return Platform(os=name, architecture=host.architecture, variant=host.variant)
    if name in _ARCHITECTURES:
        return normalize_platform(Platform(os="linux", architecture=name))
    raise InvalidArgument(f'"{name}": unknown operating system or architecture: invalid argument')


def select_manifest(index: _HasManifests, platform: Platform) -> Descriptor:
    """Return the index entry that best matches a platform, else one without a platform.

    Raises PlatformMissing. Attestations (platform unknown/unknown) never match.
    """
    entries = [(_read_platform(entry), entry) for entry in index.manifests]
    for candidate in _list_compatible(normalize_platform(platform)):
        for offered, entry in entries:
            if offered is not None and _is_equal(offered, candidate):
                return entry
    for offered, entry in entries:  # a build cache index also lists layers
        if offered is None and entry.mediaType in MANIFESTS | INDEXES:
            return entry
    raise PlatformMissing(f"no matching manifest for {platform} in the manifest list entries")


def is_compatible(offered: Platform, requested: Platform) -> bool:
    """Return whether an image for `offered` can run on the platform `requested`.

    amd64 also runs 386, and ARM runs older variants. An image without a variant matches any variant
    of its architecture.
    """
    image = normalize_platform(offered)
    target = normalize_platform(requested)
    if not offered.variant and (image.os, image.architecture) == (target.os, target.architecture):
        return True  # configs often omit the variant
    return any(_is_equal(image, compatible) for compatible in _list_compatible(target))


def find_best_platform(offered: Sequence[Platform], requested: Platform) -> int | None:
    """Return the index of the offered platform that fits best; None if none does."""
    normalized = [normalize_platform(platform) for platform in offered]
    for candidate in _list_compatible(normalize_platform(requested)):
        for index, platform in enumerate(normalized):
            if _is_equal(platform, candidate):
                return index
    return next(
        (index for index, platform in enumerate(offered) if is_compatible(platform, requested)),
        None,
    )


def _read_platform(entry: Descriptor) -> Platform | None:
    """Return an entry's normalised platform; None if it names none."""
    if entry.platform is None or not (entry.platform.os or entry.platform.architecture):
        return None
    return normalize_platform(entry.platform)


def _is_equal(left: Platform, right: Platform) -> bool:
    """Return whether OS, architecture and variant are equal."""
    return (left.os, left.architecture, left.variant) == (
        right.os,
        right.architecture,
        right.variant,
    )


def _list_compatible(platform: Platform) -> Iterator[Platform]:
    """Yield the platforms that `platform` can run, best first, as containerd does."""
    yield platform
    variants: Sequence[str] = ()
    if platform.architecture == "arm" and platform.variant in _ARM_VARIANTS:
        variants = _ARM_VARIANTS[_ARM_VARIANTS.index(platform.variant) + 1 :]
    elif platform.variant:
        yield Platform(os=platform.os, architecture=platform.architecture)
    if platform.architecture == "arm64":
        variants = _ARM_VARIANTS
    if platform.architecture == "amd64":
        yield Platform(os=platform.os, architecture="386")
    for variant in variants:
        yield Platform(os=platform.os, architecture="arm", variant=variant)
