"""Links that are good for one thing, once, for a while: the secret is in the address, its
fingerprint in the database.

    confirm      that an e-mail address is the account's              3 days
    password     sets a new password                                  1 hour
    invitation   makes its finder a member, or lets them sign up      7 days

One of an account dies with the account's stamp (a new password) and with its e-mail address.
"""

import uuid

from sqlalchemy import Connection, delete, insert, select, update

from sampan.errors import NotFound
from sampan.hub.accounts.login_tables import confirmed_addresses, login_links
from sampan.hub.accounts.passwords import fingerprint, new_session_id
from sampan.hub.accounts.users import Account, find_by_id, now_ns, set_password
from sampan.hub.audit.asking import Asker, current
from sampan.hub.audit.entries import note
from sampan.hub.db.rows import make_record
from sampan.lib.dataclass import dataclass

CONFIRM, PASSWORD, INVITATION = "confirm", "password", "invitation"
LIFE_S = {CONFIRM: 3 * 24 * 3600, PASSWORD: 3600, INVITATION: 7 * 24 * 3600}


@dataclass(frozen=True, slots=True)
class Link:
    id: str
    kind: str
    account_id: int | None
    stamp: str
    email: str
    organisation_id: int | None
    role: str
    team: str
    inviter: str
    created_ns: int
    expires_ns: int


class LinkOver(NotFound):
    def __init__(self) -> None:
        super().__init__("this link was used already, or is too old: ask for a new one")


def create(connection: Connection, kind: str, **values: object) -> str:
    """The secret. Links that are over are cleared away."""
    now, secret = now_ns(), new_session_id()
    connection.execute(delete(login_links).where(login_links.c.expires_ns <= now))
    connection.execute(
        insert(login_links).values(
            id=str(uuid.uuid4()),
            fingerprint=fingerprint(secret),
            kind=kind,
            created_ns=now,
            expires_ns=now + LIFE_S[kind] * 10**9,
            **values,
        )
    )
    return secret


def create_for(connection: Connection, kind: str, account: Account) -> str:
    """In the place of older ones of this kind."""
    mine = (login_links.c.account_id == account.id) & (login_links.c.kind == kind)
    connection.execute(delete(login_links).where(mine))
    values = {"account_id": account.id, "stamp": account.stamp, "email": account.email}
    return create(connection, kind, **values)


def renew(connection: Connection, link: Link, **values: object) -> str:
    """Give the link a new secret, which is returned, a new end and new `values`."""
    now, secret = now_ns(), new_session_id()
    connection.execute(
        update(login_links)
        .where(login_links.c.id == link.id)
        .values(
            fingerprint=fingerprint(secret),
            created_ns=now,
            expires_ns=now + LIFE_S[link.kind] * 10**9,
            **values,
        )
    )
    return secret


def find(connection: Connection, kind: str, secret: str) -> Link:
    """Raises LinkOver."""
    wanted = (login_links.c.fingerprint == fingerprint(secret)) & (login_links.c.kind == kind)
    row = connection.execute(
        select(login_links).where(wanted, login_links.c.expires_ns > now_ns())
    ).first()
    if row is None:
        raise LinkOver
    return make_record(Link, row)


def find_account(connection: Connection, kind: str, secret: str) -> Account:
    """Whom the link is for. Raises LinkOver."""
    link = find(connection, kind, secret)
    account = find_by_id(connection, link.account_id) if link.account_id else None
    if account is None or account.email != link.email:
        raise LinkOver
    if kind == PASSWORD and (account.stamp != link.stamp or not account.is_active):
        raise LinkOver
    return account


def remove(connection: Connection, kind: str, secret: str) -> None:
    mark = fingerprint(secret)
    connection.execute(
        delete(login_links).where(login_links.c.fingerprint == mark, login_links.c.kind == kind)
    )


def confirm_address(connection: Connection, secret: str) -> Account:
    """Raises LinkOver."""
    account = find_account(connection, CONFIRM, secret)
    remove(connection, CONFIRM, secret)
    set_confirmed(connection, account)
    return account


def set_confirmed(connection: Connection, account: Account) -> None:
    """The account's address is its owner's. Idempotent."""
    mine = confirmed_addresses.c.account_id == account.id
    connection.execute(delete(confirmed_addresses).where(mine))
    connection.execute(
        insert(confirmed_addresses).values(account_id=account.id, email=account.email)
    )
    note(connection, "user.email", account.name, by=Asker(current().address, account.name))


def is_confirmed(connection: Connection, account: Account) -> bool:
    columns = confirmed_addresses.c
    query = select(columns.email).where(columns.account_id == account.id)
    return bool(account.email) and connection.execute(query).scalar() == account.email


def set_new_password(connection: Connection, secret: str, password_hash: str) -> Account:
    """Raises LinkOver."""
    account = find_account(connection, PASSWORD, secret)
    remove(connection, PASSWORD, secret)
    set_password(connection, account.id, password_hash)
    return account
