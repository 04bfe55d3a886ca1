"""Referrers: the signatures, SBOMs and other manifests that have an image as their subject.

Registries list them at `referrers/DIGEST`, in pages. Older registries have an index at the tag
`sha256-...` instead, which clients maintain: see "Unavailable Referrers API" in the
distribution specification. Two clients that add to it at once may lose an entry.
"""

import msgspec

from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.manifest import Index, encode
from sampan.registry.client import Repository, is_missing
from sampan.registry.failures import ErrorResponse
from sampan.registry.pagination import read_pages
from sampan.registry.resolver import fetch_manifest


class Referrers(msgspec.Struct, frozen=True):
    """A manifest's referrers; `by_tag` means that the registry has no referrers API."""

    entries: tuple[Descriptor, ...]
    by_tag: bool = False


class _Page(msgspec.Struct, frozen=True):
    manifests: tuple[Descriptor, ...]


def format_fallback_tag(digest: str) -> str:
    """Return the fallback tag of the index that lists the digest's referrers."""
    algorithm, _, encoded = digest.partition(":")
    return f"{algorithm[:32]}-{encoded[:64]}"


async def list_referrers(repository: Repository, digest: str) -> Referrers:
    """Return a manifest's referrers, by the API or the fallback tag.

    The tag is used if the API responds with 4xx, 501 or invalid JSON. Raises ErrorResponse for
    other errors.
    """
    referrers: tuple[Descriptor, ...] = ()
    try:
        async for _, page in read_pages(repository, f"referrers/{digest}"):
            referrers += msgspec.json.decode(page.body, type=_Page).manifests
    except ErrorResponse as error:
        if error.status >= 500 and error.status != 501:
            raise
        return Referrers(await _read_fallback_index(repository, digest), by_tag=True)
    except msgspec.MsgspecError:  # some servers respond to any path with an HTML page
        return Referrers(await _read_fallback_index(repository, digest), by_tag=True)
    return Referrers(referrers)


async def _read_fallback_index(repository: Repository, digest: str) -> tuple[Descriptor, ...]:
    """Return the referrers of `digest` from its fallback tag; none if missing or not an index."""
    try:
        index_blob = await fetch_manifest(repository, format_fallback_tag(digest))
        return msgspec.json.decode(index_blob.data, type=_Page).manifests
    except ErrorResponse as error:
        if is_missing(error):
            return ()
        raise
    except msgspec.MsgspecError:  # another image has this tag
        return ()


async def add_referrers(
    repository: Repository, digest: str, entries: tuple[Descriptor, ...]
) -> None:
    """Add the entries to the fallback tag's index, unless the registry has the referrers API.

    Entries that are already listed are skipped; if all are, nothing is pushed.
    """
    existing = await list_referrers(repository, digest)
    existing_digests = {entry.digest for entry in existing.entries}
    missing = tuple(entry for entry in entries if entry.digest not in existing_digests)
    if not (missing and existing.by_tag):
        return
    index = Index(mediaType=mediatypes.OCI_INDEX, manifests=existing.entries + missing)
    async with repository.request(
        "PUT",
        f"manifests/{format_fallback_tag(digest)}",
        headers={"Content-Type": mediatypes.OCI_INDEX},
        body=encode(index),
        expect=(200, 201, 202),
    ):
        pass
