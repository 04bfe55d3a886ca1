"""What removals set free under a quota: it counts no more at once, and is collected later.

A manifest that nothing keeps any more, and the links to the blobs that it needed, are marked
`is_released`. They stay where they are for the length of a lease, so that pulls and pushes under
way end well, and gc takes them then, whatever age it leaves to other untagged manifests. A push
that relies on one takes the mark away in the same transaction (`touched_ns` is renewed there): it
counts again, and is checked against the quota.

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

IN_ONE_QUERY = 1000  # parameters


def release(connection: Connection, repository_id: int, digests: Sequence[str]) -> None:
    """These manifests have lost a tag: those that nothing else keeps are let go."""
    let_go(connection, repository_id, _unkept(connection, repository_id, digests))


def list_untagged(connection: Connection, repository_id: int) -> list[str]:
    """Images that only their digest leads to: their tags were moved, or they never had one."""
    mine = (manifests.c.repository_id == repository_id) & ~manifests.c.is_released
    return list(connection.scalars(select(manifests.c.digest).where(mine, is_unkept())))


def let_go(connection: Connection, repository_id: int, digests: Sequence[str]) -> None:
    """These manifests count no more, nor does what only they kept: images, signatures, blobs."""
    waiting = list(digests)
    while waiting:
        some, waiting = waiting[:IN_ONE_QUERY], waiting[IN_ONE_QUERY:]
        _mark(connection, repository_id, some)
        waiting += _unkept(connection, repository_id, _kept_by(connection, repository_id, some))


def release_unneeded(connection: Connection, repository_id: int) -> None:
    """Of a push that ended early: blobs that no manifest of the repository needs."""

    connection.execute(
        update(repository_blobs)
        .where(repository_blobs.c.repository_id == repository_id, ~is_referenced())
        .values(is_released=True)
    )


def is_referenced() -> Exists:
    """Return a condition on `repository_blobs`: a manifest of the repository refers to the blob."""
    return exists().where(
        manifest_references.c.repository_id == repository_blobs.c.repository_id,
        manifest_references.c.target_digest == repository_blobs.c.digest,
        manifest_references.c.kind == BLOB,
    )


def is_counted() -> ColumnElement[bool]:
    """A condition on `repository_blobs`. A blob may have been let go with one of its manifests."""
    needed = is_referenced().where(
        manifests.c.repository_id == manifest_references.c.repository_id,
        manifests.c.digest == manifest_references.c.manifest_digest,
        ~manifests.c.is_released,
    )
    return ~repository_blobs.c.is_released | needed


def _mark(connection: Connection, repository_id: int, digests: Sequence[str]) -> None:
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
            repository_blobs.c.digest.in_(_targets(repository_id, digests, BLOB)),
        )
        .values(**values)
    )


def _targets(repository_id: int, digests: Sequence[str], kind: str) -> Select[tuple[str]]:
    return select(manifest_references.c.target_digest).where(
        manifest_references.c.repository_id == repository_id,
        manifest_references.c.manifest_digest.in_(digests),
        manifest_references.c.kind == kind,
    )


def _kept_by(connection: Connection, repository_id: int, digests: Sequence[str]) -> list[str]:
    """What these contain, and what is attached to them."""
    attached = select(manifests.c.digest).where(
        manifests.c.repository_id == repository_id, manifests.c.subject_digest.in_(digests)
    )
    contained = _targets(repository_id, digests, MANIFEST)
    return [row.target_digest for row in connection.execute(contained.union(attached))]


def _unkept(connection: Connection, repository_id: int, digests: Sequence[str]) -> list[str]:
    found: list[str] = []
    for start in range(0, len(digests), IN_ONE_QUERY):
        wanted = manifests.c.digest.in_(digests[start : start + IN_ONE_QUERY])
        query = select(manifests.c.digest).where(
            manifests.c.repository_id == repository_id, wanted, ~manifests.c.is_released
        )
        found += connection.execute(query.where(is_unkept())).scalars()
    return found


def is_unkept() -> ColumnElement[bool]:
    """A condition on `manifests`: no tag, no index and no subject keeps it."""
    tagged = exists().where(
        tags.c.repository_id == manifests.c.repository_id, tags.c.digest == manifests.c.digest
    )
    index, subject = manifests.alias("holder"), manifests.alias("subject")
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
