"""One-time links that expire: the secret is in the URL, its SHA-256 hash in the database.

    confirm      confirms an account's email address              3 days
    password     sets a new password                               1 hour
    invitation   makes its holder a member, or lets them sign up   7 days

Changing an account's email address invalidates its links. Changing the password also invalidates a
password link.
"""

import time
import uuid

from msgspec import Struct
from sqlalchemy import Connection, delete, insert, select, update

from sampan.errors import NotFound
from sampan.hub.accounts.login_tables import confirmed_addresses, login_links
from sampan.hub.accounts.passwords import hash_secret, make_secret
from sampan.hub.accounts.users import Account, find_by_id, set_password
from sampan.hub.audit.actors import AuditActor, get_actor
from sampan.hub.audit.entries import audit_action
from sampan.hub.db.rows import get_record

CONFIRM = "confirm"
PASSWORD = "password"  # noqa: S105 - a kind of link
INVITATION = "invitation"
TTL_S = {CONFIRM: 3 * 24 * 3600, PASSWORD: 3600, INVITATION: 7 * 24 * 3600}


class OneTimeLink(Struct, frozen=True):
    id: str
    kind: str
    account_id: int | None
    # The account's security stamp at creation; for an invitation, the inviter's access token ID.
    stamp: str
    email: str
    organisation_id: int | None
    role: str
    team: str
    inviter: str
    created_ns: int
    expires_ns: int


class LinkExpired(NotFound):
    def __init__(self) -> None:
        super().__init__("this link has expired or was already used: request a new one")


def create(connection: Connection, kind: str, **values: object) -> str:
    """Create a link with the columns `values` and return its secret. Deletes expired links."""
    secret = make_secret()
    connection.execute(delete(login_links).where(login_links.c.expires_ns <= time.time_ns()))
    values |= {"id": str(uuid.uuid4()), "kind": kind, **_make_secret_columns(secret, kind)}
    connection.execute(insert(login_links).values(values))
    return secret


def renew(connection: Connection, link: OneTimeLink, **values: object) -> str:
    """Give the link a new secret, expiry and `values`, and return the secret."""
    secret = make_secret()
    values |= _make_secret_columns(secret, link.kind)
    connection.execute(update(login_links).filter_by(id=link.id).values(values))
    return secret


def _make_secret_columns(secret: str, kind: str) -> dict[str, object]:
    """Return the columns `fingerprint`, `created_ns` (now) and `expires_ns` (from TTL_S)."""
    now = time.time_ns()
    expires_ns = now + TTL_S[kind] * 10**9
    return {"fingerprint": hash_secret(secret), "created_ns": now, "expires_ns": expires_ns}


def create_for_account(connection: Connection, kind: str, account: Account) -> str:
    """Create a link for the account, replacing its older ones of this kind; return the secret."""
    connection.execute(delete(login_links).filter_by(account_id=account.id, kind=kind))
    values = {"account_id": account.id, "stamp": account.stamp, "email": account.email}
    return create(connection, kind, **values)


def get_by_secret(connection: Connection, kind: str, secret: str) -> OneTimeLink:
    """Return the link with this secret. Raises LinkExpired if it is unknown or expired."""
    condition = (login_links.c.fingerprint == hash_secret(secret)) & (login_links.c.kind == kind)
    query = select(login_links).where(condition, login_links.c.expires_ns > time.time_ns())
    return get_record(connection, OneTimeLink, query, LinkExpired)


def get_account(connection: Connection, kind: str, secret: str) -> Account:
    """Return the account that a valid link is for.

    Raises LinkExpired if the link is unknown or expired, or the email address has changed. A
    password link also fails if the account is disabled or its `stamp` has changed.
    """
    link = get_by_secret(connection, kind, secret)
    account = find_by_id(connection, link.account_id) if link.account_id else None
    if account is None or account.email != link.email:
        raise LinkExpired
    if kind == PASSWORD and (account.stamp != link.stamp or not account.is_active):
        raise LinkExpired
    return account


def remove(connection: Connection, kind: str, secret: str) -> None:
    """Delete the one-time link of this kind that has this secret."""
    fingerprint = hash_secret(secret)
    connection.execute(delete(login_links).filter_by(fingerprint=fingerprint, kind=kind))


def confirm_address(connection: Connection, secret: str) -> Account:
    """Consume the link, confirm the email address and return the account. Raises LinkExpired."""
    account = get_account(connection, CONFIRM, secret)
    remove(connection, CONFIRM, secret)
    set_confirmed(connection, account)
    return account


def set_confirmed(connection: Connection, account: Account) -> None:
    """Mark the account's current email address as confirmed, and write an audit entry.

    Idempotent, apart from the audit entry.
    """
    connection.execute(delete(confirmed_addresses).filter_by(account_id=account.id))
    connection.execute(
        insert(confirmed_addresses).values(account_id=account.id, email=account.email)
    )
    audit_action(
        connection, "user.email", account.name, by=AuditActor(get_actor().address, account.name)
    )


def is_confirmed(connection: Connection, account: Account) -> bool:
    """Return whether the account's current email address is confirmed."""
    columns = confirmed_addresses.c
    query = select(columns.email).where(columns.account_id == account.id)
    return bool(account.email) and connection.scalar(query) == account.email


def reset_password(connection: Connection, secret: str, password_hash: str) -> Account:
    """Consume a password link and set the password, which ends the account's sessions.

    Returns the account as it was before the change. Raises LinkExpired.
    """
    account = get_account(connection, PASSWORD, secret)
    remove(connection, PASSWORD, secret)
    set_password(connection, account.id, password_hash)
    return account
