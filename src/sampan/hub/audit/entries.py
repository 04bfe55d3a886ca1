"""Audit log storage: one row per action, written in the action's transaction.

    audit_action(connection, "repo.tag.push", "alice/app", tag="v1", digest="sha256:...")

`name` is a repository, an account or an organisation; the owners of its namespace can see the
entry. Names of actions are Docker Hub's where it has one.
"""

import time
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

import msgspec
from msgspec import Struct
from sqlalchemy import ColumnElement, Connection, Row, delete, func, insert, select, true, union_all

from sampan.hub.accounts.schema import access_tokens, organisation_tokens
from sampan.hub.audit.actors import AuditActor, get_actor
from sampan.hub.db.schema import audit_log, namespaces, repositories

# action -> label, description template
ACTIONS: dict[str, tuple[str, str]] = {
    "repo.create": ("Repository created", "created the repository {name}"),
    "repo.delete": ("Repository deleted", "removed the repository {name}"),
    "repo.rename": ("Repository renamed", "renamed the repository {name} to {to}"),
    "repo.change_privacy": ("Privacy changed", "made the repository {name} {visibility}"),
    "repo.edit": ("Description changed", "changed the description of {name}"),
    "repo.rules": ("Rules changed", "changed the tag rules of {name}"),
    "repo.collaborator": ("Collaborator changed", "gave {who} the role {role} on {name}"),
    "repo.webhook": ("Webhook changed", "{change} the webhook {webhook} of {name}"),
    "repo.builds": ("Build rules changed", "changed the automated builds of {name}"),
    "repo.taken": ("Webhook or builds taken over", "gave {what} of {name} from {who} to {to}"),
    "repo.stopped": ("Webhook or builds stopped", "stopped {what} of {name}: {who} lost access"),
    "repo.transfer": ("Repository transferred", "transferred the repository {before} to {to}"),
    "repo.tag.push": ("Tag pushed", "pushed the tag {tag} to {name}"),
    "repo.tag.delete": ("Tag deleted", "removed the tag {tag} from {name}"),
    "repo.manifest.delete": ("Image deleted", "removed the image {digest} from {name}"),
    "repo.pull": ("Private image pulled", "pulled {reference} from {name}"),
    "org.create": ("Organization created", "created the organization {name}"),
    "org.delete": ("Organization deleted", "removed the organization {name}"),
    "org.edit": ("Organization changed", "changed the settings of {name}"),
    "org.member.role": ("Member's role set", "made {who} {role} of {name}"),
    "org.member.invited": ("Person invited", "invited {who} to {name}"),
    "org.member.uninvited": ("Invitation withdrawn", "withdrew the invitation of {who} to {name}"),
    "org.codes": ("2FA requirement changed", "set the 2FA requirement of {name}: {needed}"),
    "org.member.removed": ("Member removed", "removed {who} from {name}"),
    "org.team.create": ("Team created", "created the team {team} of {name}"),
    "org.team.delete": ("Team deleted", "removed the team {team} of {name}"),
    "org.team.member.add": ("Team member added", "added {who} to the team {team} of {name}"),
    "org.team.member.remove": (
        "Team member removed",
        "removed {who} from the team {team} of {name}",
    ),
    "user.login": ("Signed in", "signed in"),
    "user.login.failed": ("Failed sign-in", "tried to sign in as {name} and failed"),
    "user.create": ("Account created", "created the account {name}"),
    "user.invited": ("Person invited to the hub", "invited {who}"),
    "user.uninvited": ("Invitation to the hub withdrawn", "withdrew the invitation of {who}"),
    "user.delete": ("Account deleted", "removed the account {name}"),
    "user.edit": ("Account changed", "changed the account {name}: {change}"),
    "user.password": ("Password changed", "changed the password of {name}"),
    "user.email": ("Email address confirmed", "confirmed the email address of {name}"),
    "user.codes.on": ("2FA enabled", "enabled 2FA for {name}"),
    "user.codes.off": ("2FA disabled", "disabled 2FA for {name}"),
    "user.codes.recovery": ("Recovery code used", "used a recovery code of {name}, {left} left"),
    "user.codes.renewed": ("Recovery codes renewed", "generated new recovery codes for {name}"),
    "user.unlinked": ("SSO unlinked", "unlinked {name} from single sign-on"),
    "user.linked": (
        "SSO linked",
        "linked {name} to single sign-on ({provider})",
    ),
    "token.create": ("Access token created", "created the access token “{label}” of {name}"),
    "token.edit": ("Access token changed", "changed the access token “{label}” of {name}"),
    "token.delete": ("Access token revoked", "revoked the access token “{label}” of {name}"),
}
MAX_VALUE_LENGTH = 255
_BATCH_SIZE = 500


class AuditEntry(Struct, frozen=True):
    """One entry; `actor` is "" for a command on the server, a rule, or an anonymous caller."""

    id: int
    time_ns: int
    action: str
    namespace: str
    name: str
    actor: str
    address: str
    # The label of the access token that was used, or else its ID; "" without a token.
    token: str
    data: Mapping[str, str]

    @property
    def description(self) -> str:
        """The action's template, filled in; "?" for missing data, the action itself if unknown."""
        _, text = ACTIONS.get(self.action, ("", self.action))
        return text.format_map(_PlaceholderDict({**self.data, "name": self.name}))

    @property
    def time(self) -> str:
        """The time as RFC 3339 in UTC, in whole seconds."""
        return f"{datetime.fromtimestamp(self.time_ns // 10**9, UTC):%Y-%m-%dT%H:%M:%SZ}"

    def encode_json(self) -> bytes:
        """Encode the entry as JSON without a newline, with `time` instead of `id` and `time_ns`."""
        names = ("time", "action", "namespace", "name", "actor", "address", "token", "data")
        return msgspec.json.encode({name: getattr(self, name) for name in names})


class _PlaceholderDict(dict[str, str]):
    def __missing__(self, key: str) -> str:
        return "?"


class AuditFilter(Struct, frozen=True):
    """A filter for entries; empty fields don't filter, and `namespace` None is the whole hub."""

    namespace: str | None = None
    action: str = ""
    name: str = ""
    actor: str = ""
    from_ns: int = 0
    to_ns: int = 0

    def to_condition(self) -> ColumnElement[bool]:
        """Return the SQL condition that selects the matching entries.

        `name` also matches names that end in "/NAME". `from_ns` is inclusive and `to_ns` exclusive.
        """
        columns = audit_log.c
        condition: ColumnElement[bool] = true()
        if self.namespace is not None:
            condition &= columns.namespace == self.namespace
        if self.action:
            condition &= columns.action == self.action
        if self.name:
            condition &= (columns.name == self.name) | columns.name.endswith(f"/{self.name}")
        if self.actor:
            condition &= columns.actor == self.actor
        if self.from_ns:
            condition &= columns.time_ns >= self.from_ns
        return condition & (columns.time_ns < self.to_ns) if self.to_ns else condition


def audit_action(
    connection: Connection,
    /,
    action: str,
    name: str,
    *,
    by: AuditActor | None = None,
    **data: object,
) -> None:
    """Add an entry about `name` to the audit log, attributed to `by` or the request's actor.

    The namespace is the first segment of `name`. The actor's token is stored by its label, or else
    its ID. Values are stored as strings, truncated to MAX_VALUE_LENGTH.
    """
    actor = by or get_actor()
    token = ""
    if actor.token_id:
        labels = [
            select(table.c.label).filter_by(id=actor.token_id)
            for table in (access_tokens, organisation_tokens)
        ]
        token = connection.scalar(union_all(*labels)) or actor.token_id
    values = {key: str(value)[:MAX_VALUE_LENGTH] for key, value in data.items()}
    connection.execute(
        insert(audit_log).values(
            time_ns=time.time_ns(),
            action=action,
            namespace=name.partition("/")[0][:MAX_VALUE_LENGTH],
            name=name[:MAX_VALUE_LENGTH],
            actor=actor.name[:MAX_VALUE_LENGTH],
            address=actor.address[:64],
            token=token,
            data=msgspec.json.encode(values).decode(),
        )
    )


def audit_repository(connection: Connection, repository_id: int, action: str, **data: Any) -> None:
    """Add an entry about a repository to the audit log."""
    audit_action(connection, action, get_repository_path(connection, repository_id), **data)


def get_repository_path(connection: Connection, repository_id: int) -> str:
    """Return the repository's "namespace/name". Raises NoResultFound for an unknown ID."""
    row = connection.execute(
        select(namespaces.c.name, repositories.c.name)
        .join_from(repositories, namespaces)
        .where(repositories.c.id == repository_id)
    ).one()
    return "/".join(row)


def _make_entry(row: Row[Any]) -> AuditEntry:
    values = row._asdict()
    return AuditEntry(**{**values, "data": msgspec.json.decode(row.data, type=dict[str, str])})


def list_entries(
    connection: Connection, audit_filter: AuditFilter, *, limit: int = 25, offset: int = 0
) -> tuple[list[AuditEntry], int]:
    """Return one page of entries, newest first, and the total count.

    A namespace shows only entries since its creation: its name may have been somebody else's.
    """
    condition = audit_filter.to_condition()
    if audit_filter.namespace is not None:
        created = select(namespaces.c.created_ns).filter_by(name=audit_filter.namespace)
        condition &= audit_log.c.time_ns >= created.scalar_subquery()
    count = select(func.count()).select_from(audit_log).where(condition)
    query = select(audit_log).where(condition).order_by(audit_log.c.id.desc())
    rows = connection.execute(query.limit(limit).offset(offset))
    return [_make_entry(row) for row in rows], connection.execute(count).scalar_one()


def list_after(connection: Connection, audit_filter: AuditFilter, after: int) -> list[AuditEntry]:
    """Return up to `_BATCH_SIZE` matching entries with IDs above `after`, oldest first."""
    condition = audit_filter.to_condition() & (audit_log.c.id > after)
    query = select(audit_log).where(condition).order_by(audit_log.c.id).limit(_BATCH_SIZE)
    return [_make_entry(row) for row in connection.execute(query)]


def prune(connection: Connection, before_ns: int) -> int:
    """Delete the audit entries older than `before_ns`, and return their number."""
    return connection.execute(delete(audit_log).where(audit_log.c.time_ns < before_ns)).rowcount


def group_actions() -> Iterator[tuple[str, list[tuple[str, str]]]]:
    """Yield each action prefix, such as "repo", with the names and labels of its actions."""
    for group in dict.fromkeys(action.partition(".")[0] for action in ACTIONS):
        yield (
            group,
            [(name, texts[0]) for name, texts in ACTIONS.items() if name.startswith(group + ".")],
        )
