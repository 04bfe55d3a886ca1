"""Local manifest lists that are not pushed yet, stored in the docker CLI's format.

    <configuration>/manifests/<list>/<image>      one JSON document for each image of a list

File names are references with "/" replaced by "_" and ":" by "-". A list is a directory, and its
images are ordered by file name.
"""

import json
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import msgspec

from sampan.errors import InvalidArgument, NotFound
from sampan.lib.atomicfile import write_atomic
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor, Platform
from sampan.oci.manifest import Manifest
from sampan.oci.reference import Reference

# The operating systems and architectures that the docker CLI accepts.
_PROCESSORS = {
    "darwin": "386 amd64 arm arm64",
    "dragonfly": "amd64",
    "freebsd": "386 amd64 arm",
    "linux": "386 amd64 arm arm64 mips64 mips64le ppc64le riscv64 s390x",
    "netbsd": "386 amd64 arm",
    "openbsd": "386 amd64 arm",
    "plan9": "386 amd64",
    "solaris": "amd64",
    "windows": "386 amd64",
}


class NoSuchManifest(NotFound):
    def __init__(self, reference: Reference) -> None:
        super().__init__(f"No such manifest: {reference}")


class NotInList(NotFound):
    def __init__(self, image: Reference, chosen: Reference) -> None:
        super().__init__(f"manifest for image {image} does not exist in {chosen}")


class UnknownPlatform(InvalidArgument):
    def __init__(self, platform: Platform) -> None:
        super().__init__(
            "manifest entry for image has unsupported os/arch combination: "
            f"{platform.os}/{platform.architecture}"
        )


class ImageManifest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One image of a list. `Raw` is its manifest; one of the last two fields has it decoded."""

    Ref: str
    Descriptor: Descriptor
    Raw: bytes
    SchemaV2Manifest: dict[str, Any] | None = None
    OCIManifest: dict[str, Any] | None = None

    @property
    def fields(self) -> dict[str, Any]:
        """Return the decoded manifest, whether it is in Docker's or OCI's format."""
        return self.SchemaV2Manifest or self.OCIManifest or {}


def make_image_manifest(
    name: str, described: Descriptor, raw: bytes, parsed: Manifest
) -> ImageManifest:
    """Return a list's entry; `described` has the platform, and `parsed` is `raw` decoded."""
    fields = msgspec.to_builtins(parsed)
    is_oci = described.mediaType == mediatypes.OCI_MANIFEST
    kept = ("schemaVersion", "mediaType", "config", "layers", *(("annotations",) if is_oci else ()))
    fields = {key: fields[key] for key in kept if key in fields}
    return ImageManifest(
        Ref=name,
        Descriptor=described,
        Raw=raw,
        SchemaV2Manifest=None if is_oci else fields,
        OCIManifest=fields if is_oci else None,
    )


def check_platform(platform: Platform) -> None:
    """Raise UnknownPlatform for an OS and architecture that the docker CLI rejects."""
    if platform.architecture not in _PROCESSORS.get(platform.os, "").split():
        raise UnknownPlatform(platform)


class ListedManifest(msgspec.Struct, frozen=True, kw_only=True):
    """An entry of a list in a registry; it isn't fetched, so any digest algorithm will do."""

    mediaType: str
    size: int
    digest: str
    platform: Platform | None = None


class Listed(msgspec.Struct, frozen=True, kw_only=True):
    manifests: tuple[ListedManifest, ...]


def encode_list(entries: Iterable[Descriptor | ListedManifest]) -> tuple[str, bytes]:
    """Return the media type and the bytes of a list, as Docker's client writes them."""
    entry_list = list(entries)
    is_oci = bool(entry_list) and entry_list[0].mediaType == mediatypes.OCI_MANIFEST
    media_type = mediatypes.OCI_INDEX if is_oci else mediatypes.DOCKER_INDEX
    listed = [
        {
            "mediaType": entry.mediaType,
            "size": entry.size,
            "digest": entry.digest,
            "platform": _encode_platform(entry.platform or Platform()),
        }
        for entry in entry_list
    ]
    whole = {"schemaVersion": 2, "mediaType": media_type, "manifests": listed}
    return media_type, json.dumps(whole, indent=3, ensure_ascii=False).encode()


def _encode_platform(platform: Platform) -> dict[str, Any]:
    """Return a platform as JSON, with architecture and os even if they are empty."""
    named: dict[str, Any] = msgspec.to_builtins(platform)
    return {"architecture": platform.architecture, "os": platform.os, **named}


class ManifestLists:
    """The client's local manifest list store."""

    def __init__(self, configuration: Path) -> None:
        self._root = configuration / "manifests"

    def names(self, chosen: Reference) -> list[str]:
        """Return the file names of a list's images; empty if the list does not exist."""
        folder = self._get_folder(chosen)
        if not folder.is_dir():
            return []
        return sorted(path.name for path in folder.iterdir() if not path.name.startswith("."))

    def images(self, chosen: Reference) -> list[ImageManifest]:
        """Return a list's images; empty if the list does not exist."""
        return [_read(self._get_folder(chosen) / name) for name in self.names(chosen)]

    def find(self, chosen: Reference, image: Reference) -> ImageManifest | None:
        """Return an image's manifest from the list `chosen`, or None."""
        path = self._get_folder(chosen) / _make_file_name(image)
        return _read(path) if path.exists() else None

    def put(self, chosen: Reference, image: Reference, manifest: ImageManifest) -> None:
        """Store an image's manifest in the list `chosen`, creating the list if needed."""
        folder = self._get_folder(chosen)
        folder.mkdir(parents=True, exist_ok=True, mode=0o755)
        write_atomic(folder / _make_file_name(image), msgspec.json.encode(manifest))

    def remove(self, chosen: Reference) -> None:
        """Remove a list. Raises NoSuchManifest."""
        folder = self._get_folder(chosen)
        if not folder.is_dir():
            raise NoSuchManifest(chosen)
        shutil.rmtree(folder)

    def _get_folder(self, chosen: Reference) -> Path:
        return self._root / _make_file_name(chosen)


def _make_file_name(reference: Reference) -> str:
    return str(reference).replace(":", "-").replace("/", "_")


def _read(path: Path) -> ImageManifest:
    """Read a stored list entry. Raises InvalidArgument if it cannot be decoded."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=ImageManifest)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"{path}: {error}") from error
