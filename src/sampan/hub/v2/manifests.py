"""Manifests and tags in the database.

`put` is atomic. In one transaction it checks that all referenced content exists, renews the leases,
stores the manifest and its references, updates the tags and adds an outbox event for each tag.
"""

import time
from collections.abc import Iterable, Sequence

from msgspec import Struct
from sqlalchemy import ColumnElement, Connection, delete, insert, select, update

from sampan.hub.audit.entries import audit_repository
from sampan.hub.db.rows import list_records
from sampan.hub.db.schema import (
    BLOB,
    MANIFEST,
    manifest_references,
    manifests,
    push_events,
    repositories,
    tags,
)
from sampan.hub.retention.rules import check_tag_movable, check_tags_removable
from sampan.hub.v2 import releases
from sampan.hub.v2.documents import ManifestMetadata, PlatformMetadata
from sampan.hub.v2.errors import ManifestBlobUnknown, ManifestUnknown
from sampan.hub.v2.names import is_digest
from sampan.hub.v2.repositories import find_id, get_dialect_insert, get_id, touch_link

# Limits per page of referrers. Each manifest is read because the response includes its annotations.
MAX_REFERRERS = 1000
MAX_REFERRERS_BYTES = 8 << 20


class StoredManifest(Struct, frozen=True):
    """A manifest as it is served."""

    repository_id: int
    digest: str
    media_type: str
    payload: bytes
    touched_ns: int
    is_released: bool


class PushedManifest(Struct, frozen=True):
    """A manifest to store, with its parsed metadata."""

    digest: str
    payload: bytes
    metadata: ManifestMetadata
    platform: PlatformMetadata
    pusher: str | None


def get(connection: Connection, repository: str, reference: str) -> StoredManifest:
    """Return a manifest by tag or digest. Raises ManifestUnknown, also for a missing repository."""
    repository_id = find_id(connection, repository)
    if repository_id is None:
        raise ManifestUnknown(repository, reference)
    columns = (manifests.c.digest, manifests.c.media_type, manifests.c.payload)
    query = select(*columns, manifests.c.touched_ns, manifests.c.is_released).where(
        manifests.c.repository_id == repository_id
    )
    if is_digest(reference):
        query = query.where(manifests.c.digest == reference)
    else:
        digest = select(tags.c.digest).filter_by(repository_id=repository_id, name=reference)
        query = query.where(manifests.c.digest == digest.scalar_subquery())
    row = connection.execute(query).first()
    if row is None:
        raise ManifestUnknown(repository, reference)
    return StoredManifest(repository_id, *row)


def touch(connection: Connection, repository_id: int, digest: str) -> bool:
    """Renew a manifest's lease and clear `is_released`; return False if it is missing."""
    statement = update(manifests).filter_by(repository_id=repository_id, digest=digest)
    renewed = statement.values(touched_ns=time.time_ns(), is_released=False)
    return connection.execute(renewed).rowcount > 0


def put(
    connection: Connection, repository_id: int, pushed: PushedManifest, names: Iterable[str]
) -> bool:
    """Store a manifest and move the tags `names` to it; return whether it adds to the used storage.

    Also sets the repository's update time and makes a pending repository visible. Raises
    ManifestBlobUnknown, naming each missing part, or Denied if an immutable tag would change.
    """
    metadata = pushed.metadata
    missing = [blob for blob in metadata.blobs if not touch_link(connection, repository_id, blob)]
    missing += [
        manifest
        for manifest in metadata.manifests
        if not touch(connection, repository_id, manifest)
    ]
    if missing:
        raise ManifestBlobUnknown(missing)
    now = time.time_ns()
    is_same = (manifests.c.repository_id == repository_id) & (manifests.c.digest == pushed.digest)
    counted = select(manifests.c.digest).where(is_same, ~manifests.c.is_released)
    adds_usage = connection.execute(counted).first() is None
    if not touch(connection, repository_id, pushed.digest):
        _insert(connection, repository_id, pushed, now)
    for name in names:
        _move_tag(connection, repository_id, name, pushed, now)
    connection.execute(
        update(repositories).filter_by(id=repository_id).values(updated_ns=now, is_pending=False)
    )
    return adds_usage


def _insert(connection: Connection, repository_id: int, pushed: PushedManifest, now: int) -> None:
    """Insert the manifest and its references to blobs and child manifests."""
    metadata = pushed.metadata
    platform = pushed.platform
    connection.execute(
        insert(manifests).values(
            repository_id=repository_id,
            digest=pushed.digest,
            media_type=metadata.media_type,
            size=len(pushed.payload),
            payload=pushed.payload,
            subject_digest=metadata.subject,
            artifact_type=metadata.artifact_type[:255],
            config_digest=metadata.config,
            image_size=metadata.image_size,
            os=platform.os,
            architecture=platform.architecture,
            variant=platform.variant,
            pusher=pushed.pusher,
            pushed_ns=now,
            touched_ns=now,
        )
    )
    parent = {"repository_id": repository_id, "manifest_digest": pushed.digest}
    rows = [
        parent | {"kind": kind, "target_digest": target}
        for kind, targets in ((BLOB, metadata.blobs), (MANIFEST, metadata.manifests))
        for target in targets
    ]
    if rows:
        connection.execute(insert(manifest_references), rows)


def _move_tag(
    connection: Connection, repository_id: int, name: str, pushed: PushedManifest, now: int
) -> None:
    """Point the tag at the pushed manifest, and record an audit entry and a push event.

    Does so even if the digest is unchanged. Renews the lease of the tag's previous manifest. Raises
    Denied if an immutable tag would change.
    """
    check_tag_movable(connection, repository_id, name, pushed.digest)
    _touch_tagged(connection, repository_id, name)
    values = {"digest": pushed.digest, "pusher": pushed.pusher, "pushed_ns": now}
    connection.execute(
        get_dialect_insert(connection)(tags)
        .values(repository_id=repository_id, name=name, **values)
        .on_conflict_do_update(index_elements=["repository_id", "name"], set_=values)
    )
    audit_repository(connection, repository_id, "repo.tag.push", tag=name, digest=pushed.digest)
    connection.execute(
        insert(push_events).values(
            repository_id=repository_id,
            tag=name,
            digest=pushed.digest,
            media_type=pushed.metadata.media_type,
            pusher=pushed.pusher,
            time_ns=now,
        )
    )


def _touch_tagged(connection: Connection, repository_id: int, name: str) -> str | None:
    """Reset the age of the manifest that is about to lose this tag; return its digest or None."""
    tagged = select(tags.c.digest).filter_by(repository_id=repository_id, name=name)
    digest: str | None = connection.scalar(tagged)
    if digest is not None:
        touch(connection, repository_id, digest)
    return digest


def remove(
    connection: Connection, repository: str, reference: str, *, release_now: bool = False
) -> None:
    """Delete a tag or, by digest, a manifest and all its tags, and write an audit entry.

    With `release_now`, the freed content stops counting toward the quota and is collected when its
    lease expires. Raises NameUnknown, ManifestUnknown, or Denied for an immutable tag, including
    the tag of an index that contains the manifest.
    """
    repository_id = get_id(connection, repository)
    if not is_digest(reference):
        check_tags_removable(connection, repository_id, [reference])
        if not remove_tag(connection, repository_id, reference, release_now=release_now):
            raise ManifestUnknown(repository, reference)
        return
    conditions = (
        tags.c.repository_id == repository_id,
        match_tags_of_image(repository_id, reference),
    )
    names = connection.scalars(select(tags.c.name).where(*conditions)).all()
    check_tags_removable(connection, repository_id, names)
    key = {"repository_id": repository_id, "digest": reference}
    connection.execute(delete(tags).filter_by(**key))
    if release_now:
        releases.release_manifests(connection, repository_id, [reference])
    if not connection.execute(delete(manifests).filter_by(**key)).rowcount:
        raise ManifestUnknown(repository, reference)
    audit_repository(connection, repository_id, "repo.manifest.delete", digest=reference)


def match_tags_of_image(repository_id: int, digest: str) -> ColumnElement[bool]:
    """Return the SQL condition for tags that point to the image or to an index containing it."""
    indexes = select(manifest_references.c.manifest_digest).filter_by(
        repository_id=repository_id, target_digest=digest, kind=MANIFEST
    )
    return (tags.c.digest == digest) | tags.c.digest.in_(indexes)


def remove_tag(connection: Connection, repository_id: int, name: str, *, release_now: bool) -> bool:
    """Delete a tag and write an audit entry; return False if there is no such tag.

    The manifest's age is reset and it is left to garbage collection; `release_now` releases it if
    nothing else refers to it. Tag immutability is not checked.
    """
    digest = _touch_tagged(connection, repository_id, name)
    connection.execute(delete(tags).filter_by(repository_id=repository_id, name=name))
    if digest is not None:
        audit_repository(connection, repository_id, "repo.tag.delete", tag=name, digest=digest)
    if digest is not None and release_now:
        releases.release_if_unreferenced(connection, repository_id, [digest])
    return digest is not None


def list_tags(
    connection: Connection, repository: str, *, after: str, limit: int | None
) -> Sequence[str]:
    """Return up to `limit` tag names after `after`, sorted by bytes. Raises NameUnknown."""
    repository_id = get_id(connection, repository)
    query = (
        select(tags.c.name)
        .where(tags.c.repository_id == repository_id, tags.c.name > after)
        .order_by(tags.c.name)
        .limit(limit)
    )
    return connection.scalars(query).all()


class Referrer(Struct, frozen=True):
    """A manifest whose subject is another one."""

    digest: str
    media_type: str
    artifact_type: str
    payload: bytes


def list_referrers(
    connection: Connection, repository: str, digest: str, artifact_type: str, *, after: str
) -> tuple[list[Referrer], bool]:
    """Return one page of referrers after the digest `after`, and whether more follow.

    Referrers are sorted by digest and filtered by `artifact_type`, if given. A page is limited by
    MAX_REFERRERS and MAX_REFERRERS_BYTES. A missing repository has none: the specification forbids
    a 404.
    """
    in_repository = manifests.c.repository_id == find_id(connection, repository)
    condition = (
        in_repository & (manifests.c.subject_digest == digest) & (manifests.c.digest > after)
    )
    if artifact_type:
        condition &= manifests.c.artifact_type == artifact_type
    sizes = (
        select(manifests.c.digest, manifests.c.size).where(condition).order_by(manifests.c.digest)
    )
    rows = connection.execute(sizes.limit(MAX_REFERRERS + 1)).all()
    count = size = 0
    for row in rows[:MAX_REFERRERS]:
        size += row.size
        if count and size > MAX_REFERRERS_BYTES:
            break
        count += 1
    page = [row.digest for row in rows[:count]]
    query = (
        select(manifests)
        .where(in_repository, manifests.c.digest.in_(page))
        .order_by(manifests.c.digest)
    )
    return list_records(connection, Referrer, query), len(rows) > count
