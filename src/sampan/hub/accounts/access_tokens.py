"""Personal access tokens: per-application secrets with a scope and an expiry time.

The value is shown only at creation; the database stores its hash. A token grants no access if it is
expired or disabled, or if its account is disabled.

A token can create or enable only tokens within its own scope and expiry (`parent_id`), so a leaked
token cannot be used to extend access. For the same reason, revoking or disabling a token also
affects the tokens it created. These must be re-enabled individually.
"""

import time
import uuid
from collections.abc import Sequence
from typing import Any

from msgspec import Struct
from sqlalchemy import ColumnElement, Connection, Row, Select, delete, insert, select, update

from sampan.errors import Denied, NotFound
from sampan.hub.accounts.limits import RepositoryLimit, load, make_limits, store
from sampan.hub.accounts.names import BadName
from sampan.hub.accounts.passwords import TOKEN_PREFIX, hash_secret, make_secret
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.accounts.schema import access_tokens
from sampan.hub.audit.entries import note
from sampan.hub.db.rows import count_rows, get_namespace_name, make_record

LABEL_MOST = 100


class AccessToken(Struct, frozen=True):
    id: str
    account_id: int
    label: str
    scope: TokenScope
    is_active: bool
    created_ns: int
    expires_ns: int | None
    used_ns: int | None
    limits: tuple[RepositoryLimit, ...] = ()

    def expired(self, at_ns: int) -> bool:
        return self.expires_ns is not None and at_ns >= self.expires_ns


class TokenNotFound(NotFound):
    def __init__(self) -> None:
        super().__init__("access token not found")


class ScopeExceeded(Denied):
    def __init__(self, what: str) -> None:
        super().__init__(f"an access token can't give another token {what} than its own")


def _make_token(row: Row[Any]) -> AccessToken:
    return make_record(AccessToken, row, scope=TokenScope(row.scope), limits=load(row.limits))


def create(
    connection: Connection,
    account_id: int,
    *,
    label: str,
    scope: TokenScope,
    expires_ns: int | None = None,
    ceiling: str = "",
    repositories: Sequence[str] = (),
) -> tuple[AccessToken, str]:
    """Create a token, write an audit entry, and return the token with its unhashed value.

    `parent_id` is the ID of the token that makes the request ("" for a password or a session): the
    new token gets at most its scope, and by default its expiry. `repositories` limits the token to
    these paths, which may contain *. Raises BadName, ScopeExceeded, TokenNotFound.
    """
    label = check_label(label)
    now = time.time_ns()
    if ceiling:
        maker = get(connection, account_id, ceiling)
        expires_ns = maker.expires_ns if expires_ns is None else expires_ns
        _check_ceiling(maker, scope, expires_ns)
    if expires_ns is not None and expires_ns <= now:
        raise BadName("expires_at", "the expiration time is in the past")
    value = make_secret(TOKEN_PREFIX)
    token_id = str(uuid.uuid4())
    connection.execute(
        insert(access_tokens).values(
            id=token_id,
            account_id=account_id,
            label=label,
            scope=scope.value,
            fingerprint=hash_secret(value),
            created_ns=now,
            expires_ns=expires_ns,
            maker_id=ceiling or None,
            limits=store(make_limits(repositories, scope)),
        )
    )
    _note(connection, "token.create", account_id, label)
    return get(connection, account_id, token_id), value


def _note(connection: Connection, action: str, account_id: int, label: str) -> None:
    """Write an audit log entry for an action on the account's token `label`."""
    note(connection, action, get_namespace_name(connection, account_id), label=label)


def _check_ceiling(maker: AccessToken, scope: TokenScope, expires_ns: int | None) -> None:
    """Raise ScopeExceeded if the scope is wider or the expiry later than that of `maker`."""
    order = list(TokenScope)
    if order.index(scope) > order.index(maker.scope):
        raise ScopeExceeded("a wider scope")
    if maker.expires_ns is not None and (expires_ns is None or expires_ns > maker.expires_ns):
        raise ScopeExceeded("a later expiration time")


def check_label(label: str) -> str:
    """Return the label with whitespace normalized. Raises BadName if empty or too long."""
    label = " ".join(label.split())
    if not 1 <= len(label) <= LABEL_MOST:
        raise BadName("token_label", f"a description of 1 to {LABEL_MOST} characters is needed")
    return label


def get(connection: Connection, account_id: int, token_id: str) -> AccessToken:
    """Return the account's token. Raises TokenNotFound, also for another account's token."""
    token = _find(connection, access_tokens.c.id == token_id)
    if token is None or token.account_id != account_id:
        raise TokenNotFound
    return token


def list_tokens(
    connection: Connection, account_id: int, *, limit: int = 100, offset: int = 0
) -> tuple[list[AccessToken], int, int]:
    """Return one page of tokens (newest first), the total count and the usable count."""
    columns = access_tokens.c
    mine = select(access_tokens).filter_by(account_id=account_id)
    page = mine.order_by(columns.created_ns.desc(), columns.id).limit(limit).offset(offset)
    unexpired = columns.expires_ns.is_(None) | (columns.expires_ns > time.time_ns())
    tokens = [_make_token(row) for row in connection.execute(page)]
    usable = mine.where(columns.is_active, unexpired)
    return tokens, count_rows(connection, mine), count_rows(connection, usable)


def edit(
    connection: Connection,
    account_id: int,
    token_id: str,
    *,
    label: str | None = None,
    is_active: bool | None = None,
    ceiling: str = "",
) -> AccessToken:
    """Rename, enable or disable a token. Disabling also disables the tokens it created.

    Writes an audit entry. `parent_id` is as in `create`. Raises TokenNotFound, BadName,
    ScopeExceeded.
    """
    token = get(connection, account_id, token_id)
    if ceiling and is_active and not token.is_active:
        _check_ceiling(get(connection, account_id, ceiling), token.scope, token.expires_ns)
    values: dict[str, object] = {}
    if label is not None:
        values["label"] = check_label(label)
    if is_active is not None:
        values["is_active"] = is_active
    if values:
        _note(connection, "token.edit", account_id, token.label)
        connection.execute(update(access_tokens).filter_by(id=token_id).values(**values))
    if is_active is False:
        connection.execute(
            update(access_tokens)
            .where(access_tokens.c.id.in_(_select_made_by(token_id)))
            .values(is_active=False)
        )
    return get(connection, account_id, token_id)


def _select_made_by(token_id: str) -> Select[tuple[str]]:
    """Select the ids of the tokens that this token made, directly or through others."""
    made = select(access_tokens.c.id).filter_by(maker_id=token_id)
    every = made.cte("made", recursive=True)
    return select(
        every.union(
            select(access_tokens.c.id).join(every, access_tokens.c.maker_id == every.c.id)
        ).c.id
    )


def remove(connection: Connection, account_id: int, token_id: str) -> None:
    """Delete a token and the tokens it created, with an audit entry. Raises TokenNotFound."""
    _note(connection, "token.delete", account_id, get(connection, account_id, token_id).label)
    connection.execute(delete(access_tokens).filter_by(id=token_id))


def find(connection: Connection, value: str) -> AccessToken | None:
    """Find the token with this value, even if it is expired or disabled."""
    return _find(connection, access_tokens.c.fingerprint == hash_secret(value))


def find_valid(connection: Connection, value: str, token_id: str) -> AccessToken | None:
    """Find a token by `value`, or by ID if `value` is empty. None if it is expired or disabled."""
    token = find(connection, value) if value else _find(connection, access_tokens.c.id == token_id)
    return token if token and token.is_active and not token.expired(time.time_ns()) else None


def _find(connection: Connection, wanted: ColumnElement[bool]) -> AccessToken | None:
    row = connection.execute(select(access_tokens).where(wanted)).first()
    return _make_token(row) if row is not None else None
