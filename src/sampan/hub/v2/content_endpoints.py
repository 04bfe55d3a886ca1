"""Endpoints that read, store and delete blobs and manifests."""

import time
from urllib.parse import urlencode

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.hub.storage.driver import BlobMissing
from sampan.hub.v2 import documents, manifests, repositories
from sampan.hub.v2.blobs import LEASE_RENEWAL_DIVISOR
from sampan.hub.v2.calls import RegistryCall
from sampan.hub.v2.documents import MAX_PAYLOAD_BYTES, ManifestMetadata, PlatformMetadata
from sampan.hub.v2.errors import API_VERSION_HEADERS, DigestInvalid, ManifestTooLarge
from sampan.hub.v2.manifests import PushedManifest, StoredManifest
from sampan.hub.v2.names import check_digest, check_tag, compute_digest, get_algorithm, is_digest
from sampan.hub.v2.serving import is_not_modified, make_not_modified_response
from sampan.oci import mediatypes

MAX_CONFIG_BYTES = 4 << 20
MAX_TAGS_PER_PUSH = 32  # in one request by digest


async def read_blob(call: RegistryCall) -> web.StreamResponse:
    """Serve a blob; a HEAD request also renews its lease. Raises BlobUnknown."""
    await call.require("pull")
    digest = check_digest(call.target.item)
    is_for_push = call.request.method == "HEAD"  # clients send HEAD before they skip an upload
    size = await call.parts.blobs.get_size(call.target.repository, digest, renew_lease=is_for_push)
    return await call.parts.sender.send(call.request, digest, size)


async def delete_blob(call: RegistryCall) -> web.StreamResponse:
    """Unlink a blob from the repository; respond with 202 and its digest.

    Raises NameUnknown, BlobUnknown, or OperationUnsupported if a manifest references it.
    """
    await call.require("delete")
    digest = check_digest(call.target.item)
    await call.parts.blobs.unlink(call.target.repository, digest)
    return web.Response(
        status=202, headers={**API_VERSION_HEADERS, "Docker-Content-Digest": digest}
    )


def _read_reference(call: RegistryCall) -> str:
    """Return the tag or digest from the request's path. Raises TagInvalid or DigestInvalid."""
    item = call.target.item
    return check_digest(item) if is_digest(item) else check_tag(item)


async def read_manifest(call: RegistryCall) -> web.StreamResponse:
    """Serve a manifest with its digest and ETag, or 304. Raises ManifestUnknown.

    GET counts as a pull, even for a 304; HEAD renews the lease. The Accept header is ignored.
    """
    await call.require("pull")
    reference = _read_reference(call)
    manifest = await call.parts.database.read(manifests.get, call.target.repository, reference)
    if call.request.method == "HEAD":
        await _renew_lease(call, manifest)
    else:
        call.parts.pulls.count(manifest.repository_id, reference)
    if is_not_modified(call.request, manifest.digest):
        return make_not_modified_response(manifest.digest)
    headers = {
        **API_VERSION_HEADERS,
        "Content-Type": manifest.media_type,
        "Docker-Content-Digest": manifest.digest,
        "ETag": f'"{manifest.digest}"',
    }
    return web.Response(body=manifest.payload, headers=headers)


async def _renew_lease(call: RegistryCall, manifest: StoredManifest) -> None:
    """Renew a manifest's lease once a quarter of it has elapsed, unless it is released.

    A client that sent HEAD may skip pushing the manifest.
    """
    lease_ns = call.parts.lease_s * 1_000_000_000
    if (
        not manifest.is_released
        and manifest.touched_ns < time.time_ns() - lease_ns // LEASE_RENEWAL_DIVISOR
    ):
        await call.parts.database.write(manifests.touch, manifest.repository_id, manifest.digest)


async def put_manifest(call: RegistryCall) -> web.StreamResponse:
    """Validate and store a manifest and update its tags, creating the repository if needed.

    Responds with 201, Location and digest, plus OCI-Subject and, for a push by digest, OCI-Tag.
    Raises a RegistryFailure for invalid or missing content or a full disk, StorageQuotaExceeded if
    the quota is exceeded, and Denied if an immutable tag would change.
    """
    pusher = await call.require("push")
    reference = _read_reference(call)
    payload = await _read_body(call.request)
    call.parts.disk_space.check(len(payload))  # it goes into the database
    digest = compute_digest(payload, get_algorithm(reference) if is_digest(reference) else "sha256")
    if is_digest(reference) and digest != reference:
        raise DigestInvalid(reference, f"content has the digest {digest}")
    tags = _read_tags(call, reference)
    metadata = documents.parse_manifest(payload, call.request.headers.get("Content-Type", ""))
    platform = await _read_platform(call, metadata)
    pushed = PushedManifest(digest, payload, metadata, platform, pusher)

    def store(connection: Connection) -> None:
        if manifests.put(connection, call.ensure_repository(connection), pushed, tags):
            call.parts.quotas.make_check(call.target.repository)(connection)

    await call.parts.database.write(store)
    response = web.Response(status=201, headers=API_VERSION_HEADERS)
    response.headers["Location"] = call.path("manifests", digest)
    response.headers["Docker-Content-Digest"] = digest
    if metadata.subject:
        response.headers["OCI-Subject"] = metadata.subject
    if is_digest(reference):
        for tag in tags:
            response.headers.add("OCI-Tag", tag)
    return response


def _read_tags(call: RegistryCall, reference: str) -> list[str]:
    """Return the tags to set: `reference`, or the `tag` parameters if it is a digest.

    Duplicates and tags beyond MAX_TAGS_PER_PUSH are silently dropped. Raises TagInvalid.
    """
    if not is_digest(reference):
        return [reference]
    tags = [check_tag(tag) for tag in call.request.query.getall("tag", [])]
    return list(dict.fromkeys(tags))[:MAX_TAGS_PER_PUSH]


async def _read_body(request: web.Request) -> bytes:
    """Read a manifest from the request. Raises ManifestTooLarge before more is read."""
    if (request.content_length or 0) > MAX_PAYLOAD_BYTES:
        raise ManifestTooLarge(MAX_PAYLOAD_BYTES)
    payload = bytearray()
    while data := await request.content.readany():
        payload += data
        if len(payload) > MAX_PAYLOAD_BYTES:
            raise ManifestTooLarge(MAX_PAYLOAD_BYTES)
    return bytes(payload)


async def _read_platform(call: RegistryCall, metadata: ManifestMetadata) -> PlatformMetadata:
    """Read the platform from the image's config blob.

    It is empty for an index or artifact, and if the config is missing, invalid or over
    MAX_CONFIG_BYTES.
    """
    digest = metadata.config
    if digest is None or metadata.config_media_type not in mediatypes.CONFIGS:
        return PlatformMetadata()
    link = await call.parts.database.read(repositories.find_link, call.target.repository, digest)
    if link is None or not 0 < link.size <= MAX_CONFIG_BYTES:
        return PlatformMetadata()
    try:
        config = await call.parts.workers.run(_read_whole_blob, call, digest, link.size)
    except BlobMissing:
        return PlatformMetadata()
    return documents.read_platform(config)


def _read_whole_blob(call: RegistryCall, digest: str, size: int) -> bytes:
    with call.parts.storage.open(digest, 0, size) as stream:
        return stream.read(size)


async def delete_manifest(call: RegistryCall) -> web.StreamResponse:
    """Delete a tag or, by digest, a manifest and all its tags.

    Responds with 202. If the namespace has a quota or disk space is low, the content is released
    immediately. Raises NameUnknown, ManifestUnknown, or Denied for an immutable tag.
    """
    await call.require("delete")
    reference = _read_reference(call)
    is_disk_low = call.parts.disk_space.is_low()
    await call.parts.database.write(
        lambda connection: manifests.remove(
            connection,
            call.target.repository,
            reference,
            release_now=is_disk_low
            or call.parts.quotas.has_quota(connection, call.target.repository),
        )
    )
    return web.Response(status=202, headers=API_VERSION_HEADERS)


async def list_referrers(call: RegistryCall) -> web.StreamResponse:
    """Return one page of the manifests whose subject is the digest, as an OCI index.

    `?artifactType=` filters and sets OCI-Filters-Applied. `?last=` continues a listing, and a Link
    header names the next page.
    """
    await call.require("pull")
    digest = check_digest(call.target.item)
    artifact_type = call.query("artifactType")
    referrers, has_more = await call.parts.database.read(
        manifests.list_referrers,
        call.target.repository,
        digest,
        artifact_type,
        after=call.query("last"),
    )
    entries = []
    for referrer in referrers:
        entry: dict[str, object] = {
            "mediaType": referrer.media_type,
            "digest": referrer.digest,
            "size": len(referrer.payload),
        }
        if referrer.artifact_type:
            entry["artifactType"] = referrer.artifact_type
        if annotations := documents.read_annotations(referrer.payload):
            entry["annotations"] = annotations
        entries.append(entry)
    index = {"schemaVersion": 2, "mediaType": mediatypes.OCI_INDEX, "manifests": entries}
    headers = {**API_VERSION_HEADERS, "Content-Type": mediatypes.OCI_INDEX}
    if artifact_type:
        headers["OCI-Filters-Applied"] = "artifactType"
    if has_more:
        query = {"last": referrers[-1].digest} | (
            {"artifactType": artifact_type} if artifact_type else {}
        )
        headers["Link"] = f'<{call.path("referrers", digest)}?{urlencode(query)}>; rel="next"'
    return web.Response(body=msgspec.json.encode(index), headers=headers)
