"""Release removed content under a quota: it stops counting immediately, and is collected later.

An unreferenced manifest, and the links to its blobs, are marked `is_released`. They are retained
for one lease period so that running pulls and pushes succeed. Garbage collection then deletes them,
regardless of the age limit for other untagged manifests. A push that relies on one removes the mark
in the same transaction: the content counts again, and is checked against the quota.

Without a quota nothing is marked: removed tags leave their manifests for `untagged_age_s`.
"""

import time
from collections.abc import Sequence

from sqlalchemy import ColumnElement, Connection, Exists, Select, exists, select, update

from sampan.hub.db.schema import (
    BLOB,
    MANIFEST,
    manifest_references,
    manifests,
    repository_blobs,
    tags,
)

MAX_QUERY_PARAMETERS = 1000  # parameters


def release_if_unreferenced(
    connection: Connection, repository_id: int, digests: Sequence[str]
) -> None:
    """Release the given manifests if they are unreferenced. Call after removing a tag."""
    release_manifests(
        connection, repository_id, _filter_unreferenced(connection, repository_id, digests)
    )


def list_untagged(connection: Connection, repository_id: int) -> list[str]:
    """Return the digests of unreleased manifests that no tag, index or subject retains."""
    condition = (manifests.c.repository_id == repository_id) & ~manifests.c.is_released
    return list(
        connection.scalars(
            select(manifests.c.digest).where(condition, match_unreferenced_manifest())
        )
    )


def release_manifests(connection: Connection, repository_id: int, digests: Sequence[str]) -> None:
    """Release the manifests with the images, signatures and blobs that only they kept."""
    pending = list(digests)
    while pending:
        batch = pending[:MAX_QUERY_PARAMETERS]
        pending = pending[MAX_QUERY_PARAMETERS:]
        _mark_released(connection, repository_id, batch)
        pending += _filter_unreferenced(
            connection, repository_id, _list_dependents(connection, repository_id, batch)
        )


def release_unreferenced_blobs(connection: Connection, repository_id: int) -> None:
    """Release the repository's blobs that none of its manifests refers to."""

    connection.execute(
        update(repository_blobs)
        .where(repository_blobs.c.repository_id == repository_id, ~match_referenced_link())
        .values(is_released=True)
    )


def match_referenced_link() -> Exists:
    """Return a condition on `repository_blobs`: a manifest of the repository refers to the blob."""
    return exists().where(
        manifest_references.c.repository_id == repository_blobs.c.repository_id,
        manifest_references.c.target_digest == repository_blobs.c.digest,
        manifest_references.c.kind == BLOB,
    )


def match_counted_link() -> ColumnElement[bool]:
    """Return a condition on `repository_blobs`: not released, or needed by a counted manifest."""
    needed = match_referenced_link().where(
        manifests.c.repository_id == manifest_references.c.repository_id,
        manifests.c.digest == manifest_references.c.manifest_digest,
        ~manifests.c.is_released,
    )
    return ~repository_blobs.c.is_released | needed


def _mark_released(connection: Connection, repository_id: int, digests: Sequence[str]) -> None:
    """Mark the manifests and their blob links as released, and restart their leases."""
    values = {"is_released": True, "touched_ns": time.time_ns()}
    connection.execute(
        update(manifests)
        .where(manifests.c.repository_id == repository_id, manifests.c.digest.in_(digests))
        .values(**values)
    )
    connection.execute(
        update(repository_blobs)
        .where(
            repository_blobs.c.repository_id == repository_id,
            repository_blobs.c.digest.in_(_select_targets(repository_id, digests, BLOB)),
        )
        .values(**values)
    )


def _select_targets(repository_id: int, digests: Sequence[str], kind: str) -> Select[tuple[str]]:
    """Build the query for the blobs or manifests (`kind`) that these manifests refer to."""
    return select(manifest_references.c.target_digest).where(
        manifest_references.c.repository_id == repository_id,
        manifest_references.c.manifest_digest.in_(digests),
        manifest_references.c.kind == kind,
    )


def _list_dependents(
    connection: Connection, repository_id: int, digests: Sequence[str]
) -> list[str]:
    """Return the manifests that these contain or that are attached to them."""
    attached = select(manifests.c.digest).where(
        manifests.c.repository_id == repository_id, manifests.c.subject_digest.in_(digests)
    )
    contained = _select_targets(repository_id, digests, MANIFEST)
    return [row.target_digest for row in connection.execute(contained.union(attached))]


def _filter_unreferenced(
    connection: Connection, repository_id: int, digests: Sequence[str]
) -> list[str]:
    """Return the manifests among `digests` that are unreferenced and not yet released."""
    unreferenced: list[str] = []
    for start in range(0, len(digests), MAX_QUERY_PARAMETERS):
        in_batch = manifests.c.digest.in_(digests[start : start + MAX_QUERY_PARAMETERS])
        query = select(manifests.c.digest).where(
            manifests.c.repository_id == repository_id, in_batch, ~manifests.c.is_released
        )
        unreferenced += connection.scalars(query.where(match_unreferenced_manifest()))
    return unreferenced


def match_unreferenced_manifest() -> ColumnElement[bool]:
    """Return a condition on `manifests`: no tag, no index and no subject keeps it."""
    tagged = exists().where(
        tags.c.repository_id == manifests.c.repository_id, tags.c.digest == manifests.c.digest
    )
    index = manifests.alias("holder")
    subject = manifests.alias("subject")
    contained = exists().where(
        manifest_references.c.repository_id == manifests.c.repository_id,
        manifest_references.c.target_digest == manifests.c.digest,
        manifest_references.c.kind == MANIFEST,
        index.c.repository_id == manifest_references.c.repository_id,
        index.c.digest == manifest_references.c.manifest_digest,
        ~index.c.is_released,
    )
    attached = exists().where(
        subject.c.repository_id == manifests.c.repository_id,
        subject.c.digest == manifests.c.subject_digest,
        ~subject.c.is_released,
    )
    return ~tagged & ~contained & ~attached
