"""Suspension of accounts whose users were removed from the identity provider.

The hub periodically looks up its linked users in the directory. Accounts of missing users are
disabled, which blocks their sessions and access tokens, and are re-enabled if the user returns.

If users cannot be looked up (OpenID Connect, or LDAP without `bind-dn`), an account is suspended
after `again-days` without a sign-in, until the next sign-in. Access token use does not count,
because a user who has left may still have the tokens.
"""

import time
from collections.abc import Mapping, Sequence

from msgspec import Struct
from sqlalchemy import ColumnElement, Connection, select, update

from sampan.hub.accounts import access_tokens, users
from sampan.hub.accounts.login_tables import OIDC, outside_logins
from sampan.hub.accounts.schema import accounts, organisations, team_members, teams
from sampan.hub.accounts.users import Account
from sampan.hub.db.schema import namespaces
from sampan.hub.sso import identities
from sampan.hub.sso.identities import AdmissionRules, Person
from sampan.hub.sso.settings import TeamRule

DAY_NS = 24 * 3600 * 10**9
WARNING_DAYS = 3  # days between the warning and the suspension


class AccountChange(Struct, frozen=True):
    """An account that differs from the directory; `person` is None if they have left."""

    account_id: int
    person: Person | None


def list_linked(connection: Connection, provider: str) -> dict[str, str]:
    """Return the names of the accounts linked to the provider, by subject."""
    rows = connection.execute(
        select(outside_logins.c.subject, namespaces.c.name)
        .join(namespaces, namespaces.c.id == outside_logins.c.account_id)
        .where(outside_logins.c.provider == provider)
    )
    return {row.subject: row.name for row in rows}


def find_changes(
    connection: Connection, rules: AdmissionRules, users_by_subject: Mapping[str, Person | None]
) -> list[AccountChange]:
    """Find the accounts in `users_by_subject` that differ from the directory.

    These are active accounts whose person is None or whose mapped teams differ, and suspended
    accounts whose person has returned.
    """
    mapped, members = read_mapped_teams(connection, rules.teams)
    rows = connection.execute(
        select(outside_logins, accounts.c.is_active)
        .join(accounts, accounts.c.id == outside_logins.c.account_id)
        .where(outside_logins.c.provider == rules.provider)
    )
    changes = []
    for row in rows:
        if row.subject not in users_by_subject:  # linked after the directory was queried
            continue
        person = users_by_subject[row.subject]
        if person is None:
            differs = row.is_active
        else:
            desired = {
                rule.team for rule in rules.teams if rule.group.lower() in (person.groups or ())
            }
            teams_changed = desired & mapped != members.get(row.account_id, set())
            differs = row.is_gone or (row.is_active and teams_changed)
        if differs:
            changes.append(AccountChange(row.account_id, person))
    return changes


def read_mapped_teams(
    connection: Connection, rules: Sequence[TeamRule]
) -> tuple[set[str], dict[int, set[str]]]:
    """Return the rules' teams whose organisations exist, and those teams by member ID."""
    names = {rule.team.partition("/")[0] for rule in rules}
    owners = connection.execute(
        select(namespaces.c.name)
        .join(organisations, organisations.c.id == namespaces.c.id)
        .where(namespaces.c.name.in_(names))
    )
    existing = set(owners.scalars())
    mapped = {rule.team for rule in rules if rule.team.partition("/")[0] in existing}
    rows = connection.execute(
        select(team_members.c.account_id, namespaces.c.name, teams.c.name.label("team"))
        .join(teams, teams.c.id == team_members.c.team_id)
        .join(namespaces, namespaces.c.id == teams.c.organisation_id)
        .where(namespaces.c.name.in_(existing))
    )
    members: dict[int, set[str]] = {}
    for row in rows:
        if (path := f"{row.name}/{row.team}") in mapped:
            members.setdefault(row.account_id, set()).add(path)
    return mapped, members


def apply_change(connection: Connection, rules: AdmissionRules, change: AccountChange) -> None:
    """Suspend the account if its user was removed; else lift any suspension and sync teams.

    Also records a remaining user as seen now. Does nothing for a deleted account.
    """
    account = users.find_by_id(connection, change.account_id)
    if account is None:
        return
    if change.person is None:
        suspend_until_seen(
            connection, rules.provider, account, "not in the company's directory any more"
        )
        return
    identities.record_seen(connection, rules.provider, account)
    identities.sync_teams(connection, account, change.person.groups, rules.teams)


def suspend_unconfirmed(connection: Connection, provider: str, days: int) -> None:
    """Suspend the active accounts that the provider has not confirmed for `days`.

    Skips accounts with a refresh token or a local password and, for OpenID Connect, those that also
    use LDAP.
    """
    for account in _list_unconfirmed(connection, provider, days):
        suspend_until_seen(connection, provider, account, f"no sign-in for {days} days")


def mark_due_warnings(connection: Connection, provider: str, days: int) -> list[Account]:
    """Return the accounts with usable access tokens that will be suspended in `WARNING_DAYS`.

    Marks them as warned, so each is returned once. The caller sends the warning.
    """
    if days <= WARNING_DAYS:
        return []
    unseen = _list_unconfirmed(
        connection, provider, days - WARNING_DAYS, ~outside_logins.c.is_warned
    )
    unseen = [account for account in unseen if access_tokens.list_tokens(connection, account.id)[2]]
    ids = [account.id for account in unseen]
    condition = (outside_logins.c.provider == provider) & outside_logins.c.account_id.in_(ids)
    connection.execute(update(outside_logins).where(condition).values(is_warned=True))
    return unseen


def _list_unconfirmed(
    connection: Connection, provider: str, days: int, *conditions: ColumnElement[bool]
) -> list[Account]:
    """Return the active accounts that weren't seen for `days` and have no refresh token.

    Excludes accounts with a local password and, for OpenID Connect, those that also use LDAP.
    """
    link = outside_logins.c
    is_overdue = (link.seen_ns < time.time_ns() - days * DAY_NS) & link.refresh_token.is_(None)
    unseen = select(link.account_id).where(link.provider == provider, is_overdue, *conditions)
    return [
        account
        for account in users.list_by_ids(connection, unseen)
        if account.is_active
        and account.password_hash is None
        and not (provider == OIDC and account.by_ldap)
    ]


def suspend_until_seen(
    connection: Connection, provider: str, account: Account, reason: str
) -> None:
    """Disable an active account until `record_seen` is called for it.

    Revokes its sessions and writes `reason` to the audit log. Does nothing if it is already
    disabled.
    """
    if not account.is_active:
        return
    condition = (outside_logins.c.provider == provider) & (
        outside_logins.c.account_id == account.id
    )
    connection.execute(update(outside_logins).where(condition).values(is_gone=True))
    users.set_flags(connection, account.id, is_active=False, reason=reason)
