"""Resolve a reference to the manifest for one platform, verifying every digest.

A tag is resolved once and everything else is fetched by digest, so a tag that moves during a pull
can't mix two images. In an index, the requested platform's entry is selected. A failing mirror is
skipped.

Docker Hub counts a manifest GET as a pull, but not a HEAD. So if the caller stores manifests, only
missing ones are fetched; a HEAD resolves the name and confirms access.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from typing import Protocol

import msgspec
from msgspec.structs import replace

from sampan.errors import DataLoss, InvalidArgument, NotFound, Unsupported
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor, Platform
from sampan.oci.digest import Digest, InvalidDigest, parse_digest, sha256_of
from sampan.oci.manifest import Index, Manifest, check_index_depth, parse_manifest
from sampan.oci.platform import host_platform, select_manifest
from sampan.oci.reference import DEFAULT_DOMAIN, Reference
from sampan.registry.client import MIRROR_ERRORS, PULL_ACTIONS, Repository, is_missing
from sampan.registry.failures import ErrorResponse, Unreachable
from sampan.registry.keychain import Credentials
from sampan.registry.pagination import list_tags
from sampan.registry.transport import read_limited

MAX_MANIFEST_BYTES = 4 << 20  # registries commonly refuse larger ones
ACCEPT_HEADER = {"Accept": ", ".join(mediatypes.ACCEPTED)}


class RemoteManifestNotFound(NotFound):
    def __init__(self, *, reference: Reference, error: ErrorResponse) -> None:
        super().__init__(f"manifest for {reference.familiar} not found: {error.message}")


class RemoteRepositoryNotFound(NotFound):
    def __init__(self, *, reference: Reference, error: ErrorResponse) -> None:
        super().__init__(f"repository {reference.familiar_name} not found: {error.message}")


class PullDenied(NotFound):
    """Access was denied. A NotFound, since private and missing repositories look the same."""

    def __init__(self, *, reference: Reference, error: ErrorResponse) -> None:
        super().__init__(
            f"pull access denied for {reference.familiar_name}, repository does not exist or may "
            f"require 'docker login': {error.message}"
        )


class ManifestCorrupt(DataLoss):
    def __init__(self, *, digest: str) -> None:
        super().__init__(f"manifest verification failed for digest {digest}")


class ManifestBlob(msgspec.Struct, frozen=True):
    """A manifest's exact bytes with their description."""

    descriptor: Descriptor
    data: bytes


class ResolvedManifest(msgspec.Struct, frozen=True):
    """`root` is the root manifest or index; `manifest` is the selected platform's."""

    reference: Reference
    repository: Repository
    root: ManifestBlob
    manifest_blob: ManifestBlob
    manifest: Manifest


StoredManifestLookup = Callable[[Digest], Awaitable[ManifestBlob | None]]


class RepositorySources(Protocol):
    """Provides repositories: `client.Registries`, or the other nodes of a swarm."""

    def iter_repositories(
        self,
        reference: Reference,
        credentials: Credentials,
        *,
        actions: str,
        skip_mirrors: Collection[str] = (),
    ) -> AsyncIterator[Repository]: ...


class ManifestResolver:
    def __init__(self, registries: RepositorySources) -> None:
        self._registries = registries

    async def resolve(
        self,
        reference: Reference,
        *,
        credentials: Credentials,
        platform: Platform | None = None,
        skip_mirrors: Collection[str] = (),
        find_stored: StoredManifestLookup | None = None,
    ) -> ResolvedManifest:
        """Fetch a reference's manifest for a platform, by default the host's.

        `skip_mirrors` has the base URLs of failed mirrors. `find_stored` avoids fetching stored
        manifests. Raises NotFound, Unreachable, ErrorResponse, and Unsupported for an artifact that
        isn't an image.
        """
        failed = set(skip_mirrors)
        while True:
            repository, root = await self.fetch_root(
                reference, credentials=credentials, skip_mirrors=failed, find_stored=find_stored
            )
            try:
                return await _select_manifest(reference, repository, root, platform, find_stored)
            except MIRROR_ERRORS:
                if not repository.endpoint.mirror:
                    raise
                failed.add(repository.endpoint.base)

    async def fetch_root(
        self,
        reference: Reference,
        *,
        credentials: Credentials,
        skip_mirrors: Collection[str] = (),
        find_stored: StoredManifestLookup | None = None,
    ) -> tuple[Repository, ManifestBlob]:
        """Fetch the manifest or index that a reference names, with its repository.

        Skips mirrors that fail. With `find_stored`, a HEAD comes first, and a stored manifest is
        not fetched. Raises NotFound (also for denied access), Unreachable, ErrorResponse.
        """
        target = reference.digest or reference.tag or "latest"
        failure: Exception | None = None
        candidates = self._registries.iter_repositories(
            reference, credentials, actions=PULL_ACTIONS, skip_mirrors=skip_mirrors
        )
        async for repository in candidates:
            try:
                digest = find_stored and await head_manifest(repository, target)
                local = await find_stored(digest) if find_stored and digest else None
                return repository, local or await fetch_manifest(repository, target)
            except MIRROR_ERRORS as error:
                failure = error
                if not repository.endpoint.mirror:
                    break
        if isinstance(failure, ErrorResponse):
            raise translate_registry_error(failure, reference) from failure
        if failure is None:
            raise Unreachable(method="GET", url=reference.familiar, reason="no source is left")
        raise failure

    async def fetch_platforms(
        self, reference: Reference, *, credentials: Credentials
    ) -> tuple[Descriptor, list[Platform]]:
        """Return the descriptor that a reference names, and the platforms that it offers.

        For a single manifest, the platform comes from its config; an invalid config gives none.
        """
        repository, root = await self.fetch_root(reference, credentials=credentials)
        document = _parse_blob(root)
        if isinstance(document, Index):
            platforms = [entry.platform for entry in document.manifests if entry.platform]
            return root.descriptor, platforms
        config = await fetch_small_blob(repository, document.config)
        try:
            return root.descriptor, [msgspec.json.decode(config, type=Platform)]
        except msgspec.MsgspecError:
            return root.descriptor, []

    async def list_tags(self, reference: Reference, *, credentials: Credentials) -> list[str]:
        """Return all tags of a repository, sorted. Raises NotFound if it is missing or denied."""
        sources = self._registries.iter_repositories(reference, credentials, actions=PULL_ACTIONS)
        try:
            return sorted(await list_tags(sources))  # older registries don't sort
        except ErrorResponse as error:
            raise translate_registry_error(error, reference) from error


async def _select_manifest(
    reference: Reference,
    repository: Repository,
    root: ManifestBlob,
    platform: Platform | None,
    find_stored: StoredManifestLookup | None,
) -> ResolvedManifest:
    """Follow indexes from `root` down to the image manifest for the platform, or the host's.

    Stored manifests are not fetched. Raises Unsupported if the result is not a container image, and
    the error of `select_manifest` if no platform matches.
    """
    document = _parse_blob(root)
    blob = root
    depth = 0
    while isinstance(document, Index):  # an index of indexes is legal
        depth += 1
        check_index_depth(depth)
        entry = select_manifest(document, platform or host_platform())
        if (
            find_stored
            and (local := await find_stored(entry.digest))
            and len(local.data) == entry.size
        ):
            blob = ManifestBlob(replace(local.descriptor, platform=entry.platform), local.data)
        else:
            blob = await fetch_manifest(repository, entry.digest, expected=entry)
        document = _parse_blob(blob)
    if (
        config_type := document.config.mediaType
    ) not in mediatypes.CONFIGS | mediatypes.LEGACY_CONFIGS:
        raise Unsupported(f"unsupported media type {config_type}: it isn't a container image")
    return ResolvedManifest(reference, repository, root, blob, document)


async def head_manifest(
    repository: Repository, target: str, *, strict: bool = False
) -> Digest | None:
    """Resolve a tag or digest with HEAD; None if a GET is needed for the digest or error.

    Raises Unreachable and authorization errors. With `strict`, error statuses are retried and
    raised, except those that mean HEAD is unsupported.
    """
    path = f"manifests/{target}"
    expect = (200, 405, 501) if strict else range(200, 600)
    async with repository.request("HEAD", path, headers=ACCEPT_HEADER, expect=expect) as response:
        digest = target if ":" in target else response.headers.get("Docker-Content-Digest", "")
        return _try_parse_digest(digest) if response.status == 200 else None


async def fetch_manifest(
    repository: Repository, target: str, *, expected: Descriptor | None = None
) -> ManifestBlob:
    """Fetch a manifest by tag or digest, and verify its digest and any `expected` size.

    A tag is verified against Docker-Content-Digest, if present. An unknown Content-Type is replaced
    by the document's media type, or else Docker's. Raises ErrorResponse, ManifestCorrupt, and
    InvalidArgument above 4 MiB.
    """
    async with repository.request("GET", f"manifests/{target}", headers=ACCEPT_HEADER) as response:
        data = await read_limited(response, MAX_MANIFEST_BYTES)
        media_type = response.headers.get("Content-Type", "").partition(";")[0].strip()
        header_digest = response.headers.get("Docker-Content-Digest", "")
    digest = sha256_of(data)
    expected_digest = target if ":" in target else _try_parse_digest(header_digest) or digest
    if digest != expected_digest or (expected is not None and expected.size != len(data)):
        raise ManifestCorrupt(digest=expected_digest)
    if media_type not in mediatypes.INDEXES | mediatypes.MANIFESTS | mediatypes.SCHEMA1:
        media_type = _read_media_type(data) or mediatypes.DOCKER_MANIFEST
    platform = expected.platform if expected else None
    descriptor = Descriptor(mediaType=media_type, digest=digest, size=len(data), platform=platform)
    return ManifestBlob(descriptor, data)


async def fetch_small_blob(
    repository: Repository, descriptor: Descriptor, *, limit: int = MAX_MANIFEST_BYTES
) -> bytes:
    """Fetch a blob into memory, and verify its digest.

    Raises ErrorResponse, Unreachable, DataLoss, or InvalidArgument if it exceeds `limit`.
    """
    if descriptor.size > limit:
        raise InvalidArgument(f"blob {descriptor.digest} is too large: {descriptor.size} bytes")
    async with repository.request("GET", f"blobs/{descriptor.digest}") as response:
        data = await read_limited(response, limit)
    if sha256_of(data) != descriptor.digest:
        raise DataLoss(f"image config verification failed for digest {descriptor.digest}")
    return data


def translate_registry_error(error: ErrorResponse, reference: Reference) -> Exception:
    """Convert a registry error to Docker's error for this image; return others unchanged.

    403, DENIED and Docker Hub's 401 become PullDenied, NAME_UNKNOWN becomes
    RemoteRepositoryNotFound, and other missing content becomes RemoteManifestNotFound.
    """
    if reference.domain == DEFAULT_DOMAIN and error.status == 401:
        return PullDenied(reference=reference, error=error)
    if error.status == 403 or error.has_code("DENIED"):
        return PullDenied(reference=reference, error=error)
    if error.has_code("NAME_UNKNOWN"):
        return RemoteRepositoryNotFound(reference=reference, error=error)
    if is_missing(error):
        reported = reference if reference.digest is None else replace(reference, tag=None)
        return RemoteManifestNotFound(reference=reported, error=error)
    return error


def _try_parse_digest(digest: str) -> Digest | None:
    try:
        return parse_digest(digest)
    except InvalidDigest:
        return None


def _read_media_type(data: bytes) -> str | None:
    """Return a JSON document's `mediaType`, or None if it has none or is invalid."""

    class Typed(msgspec.Struct):
        mediaType: str = ""

    try:
        return msgspec.json.decode(data, type=Typed).mediaType or None
    except msgspec.MsgspecError:
        return None


def _parse_blob(blob: ManifestBlob) -> Manifest | Index:
    """Parse a manifest or index, leaving out unsupported entries."""
    return parse_manifest(blob.data, blob.descriptor.mediaType, skip_unsupported=True)
