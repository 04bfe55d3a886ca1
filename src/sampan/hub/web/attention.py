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
from sampan.hub.accounts.repository_access import read_standing
from sampan.hub.automation.builds.queue import BuildStatus
from sampan.hub.automation.handover import list_automated
from sampan.hub.automation.rights import can_act
from sampan.hub.automation.schema import build_sources, builds, webhook_deliveries, webhooks
from sampan.hub.automation.webhooks.deliveries import DELIVERED, FAILED
from sampan.hub.db.schema import namespaces, repositories
from sampan.hub.replication.rules import list_rules

BUILDS_FOR_NS = 30 * 86400 * 10**9  # a release's tag is never built again, so its failure expires
_PATH = (namespaces.c.name + "/" + repositories.c.name).label("path")
_BROKEN = (BuildStatus.FAILED, BuildStatus.ERROR)


class Trouble(Struct, frozen=True):
    """One failure. `tail` is the path from the repository's page to the details.

    Replication failures have no `path`. `time_ns` is 0 for a state that has no time.
    """

    title: str
    path: str
    tail: str
    reason: str
    time_ns: int = 0


def list_troubles(connection: Connection) -> list[Trouble]:
    """Return all failures, the newest first."""
    sources = (_list_webhooks, _list_builds, _list_polls, _list_copies, _list_stopped)
    problems = [problem for source in sources for problem in source(connection)]
    return sorted(problems, key=lambda problem: -problem.time_ns)


def _list_webhooks(connection: Connection) -> Iterator[Trouble]:
    """Yield the active webhooks whose last delivery failed or is being tried again."""
    tried = webhook_deliveries.alias()
    last = (
        select(tried.c.id)
        .where(tried.c.webhook_id == webhooks.c.id)
        .where(tried.c.state.in_((DELIVERED, FAILED)) | (tried.c.attempts > 1))
        .order_by(tried.c.created_ns.desc())
        .limit(1)
        .correlate(webhooks)
        .scalar_subquery()
    )
    sent = webhook_deliveries.c
    rows = connection.execute(
        select(_PATH, webhooks.c.id, webhooks.c.name, sent.state, sent.tag, sent.created_ns)
        .join_from(webhooks, repositories)
        .join(namespaces)
        .join(webhook_deliveries, sent.id == last)
        .where(webhooks.c.is_active, sent.state != DELIVERED)
    )
    for row in rows:
        outcome = "failed" if row.state == FAILED else "is being retried"
        reason = f"the delivery for {row.tag} {outcome}"
        yield Trouble(
            f"Webhook {row.name}", row.path, f"/webhooks/{row.id}", reason, row.created_ns
        )


def _list_builds(connection: Connection) -> Iterator[Trouble]:
    """Yield the tags whose last finished build failed."""
    last = (
        select(func.max(builds.c.id))
        .where(builds.c.state.in_((BuildStatus.SUCCESS, *_BROKEN)))
        .where(builds.c.created_ns > time.time_ns() - BUILDS_FOR_NS)
        .group_by(builds.c.repository_id, builds.c.tag)
        .correlate(None)
    )
    rows = connection.execute(
        select(_PATH, builds.c.id, builds.c.tag, builds.c.reason, builds.c.created_ns)
        .join_from(builds, repositories)
        .join(namespaces)
        .where(builds.c.id.in_(last), builds.c.state.in_(_BROKEN))
    )
    for path, number, tag, reason, time_ns in rows:
        yield Trouble(f"Build of {tag}", path, f"/builds/{number}", reason, time_ns)


def _list_polls(connection: Connection) -> Iterator[Trouble]:
    rows = connection.execute(
        select(_PATH, build_sources.c.poll_error, build_sources.c.polled_ns)
        .join_from(build_sources, repositories)
        .join(namespaces)
        .where(build_sources.c.poll_s > 0, build_sources.c.poll_error != "")
    )
    for path, reason, time_ns in rows:
        yield Trouble("Git source", path, "/builds", reason, time_ns)


def _list_copies(connection: Connection) -> Iterator[Trouble]:
    for rule in list_rules(connection):
        if rule.state == "failed":
            yield Trouble(f"Copy {rule.name}", "", "", rule.problem, rule.ended_ns)


def _list_stopped(connection: Connection) -> Iterator[Trouble]:
    """Yield the webhooks and sources whose holder has lost the right to them."""

    @cache
    def can_change_all(holder: str, namespace: str) -> bool:  # saves a check of each repository
        account = users.find(connection, holder)
        if account is None:
            return holder == namespace  # the organisation itself
        _, facts = read_standing(connection, users.Principal(account), namespace, "")
        return decide(facts, Right.CREATE).allowed

    for automation in list_automated(connection):
        holder = automation.holder
        if can_change_all(holder, automation.namespace) or can_act(
            connection, holder, automation.repository_id
        ):
            continue
        tail = f"/webhooks/{automation.webhook_id}" if automation.webhook_id else "/builds"
        reason = f"stopped: {holder} may no longer change the repository"
        yield Trouble(
            automation.title[0].upper() + automation.title[1:], automation.path, tail, reason
        )
