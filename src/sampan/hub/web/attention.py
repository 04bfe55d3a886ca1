"""Find the webhooks, builds and replications that need an administrator, each with its page.

An entry disappears automatically when the next delivery, build, poll or replication succeeds.
"""

import time
from collections.abc import Iterator
from functools import cache

from msgspec import Struct
from sqlalchemy import Connection, func, select

from sampan.hub.accounts import users
from sampan.hub.accounts.permissions import Right, decide
from sampan.hub.accounts.repository_access import read_access_context
from sampan.hub.automation.builds.queue import BuildStatus
from sampan.hub.automation.ownership_transfer import list_automations
from sampan.hub.automation.rights import can_act
from sampan.hub.automation.schema import build_sources, builds, webhook_deliveries, webhooks
from sampan.hub.automation.webhooks.deliveries import DELIVERED, FAILED
from sampan.hub.db.schema import namespaces, repositories
from sampan.hub.replication.rules import list_rules

# A release's tag is never built again, so its failure expires.
BUILD_FAILURE_TTL_NS = 30 * 86400 * 10**9
_PATH = (namespaces.c.name + "/" + repositories.c.name).label("path")
_FAILED_STATES = (BuildStatus.FAILED, BuildStatus.ERROR)


class AutomationFailure(Struct, frozen=True):
    """One failure. `tail` is the URL suffix that leads from the repository's page to the details.

    Replication failures have no `path`. `time_ns` is 0 for a state that has no time.
    """

    title: str
    path: str
    tail: str
    reason: str
    time_ns: int = 0


def list_failures(connection: Connection) -> list[AutomationFailure]:
    """Return all failures, the newest first."""
    sources = (
        _list_failed_webhooks,
        _list_failed_builds,
        _list_failed_polls,
        _list_failed_replications,
        _list_stopped,
    )
    problems = [problem for source in sources for problem in source(connection)]
    return sorted(problems, key=lambda problem: -problem.time_ns)


def _list_failed_webhooks(connection: Connection) -> Iterator[AutomationFailure]:
    """Yield the active webhooks whose last delivery failed or is being tried again."""
    attempted = webhook_deliveries.alias()
    last = (
        select(attempted.c.id)
        .where(attempted.c.webhook_id == webhooks.c.id)
        .where(attempted.c.state.in_((DELIVERED, FAILED)) | (attempted.c.attempts > 1))
        .order_by(attempted.c.created_ns.desc())
        .limit(1)
        .correlate(webhooks)
        .scalar_subquery()
    )
    delivery = webhook_deliveries.c
    rows = connection.execute(
        select(
            _PATH, webhooks.c.id, webhooks.c.name, delivery.state, delivery.tag, delivery.created_ns
        )
        .join_from(webhooks, repositories)
        .join(namespaces)
        .join(webhook_deliveries, delivery.id == last)
        .where(webhooks.c.is_active, delivery.state != DELIVERED)
    )
    for row in rows:
        outcome = "failed" if row.state == FAILED else "is being retried"
        reason = f"the delivery for {row.tag} {outcome}"
        yield AutomationFailure(
            f"Webhook {row.name}", row.path, f"/webhooks/{row.id}", reason, row.created_ns
        )


def _list_failed_builds(connection: Connection) -> Iterator[AutomationFailure]:
    """Yield the tags whose last finished, uncancelled build of the past 30 days failed."""
    last = (
        select(func.max(builds.c.id))
        .where(builds.c.state.in_((BuildStatus.SUCCESS, *_FAILED_STATES)))
        .where(builds.c.created_ns > time.time_ns() - BUILD_FAILURE_TTL_NS)
        .group_by(builds.c.repository_id, builds.c.tag)
        .correlate(None)
    )
    rows = connection.execute(
        select(_PATH, builds.c.id, builds.c.tag, builds.c.reason, builds.c.created_ns)
        .join_from(builds, repositories)
        .join(namespaces)
        .where(builds.c.id.in_(last), builds.c.state.in_(_FAILED_STATES))
    )
    for path, build_id, tag, reason, time_ns in rows:
        yield AutomationFailure(f"Build of {tag}", path, f"/builds/{build_id}", reason, time_ns)


def _list_failed_polls(connection: Connection) -> Iterator[AutomationFailure]:
    """Yield the sources with polling enabled whose last poll failed."""
    rows = connection.execute(
        select(_PATH, build_sources.c.poll_error, build_sources.c.polled_ns)
        .join_from(build_sources, repositories)
        .join(namespaces)
        .where(build_sources.c.poll_s > 0, build_sources.c.poll_error != "")
    )
    for path, reason, time_ns in rows:
        yield AutomationFailure("Git source", path, "/builds", reason, time_ns)


def _list_failed_replications(connection: Connection) -> Iterator[AutomationFailure]:
    """Yield the replication rules whose last run failed, unless they are running again."""
    for rule in list_rules(connection):
        if rule.state == "failed":
            yield AutomationFailure(f"Copy {rule.name}", "", "", rule.problem, rule.ended_ns)


def _list_stopped(connection: Connection) -> Iterator[AutomationFailure]:
    """Yield the active webhooks and sources whose holder may no longer change the repository."""

    @cache
    def can_change_all(holder: str, namespace: str) -> bool:  # saves a check of each repository
        account = users.find(connection, holder)
        if account is None:
            return holder == namespace  # the organisation itself
        _, context = read_access_context(connection, users.Principal(account), namespace, "")
        return decide(context, Right.CREATE).allowed

    for automation in list_automations(connection):
        holder = automation.holder
        if can_change_all(holder, automation.namespace) or can_act(
            connection, holder, automation.repository_id
        ):
            continue
        tail = f"/webhooks/{automation.webhook_id}" if automation.webhook_id else "/builds"
        reason = f"stopped: {holder} may no longer change the repository"
        yield AutomationFailure(
            automation.title[0].upper() + automation.title[1:], automation.path, tail, reason
        )
