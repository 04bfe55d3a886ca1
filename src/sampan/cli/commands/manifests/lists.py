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
_ARCHITECTURES_BY_OS = {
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
    def __init__(self, image: Reference, list_ref: Reference) -> None:
        super().__init__(f"manifest for image {image} does not exist in {list_ref}")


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
    name: str, descriptor: Descriptor, raw: bytes, parsed: Manifest
) -> ImageManifest:
    """Return a list's entry; `descriptor` has the platform, and `parsed` is `raw` decoded."""
    fields = msgspec.to_builtins(parsed)
    is_oci = descriptor.mediaType == mediatypes.OCI_MANIFEST
    keys = ("schemaVersion", "mediaType", "config", "layers", *(("annotations",) if is_oci else ()))
    fields = {key: fields[key] for key in keys if key in fields}
    return ImageManifest(
        Ref=name,
        Descriptor=descriptor,
        Raw=raw,
        SchemaV2Manifest=None if is_oci else fields,
        OCIManifest=fields if is_oci else None,
    )


def check_platform(platform: Platform) -> None:
    """Raise UnknownPlatform for an OS and architecture that the docker CLI rejects."""
    if platform.architecture not in _ARCHITECTURES_BY_OS.get(platform.os, "").split():
        raise UnknownPlatform(platform)


class ListedManifest(msgspec.Struct, frozen=True, kw_only=True):
    """An entry of a list in a registry; it isn't fetched, so any digest algorithm will do."""

    mediaType: str
    size: int
    digest: str
    platform: Platform | None = None


class RemoteManifestList(msgspec.Struct, frozen=True, kw_only=True):
    manifests: tuple[ListedManifest, ...]


def encode_list(entries: Iterable[Descriptor | ListedManifest]) -> tuple[str, bytes]:
    """Return the media type and the bytes of a list, as Docker's client writes them.

    It is an OCI index if the first entry is an OCI manifest, else a Docker manifest list.
    """
    entry_list = list(entries)
    is_oci = bool(entry_list) and entry_list[0].mediaType == mediatypes.OCI_MANIFEST
    media_type = mediatypes.OCI_INDEX if is_oci else mediatypes.DOCKER_INDEX
    manifests = [
        {
            "mediaType": entry.mediaType,
            "size": entry.size,
            "digest": entry.digest,
            "platform": _encode_platform(entry.platform or Platform()),
        }
        for entry in entry_list
    ]
    document = {"schemaVersion": 2, "mediaType": media_type, "manifests": manifests}
    return media_type, json.dumps(document, indent=3, ensure_ascii=False).encode()


def _encode_platform(platform: Platform) -> dict[str, Any]:
    """Return a platform as JSON, with architecture and os even if they are empty."""
    fields: dict[str, Any] = msgspec.to_builtins(platform)
    return {"architecture": platform.architecture, "os": platform.os, **fields}


class ManifestLists:
    """The client's local manifest list store."""

    def __init__(self, config_dir: Path) -> None:
        self._root = config_dir / "manifests"

    def list_file_names(self, list_ref: Reference) -> list[str]:
        """Return the file names of a list's images; empty if the list does not exist."""
        directory = self._get_directory(list_ref)
        if not directory.is_dir():
            return []
        return sorted(path.name for path in directory.iterdir() if not path.name.startswith("."))

    def list_images(self, list_ref: Reference) -> list[ImageManifest]:
        """Return a list's images; empty if the list does not exist."""
        return [
            _read_image_manifest(self._get_directory(list_ref) / name)
            for name in self.list_file_names(list_ref)
        ]

    def find(self, list_ref: Reference, image: Reference) -> ImageManifest | None:
        """Return an image's manifest from the list `list_ref`, or None."""
        path = self._get_directory(list_ref) / _make_file_name(image)
        return _read_image_manifest(path) if path.exists() else None

    def put(self, list_ref: Reference, image: Reference, manifest: ImageManifest) -> None:
        """Store an image's manifest in the list `list_ref`, creating the list if needed."""
        directory = self._get_directory(list_ref)
        directory.mkdir(parents=True, exist_ok=True, mode=0o755)
        write_atomic(directory / _make_file_name(image), msgspec.json.encode(manifest))

    def remove(self, list_ref: Reference) -> None:
        """Remove a list. Raises NoSuchManifest."""
        directory = self._get_directory(list_ref)
        if not directory.is_dir():
            raise NoSuchManifest(list_ref)
        shutil.rmtree(directory)

    def _get_directory(self, list_ref: Reference) -> Path:
        return self._root / _make_file_name(list_ref)


def _make_file_name(reference: Reference) -> str:
    """Return the reference with ":" replaced by "-" and "/" by "_"."""
    return str(reference).replace(":", "-").replace("/", "_")


def _read_image_manifest(path: Path) -> ImageManifest:
    """Read a stored list entry. Raises InvalidArgument if it cannot be decoded."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=ImageManifest)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"{path}: {error}") from error
