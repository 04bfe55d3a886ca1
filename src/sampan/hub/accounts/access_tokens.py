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
from sampan.hub.accounts.limits import RepositoryLimit, decode_limits, encode_limits, make_limits
from sampan.hub.accounts.names import InvalidField
from sampan.hub.accounts.passwords import TOKEN_PREFIX, hash_secret, make_secret
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.accounts.schema import access_tokens
from sampan.hub.audit.entries import audit_action
from sampan.hub.db.rows import count_rows, get_namespace_name, make_record

MAX_LABEL_LENGTH = 100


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
    def __init__(self, excess: str) -> None:
        super().__init__(f"an access token can't give another token {excess} than its own")


def _make_token(row: Row[Any]) -> AccessToken:
    return make_record(
        AccessToken, row, scope=TokenScope(row.scope), limits=decode_limits(row.limits)
    )


def create(
    connection: Connection,
    account_id: int,
    *,
    label: str,
    scope: TokenScope,
    expires_ns: int | None = None,
    parent_id: str = "",
    repositories: Sequence[str] = (),
) -> tuple[AccessToken, str]:
    """Create a token, write an audit entry, and return the token with its unhashed value.

    `parent_id` is the ID of the token that makes the request ("" for a password or a session): the
    new token gets at most its scope and expiry, and by default its expiry. `repositories` limits
    the token to these paths, which may contain *. Raises InvalidField for an invalid label or path
    or a past expiry, ScopeExceeded, or TokenNotFound for an unknown parent.
    """
    label = check_label(label)
    now = time.time_ns()
    if parent_id:
        parent = get(connection, account_id, parent_id)
        expires_ns = parent.expires_ns if expires_ns is None else expires_ns
        _check_within_parent(parent, scope, expires_ns)
    if expires_ns is not None and expires_ns <= now:
        raise InvalidField("expires_at", "the expiration time is in the past")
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
            maker_id=parent_id or None,
            limits=encode_limits(make_limits(repositories, scope)),
        )
    )
    _audit(connection, "token.create", account_id, label)
    return get(connection, account_id, token_id), value


def _audit(connection: Connection, action: str, account_id: int, label: str) -> None:
    """Write an audit log entry for an action on the account's token `label`."""
    audit_action(connection, action, get_namespace_name(connection, account_id), label=label)


def _check_within_parent(parent: AccessToken, scope: TokenScope, expires_ns: int | None) -> None:
    """Raise ScopeExceeded if the scope is wider or the expiry later than that of `parent`."""
    order = list(TokenScope)
    if order.index(scope) > order.index(parent.scope):
        raise ScopeExceeded("a wider scope")
    if parent.expires_ns is not None and (expires_ns is None or expires_ns > parent.expires_ns):
        raise ScopeExceeded("a later expiration time")


def check_label(label: str) -> str:
    """Return the label with whitespace normalized. Raises InvalidField if empty or too long."""
    label = " ".join(label.split())
    if not 1 <= len(label) <= MAX_LABEL_LENGTH:
        raise InvalidField(
            "token_label", f"a description of 1 to {MAX_LABEL_LENGTH} characters is needed"
        )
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
    query = select(access_tokens).filter_by(account_id=account_id)
    page = query.order_by(columns.created_ns.desc(), columns.id).limit(limit).offset(offset)
    unexpired = columns.expires_ns.is_(None) | (columns.expires_ns > time.time_ns())
    tokens = [_make_token(row) for row in connection.execute(page)]
    usable = query.where(columns.is_active, unexpired)
    return tokens, count_rows(connection, query), count_rows(connection, usable)


def edit(
    connection: Connection,
    account_id: int,
    token_id: str,
    *,
    label: str | None = None,
    is_active: bool | None = None,
    parent_id: str = "",
) -> AccessToken:
    """Rename, enable or disable a token, and return it. None leaves a field unchanged.

    Disabling also disables the tokens it created. Writes an audit entry if a field is given.
    `parent_id`, as in `create`, restricts only enabling. Raises TokenNotFound, InvalidField,
    ScopeExceeded.
    """
    token = get(connection, account_id, token_id)
    if parent_id and is_active and not token.is_active:
        _check_within_parent(get(connection, account_id, parent_id), token.scope, token.expires_ns)
    values: dict[str, object] = {}
    if label is not None:
        values["label"] = check_label(label)
    if is_active is not None:
        values["is_active"] = is_active
    if values:
        _audit(connection, "token.edit", account_id, token.label)
        connection.execute(update(access_tokens).filter_by(id=token_id).values(**values))
    if is_active is False:
        connection.execute(
            update(access_tokens)
            .where(access_tokens.c.id.in_(_select_descendants(token_id)))
            .values(is_active=False)
        )
    return get(connection, account_id, token_id)


def _select_descendants(token_id: str) -> Select[tuple[str]]:
    """Select the ids of the tokens that this token made, directly or through others."""
    children = select(access_tokens.c.id).filter_by(maker_id=token_id)
    descendants = children.cte("made", recursive=True)
    return select(
        descendants.union(
            select(access_tokens.c.id).join(
                descendants, access_tokens.c.maker_id == descendants.c.id
            )
        ).c.id
    )


def remove(connection: Connection, account_id: int, token_id: str) -> None:
    """Delete a token and the tokens it created, with an audit entry. Raises TokenNotFound."""
    _audit(connection, "token.delete", account_id, get(connection, account_id, token_id).label)
    connection.execute(delete(access_tokens).filter_by(id=token_id))


def find(connection: Connection, value: str) -> AccessToken | None:
    """Find the token with this value, even if it is expired or disabled."""
    return _find(connection, access_tokens.c.fingerprint == hash_secret(value))


def find_valid(connection: Connection, value: str, token_id: str) -> AccessToken | None:
    """Find a token by `value`, or by ID if `value` is empty. None if it is expired or disabled."""
    token = find(connection, value) if value else _find(connection, access_tokens.c.id == token_id)
    return token if token and token.is_active and not token.expired(time.time_ns()) else None


def _find(connection: Connection, condition: ColumnElement[bool]) -> AccessToken | None:
    row = connection.execute(select(access_tokens).where(condition)).first()
    return _make_token(row) if row is not None else None
