"""Download of an image's attestations: provenance and SBOMs.

BuildKit stores attestations in the image index, as manifests that refer to their subject. A pull
fetches them so that they can be inspected and pushed. If that fails, the pull still succeeds, and a
later push requests them again.
"""

from contextlib import suppress

from sampan.errors import SampanError
from sampan.lib.concurrency.workers import Workers
from sampan.oci.descriptor import Descriptor
from sampan.oci.manifest import Manifest, parse_manifest
from sampan.registry.resolver import ResolvedManifest, fetch_manifest, fetch_small_blob
from sampan.store.attestations import list_attestation_entries
from sampan.store.content import ContentStore
from sampan.store.leases import Lease

MAX_STATEMENT_BYTES = 64 << 20


async def fetch_attestations(
    resolved: ResolvedManifest, content: ContentStore, lease: Lease, workers: Workers
) -> None:
    """Fetch the missing attestations of the pulled platform; ignore failures.

    Their blobs are stored and added to `lease`. The first SampanError ends the download; other
    errors propagate.
    """

    async def store(data: bytes, descriptor: Descriptor) -> None:
        await workers.run(content.put, data, descriptor.digest)

    root = resolved.root
    document = parse_manifest(root.data, root.descriptor.mediaType, skip_unsupported=True)
    entries = list_attestation_entries(document, resolved.manifest_blob.descriptor.digest)

    async def fetch(entry: Descriptor) -> None:
        lease.add_content(entry.digest)
        if await workers.run(content.has, entry.digest):
            return
        blob = await fetch_manifest(resolved.repository, entry.digest, expected=entry)
        document = parse_manifest(blob.data, entry.mediaType)
        if isinstance(document, Manifest):
            for part in (document.config, *document.layers):
                lease.add_content(part.digest)
                limit = MAX_STATEMENT_BYTES
                await store(await fetch_small_blob(resolved.repository, part, limit=limit), part)
        await store(blob.data, entry)  # last, so that a stored manifest implies stored blobs

    with suppress(SampanError):
        for entry in entries:  # one at a time: each may be large, and an index may list thousands
            await fetch(entry)
