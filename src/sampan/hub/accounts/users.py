"""Accounts in the database. Every function runs inside the caller's transaction.

Removing an account removes its sessions, tokens, memberships and stars. An account that owns
repositories, or is the last owner of an organisation, cannot be removed.
"""

import secrets
import time
from typing import Any

from msgspec import Struct
from sqlalchemy import ColumnElement, Connection, Select, func, insert, or_, select, update

from sampan.errors import Conflict, NotFound
from sampan.hub.accounts.limits import RepositoryLimit, find_scope
from sampan.hub.accounts.login_tables import (
    LDAP,
    OIDC,
    confirmed_addresses,
    outside_logins,
    second_factors,
)
from sampan.hub.accounts.names import OFFICIAL_NAMESPACE, check_email
from sampan.hub.accounts.ownership import (
    LastOwner,
    NamespaceTaken,
    check_deletable,
    create_namespace,
    list_sole_ownerships,
    remove_namespace,
    select_is_private,
)
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.accounts.schema import accounts, stars
from sampan.hub.audit.entries import audit_action
from sampan.hub.db.rows import find_record, get_namespace_name, list_page, list_records, make_record
from sampan.hub.db.schema import USER, namespaces, repositories


class Account(Struct, frozen=True):
    id: int
    name: str
    full_name: str
    email: str
    is_admin: bool
    is_active: bool
    private_by_default: bool
    # A random security stamp. Changing it revokes the account's sessions and signed tokens.
    stamp: str
    password_hash: str | None
    created_ns: int
    last_login_ns: int | None
    has_codes: bool = False  # two-factor authentication is enabled
    by_ldap: bool = False  # the LDAP directory verifies the password
    by_oidc: bool = False  # signs in with OpenID Connect

    def __repr__(self) -> str:  # never a hash in a log line
        return f"Account({self.name!r})"

    @property
    def is_ownerless(self) -> bool:
        """True if nobody can sign in to the account."""
        return self.password_hash is None and not (self.by_ldap or self.by_oidc)

    @property
    def satisfies_two_factor(self) -> bool:
        """True if the account uses two-factor authentication or only OpenID Connect."""
        return self.has_codes or self.has_no_password

    @property
    def has_no_password(self) -> bool:
        """True if OpenID Connect is the only way to sign in."""
        return self.by_oidc and not self.by_ldap and self.password_hash is None


class Principal(Struct, frozen=True):
    """The sender of a request: an account (None: anonymous), perhaps under an access token.

    `scope`, `token_id` and `limits` are the token's; without one they are None, "" and empty.
    `stamp` goes into long-lived tokens made for the caller: it changes with the password and names
    the access token. `is_organisation`: the token is an organisation's, and `account` represents
    the organisation.
    """

    account: Account | None = None
    scope: TokenScope | None = None
    token_id: str = ""
    limits: tuple[RepositoryLimit, ...] = ()
    is_organisation: bool = False

    @property
    def stamp(self) -> str:
        """Return "SECURITY_STAMP:TOKEN_ID", by which signed tokens are revoked.

        Either part may be empty.
        """
        return f"{self.account.stamp if self.account else ''}:{self.token_id}"

    @property
    def id(self) -> int | None:
        return self.account.id if self.account else None

    @property
    def name(self) -> str:
        return self.account.name if self.account else ""

    def get_scope_for(self, path: str) -> TokenScope | None:
        """Return the access token's scope for one repository; None without a token."""
        return find_scope(self.limits, path) if self.limits else self.scope

    @property
    def is_admin(self) -> bool:
        """True for an administrator, unless an access token with a smaller scope is used."""
        return (
            self.account is not None
            and self.account.is_admin
            and self.scope in (None, TokenScope.ADMIN)
        )

    @property
    def can_write(self) -> bool:
        """True if signed in, and not by a read-only access token."""
        return self.account is not None and self.scope in (None, TokenScope.WRITE, TokenScope.ADMIN)


ANONYMOUS = Principal()


class UserNotFound(NotFound):
    def __init__(self, name: str) -> None:
        super().__init__(f"no such user: {name}")


def make_stamp() -> str:
    """Generate an account's security stamp: 16 random hex digits."""
    return secrets.token_hex(8)


def create(
    connection: Connection,
    name: str,
    *,
    password_hash: str | None,
    email: str = "",
    full_name: str = "",
    is_admin: bool = False,
) -> Account:
    """Create an account and its namespace, with the hub's default visibility and an audit entry.

    `full_name` is truncated to 100 characters. Raises InvalidField, or NamespaceTaken, also for the
    name `library`.
    """
    check_email(email)
    if name == OFFICIAL_NAMESPACE:
        raise NamespaceTaken(name)
    namespace_id = create_namespace(connection, name, USER)
    connection.execute(
        insert(accounts).values(
            id=namespace_id,
            password_hash=password_hash,
            stamp=make_stamp(),
            private_by_default=select_is_private(),
            email=email,
            full_name=full_name[:100],
            is_admin=is_admin,
        )
    )
    audit_action(connection, "user.create", name)
    return get(connection, name)


def _select_accounts() -> Select[Any]:
    """Select all accounts, with the derived columns that `Account` needs."""
    factor = second_factors.c
    has_codes = select(factor.account_id).where(factor.account_id == accounts.c.id, factor.is_on)
    return select(
        accounts,
        namespaces.c.name,
        namespaces.c.created_ns,
        has_codes.exists().label("has_codes"),
        _match_linked(LDAP).label("by_ldap"),
        _match_linked(OIDC).label("by_oidc"),
    ).join(namespaces, namespaces.c.id == accounts.c.id)


def _match_linked(provider: str) -> ColumnElement[bool]:
    """Build the SQL condition that an account has a login at this external provider."""
    link = outside_logins.c
    condition = (link.account_id == accounts.c.id) & (link.provider == provider)
    return select(link.account_id).where(condition).exists()


def find(connection: Connection, name: str) -> Account | None:
    return find_record(connection, Account, _select_accounts().where(namespaces.c.name == name))


def find_by_id(connection: Connection, account_id: int) -> Account | None:
    return find_record(connection, Account, _select_accounts().where(accounts.c.id == account_id))


def find_by_email(connection: Connection, email: str) -> Account | None:
    """Find the account that confirmed this address, or else the only one that has it.

    Ignores letter case. Returns None if several accounts qualify.
    """
    confirmed_ids = _list_confirmed_ids(connection, email)
    matches = list_by_email(connection, email)
    candidates = [account for account in matches if account.id in confirmed_ids] or matches
    return candidates[0] if len(candidates) == 1 else None


def list_by_email(connection: Connection, email: str) -> list[Account]:
    """Return the accounts with this address, ignoring case: confirmed first, then by ID."""
    rows = connection.execute(
        _select_accounts().where(func.lower(accounts.c.email) == email.lower())
    )
    confirmed_ids = _list_confirmed_ids(connection, email)
    matches = (make_record(Account, row) for row in rows)
    return sorted(matches, key=lambda account: (account.id not in confirmed_ids, account.id))


def _list_confirmed_ids(connection: Connection, email: str) -> set[int]:
    """Return the ids of the accounts that have confirmed this email address."""
    columns = confirmed_addresses.c
    query = select(columns.account_id).where(func.lower(columns.email) == email.lower())
    return set(connection.scalars(query))


def list_by_ids(connection: Connection, ids: Select[tuple[int]]) -> list[Account]:
    return list_records(connection, Account, _select_accounts().where(accounts.c.id.in_(ids)))


def get(connection: Connection, name: str) -> Account:
    """Return the account. Raises UserNotFound."""
    account = find(connection, name)
    if account is None:
        raise UserNotFound(name)
    return account


def list_accounts(
    connection: Connection, *, search: str = "", limit: int = 1000, offset: int = 0
) -> tuple[list[Account], int]:
    """Return one page of accounts, sorted by name, and the total match count.

    `search` matches a substring of the name, or of the full name ignoring case.
    """
    condition = or_(
        namespaces.c.name.contains(search, autoescape=True),
        func.lower(accounts.c.full_name).contains(search.lower(), autoescape=True),
    )
    query = _select_accounts().where(condition).order_by(namespaces.c.name)
    return list_page(connection, Account, query, limit, offset)


def set_password(connection: Connection, account_id: int, password_hash: str) -> None:
    """Set the password, revoke all sessions and refresh tokens, and write an audit entry.

    Raises Conflict for an LDAP account.
    """
    account = find_by_id(connection, account_id)
    if account is not None and account.by_ldap:
        raise Conflict(
            f"the password of {account.name} is managed by the identity provider",
            hint="change it there, or unlink the account first",
        )
    _update(connection, account_id, password_hash=password_hash, stamp=make_stamp())
    audit_action(connection, "user.password", get_namespace_name(connection, account_id))


def replace_password_hash(
    connection: Connection, account_id: int, password_hash: str | None
) -> None:
    """Store a new hash of the same password, or None if the directory checks it. Keeps sessions."""
    _update(connection, account_id, password_hash=password_hash)


def revoke_sessions(connection: Connection, account_id: int) -> None:
    """Revoke the account's sessions and refresh tokens; access tokens stay valid."""
    _update(connection, account_id, stamp=make_stamp())


def record_login(connection: Connection, account_id: int) -> None:
    """Set the account's last login time to now."""
    _update(connection, account_id, last_login_ns=time.time_ns())


def set_profile(
    connection: Connection,
    account_id: int,
    *,
    full_name: str,
    email: str,
    private_by_default: bool,
) -> None:
    """Update the profile and write an audit entry.

    Raises InvalidField for an invalid address. `full_name` and `email` are stripped, and
    `full_name` is truncated to 100 characters.
    """
    _update(
        connection,
        account_id,
        full_name=full_name.strip()[:100],
        email=check_email(email.strip()),
        private_by_default=private_by_default,
    )
    audit_action(
        connection, "user.edit", get_namespace_name(connection, account_id), change="profile"
    )


def set_flags(
    connection: Connection,
    account_id: int,
    *,
    is_admin: bool | None = None,
    is_active: bool | None = None,
    reason: str = "",
) -> None:
    """Set the flags that are not None, with an audit entry for each; disabling revokes sessions.

    `reason` is added to the entry for `is_active`.
    """
    if is_admin is not None:
        _update(connection, account_id, is_admin=is_admin)
        change = "administrator" if is_admin else "no administrator"
        audit_action(
            connection, "user.edit", get_namespace_name(connection, account_id), change=change
        )
    if is_active is not None:
        extra = {} if is_active else {"stamp": make_stamp()}
        _update(connection, account_id, is_active=is_active, **extra)
        change = "enabled" if is_active else "disabled"
        change += f" ({reason})" if reason else ""
        audit_action(
            connection, "user.edit", get_namespace_name(connection, account_id), change=change
        )


def _update(connection: Connection, account_id: int, **values: object) -> None:
    connection.execute(update(accounts).filter_by(id=account_id).values(**values))


def remove(connection: Connection, name: str) -> None:
    """Delete the account and write an audit entry.

    Raises UserNotFound, OwnsRepositories, UsedByReplicationRule, LastOwner.
    """
    account = get(connection, name)
    check_deletable(connection, name, account.id)
    for organisation in list_sole_ownerships(connection, account.id):
        raise LastOwner(name, organisation)
    starred = repositories.c.id.in_(select(stars.c.repository_id).filter_by(account_id=account.id))
    connection.execute(
        update(repositories).where(starred).values(star_count=repositories.c.star_count - 1)
    )
    remove_namespace(connection, account.id)
    audit_action(connection, "user.delete", name)
