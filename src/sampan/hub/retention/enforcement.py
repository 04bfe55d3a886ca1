"""Enforcement of retention rules, evaluated and applied in one transaction per repository.

Only tags are deleted; garbage collection deletes their images later.
"""

import logging
import time

from msgspec import Struct
from sqlalchemy import Connection, select

from sampan.hub.accounts.quota_settings import DefaultQuotas, find_quota
from sampan.hub.db import schema
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.schema import MANIFEST, manifest_references, namespaces, repositories, tags
from sampan.hub.retention import rules
from sampan.hub.retention.retention import (
    RetentionCandidate,
    RetentionRule,
    TagDecision,
    decide,
    find_subject_digest,
)
from sampan.hub.v2 import manifests
from sampan.lib.log import fields

log = logging.getLogger(__name__)

MAX_PREVIEW_REPOSITORIES = 50  # repositories on one page


class RepositoryRetention(Struct, frozen=True):
    """A repository with the retention rule that applies to it."""

    id: int
    path: str
    rule: RetentionRule


def list_repository_rules(connection: Connection, path: str = "") -> list[RepositoryRetention]:
    """Return the repositories below `path` that have a rule, their own or their namespace's.

    `path` is NAMESPACE[/REPOSITORY], or "" for all. The result is sorted by path.
    """
    namespace, _, name = path.partition("/")
    query = select(
        repositories.c.id,
        namespaces.c.name,
        repositories.c.name.label("repository"),
        repositories.c.retention,
        namespaces.c.retention.label("inherited"),
    ).join(namespaces, namespaces.c.id == repositories.c.namespace_id)
    query = query.where(repositories.c.retention.is_not(None) | namespaces.c.retention.is_not(None))
    if namespace:
        query = query.where(namespaces.c.name == namespace)
    if name:
        query = query.where(repositories.c.name == name)
    targets = []
    for row in connection.execute(query.order_by(namespaces.c.name, repositories.c.name)):
        rule = rules.parse_retention(row.retention or row.inherited)
        if rule:
            targets.append(RepositoryRetention(row.id, f"{row.name}/{row.repository}", rule))
    return targets


def preview(connection: Connection, repository_id: int, rule: RetentionRule) -> list[TagDecision]:
    """Return the rule's decision for each tag of the repository, without removing any."""
    condition = tags.c.repository_id == repository_id
    columns = (tags.c.name, tags.c.digest, tags.c.pushed_ns, tags.c.pulled_ns)
    candidates = [
        RetentionCandidate(*row) for row in connection.execute(select(*columns).where(condition))
    ]
    index_images: dict[str, set[str]] = {}
    references = select(
        manifest_references.c.manifest_digest, manifest_references.c.target_digest
    ).filter_by(repository_id=repository_id, kind=MANIFEST)
    for index, image in connection.execute(references):
        index_images.setdefault(index, set()).add(image)
    immutable = rules.read_immutable(connection, repository_id)
    existing: set[str] = set()
    if any(find_subject_digest(tag.name) for tag in candidates):
        digests = select(schema.manifests.c.digest).where(
            schema.manifests.c.repository_id == repository_id
        )
        existing.update(connection.scalars(digests))
    return decide(
        candidates,
        rule,
        time.time_ns(),
        immutable=immutable,
        index_children=index_images,
        existing_digests=existing,
    )


def preview_namespace(
    connection: Connection, name: str, rule: RetentionRule
) -> dict[str, list[TagDecision]]:
    """Preview a rule for the namespace's repositories without a rule of their own, by path.

    Covers only the first MAX_PREVIEW_REPOSITORIES by name, and no pending ones.
    """
    all_repositories = select(repositories.c.id, repositories.c.name).join(
        namespaces, namespaces.c.id == repositories.c.namespace_id
    )
    query = all_repositories.where(
        namespaces.c.name == name, repositories.c.retention.is_(None), ~repositories.c.is_pending
    )
    rows = connection.execute(
        query.order_by(repositories.c.name).limit(MAX_PREVIEW_REPOSITORIES)
    ).all()
    return {f"{name}/{row.name}": preview(connection, row.id, rule) for row in rows}


def list_expired_tags(connection: Connection, path: str) -> dict[str, list[str]]:
    """Return, by repository, the tags under `path` that retention rules would remove.

    Every repository with a rule is included, possibly with an empty list.
    """
    return {
        target.path: [
            decision.tag.name
            for decision in preview(connection, target.id, target.rule)
            if not decision.kept_by
        ]
        for target in list_repository_rules(connection, path)
    }


class RetentionEnforcer:
    """Removes tags by rule. Blocks."""

    def __init__(self, database: HubDatabase, quotas: DefaultQuotas) -> None:
        self._database = database
        self._quotas = quotas

    def apply(self, path: str = "") -> dict[str, list[str]]:
        """Remove the tags under `path` that no rule keeps; log and return them by repository.

        Repositories that lose no tags are omitted.
        """
        removed: dict[str, list[str]] = {}
        for target in self._database.read_now(list_repository_rules, path):
            if names := self._database.write_now(self._remove_expired, target=target):
                removed[target.path] = names
                log.info(fields("tags removed by rule", repository=target.path, count=len(names)))
        return removed

    def _remove_expired(self, connection: Connection, target: RepositoryRetention) -> list[str]:
        """Lock the repository, remove the tags that its rule doesn't keep, and return them.

        If the namespace has a quota, their content is released immediately.
        """
        # Pushes also write this row, so the lock keeps tags from moving before they are deleted.
        row = select(repositories.c.id).filter_by(id=target.id)
        connection.execute(row.with_for_update())
        expired = [
            decision.tag.name
            for decision in preview(connection, target.id, target.rule)
            if not decision.kept_by
        ]
        has_quota = find_quota(connection, target.path.partition("/")[0], self._quotas) is not None
        for name in expired:
            manifests.remove_tag(connection, target.id, name, release_now=has_quota)
        return expired
