"""Organisation access tokens: machine credentials that are independent of their creator.

A token is the password for `docker login -u ORGANISATION`. The caller acts as the owner of the
organisation's repositories, restricted by the token's limits. The caller has no other permissions,
cannot list members and is not an account. Automated builds use an internal token
(`BUILDS_TOKEN_ID`) that is never given to users or stored.
"""

import time
import uuid
from collections.abc import Sequence
from typing import Any

from msgspec import Struct
from sqlalchemy import Connection, Row, delete, insert, select, update

from sampan.hub.accounts import limits
from sampan.hub.accounts.access_tokens import TokenNotFound, check_label
from sampan.hub.accounts.limits import RepositoryLimit
from sampan.hub.accounts.names import InvalidField
from sampan.hub.accounts.organisations import Organisation
from sampan.hub.accounts.passwords import ORGANISATION_PREFIX, hash_secret, make_secret
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.accounts.schema import organisation_tokens as rows
from sampan.hub.accounts.users import Account, Principal
from sampan.hub.audit.actors import get_actor
from sampan.hub.audit.entries import audit_action
from sampan.hub.db.rows import count_rows, make_record
from sampan.hub.db.schema import ORGANISATION, namespaces

# A pseudo token ID that can appear only in tokens signed by the hub.
BUILDS_TOKEN_ID = "builds"  # noqa: S105 - not a secret


class OrganisationToken(Struct, frozen=True):
    id: str
    organisation_id: int
    label: str
    description: str
    creator: str
    limits: tuple[RepositoryLimit, ...]
    is_active: bool
    created_ns: int
    expires_ns: int | None
    used_ns: int | None

    def expired(self, at_ns: int) -> bool:
        return self.expires_ns is not None and at_ns >= self.expires_ns


def _make_token(row: Row[Any]) -> OrganisationToken:
    return make_record(OrganisationToken, row, limits=limits.decode_limits(row.limits))


def create(
    connection: Connection,
    organisation: Organisation,
    *,
    label: str,
    token_limits: Sequence[RepositoryLimit],
    description: str = "",
    expires_ns: int | None = None,
) -> tuple[OrganisationToken, str]:
    """Create a token, write an audit entry, and return the token with its unhashed value.

    The description is truncated to 255 characters, and the current actor is stored as the creator.
    Raises InvalidField for an invalid label or limits, or an expiry in the past.
    """
    label = check_label(label)
    _check_limits(organisation, token_limits)
    if expires_ns is not None and expires_ns <= time.time_ns():
        raise InvalidField("expires_at", "the expiration time is in the past")
    value = make_secret(ORGANISATION_PREFIX)
    token_id = str(uuid.uuid4())
    connection.execute(
        insert(rows).values(
            id=token_id,
            organisation_id=organisation.id,
            label=label,
            description=description[:255],
            creator=get_actor().name,
            fingerprint=hash_secret(value),
            limits=limits.encode_limits(token_limits),
            created_ns=time.time_ns(),
            expires_ns=expires_ns,
        )
    )
    audit_action(connection, "token.create", organisation.name, label=label)
    return get(connection, organisation, token_id), value


def _check_limits(organisation: Organisation, token_limits: Sequence[RepositoryLimit]) -> None:
    """Raise InvalidField unless there are limits and all name the organisation's repositories."""
    if not token_limits:
        raise InvalidField("repositories", "specify which repositories the token is for")
    for limit in token_limits:
        if limit.path.partition("/")[0] != organisation.name:
            raise InvalidField(
                "repositories", f"{limit.path} doesn't belong to {organisation.name}"
            )


def get(connection: Connection, organisation: Organisation, token_id: str) -> OrganisationToken:
    """Return the organisation's token. Raises TokenNotFound."""
    condition = (rows.c.id == token_id) & (rows.c.organisation_id == organisation.id)
    row = connection.execute(select(rows).where(condition)).first()
    if row is None:
        raise TokenNotFound
    return _make_token(row)


def list_tokens(
    connection: Connection, organisation: Organisation, *, limit: int = 500, offset: int = 0
) -> tuple[list[OrganisationToken], int]:
    """Return one page of tokens, newest first, and the total count."""
    condition = rows.c.organisation_id == organisation.id
    query = select(rows).where(condition).order_by(rows.c.created_ns.desc(), rows.c.id)
    page = connection.execute(query.limit(limit).offset(offset))
    return [_make_token(row) for row in page], count_rows(connection, query)


def edit(
    connection: Connection, organisation: Organisation, token_id: str, **changes: Any
) -> OrganisationToken:
    """Change `label`, `description`, `is_active` or `limits`, and return the updated token.

    Writes an audit entry unless `changes` is empty. Raises TokenNotFound or InvalidField.
    """
    token = get(connection, organisation, token_id)
    if "label" in changes:
        changes["label"] = check_label(changes["label"])
    if "limits" in changes:
        _check_limits(organisation, changes["limits"])
        changes["limits"] = limits.encode_limits(changes["limits"])
    if changes:
        connection.execute(update(rows).filter_by(id=token_id).values(**changes))
        audit_action(connection, "token.edit", organisation.name, label=token.label)
    return get(connection, organisation, token_id)


def remove(connection: Connection, organisation: Organisation, token_id: str) -> None:
    """Delete the token and write an audit entry. Raises TokenNotFound."""
    token = get(connection, organisation, token_id)
    connection.execute(delete(rows).filter_by(id=token_id))
    audit_action(connection, "token.delete", organisation.name, label=token.label)


def find_caller(
    connection: Connection, name: str, *, secret: str = "", token_id: str = ""
) -> Principal | None:
    """Return the caller for an active, unexpired token of the organisation `name`, or None.

    Looks up `secret` if given, otherwise `token_id`. BUILDS_TOKEN_ID gives the build principal.
    """
    if token_id == BUILDS_TOKEN_ID:
        return find_build_principal(connection, name)
    condition = rows.c.fingerprint == hash_secret(secret) if secret else rows.c.id == token_id
    query = select(rows, namespaces.c.name.label("organisation")).join(
        namespaces, namespaces.c.id == rows.c.organisation_id
    )
    row = connection.execute(query.where(condition)).first()
    if row is None or row.organisation != name:
        return None
    token = _make_token(row)
    if not token.is_active or token.expired(time.time_ns()):
        return None
    return _make_caller(token.organisation_id, name, token.created_ns, token.id, token.limits)


def find_build_principal(connection: Connection, name: str) -> Principal | None:
    """Return the principal for the organisation's builds, with push access to its repositories.

    Returns None if `name` is not an organisation.
    """
    condition = (namespaces.c.name == name) & (namespaces.c.kind == ORGANISATION)
    row = connection.execute(
        select(namespaces.c.id, namespaces.c.created_ns).where(condition)
    ).first()
    if row is None:
        return None
    return _make_caller(
        row.id,
        name,
        row.created_ns,
        BUILDS_TOKEN_ID,
        (RepositoryLimit(f"{name}/*", TokenScope.WRITE),),
    )


def _make_caller(
    organisation_id: int,
    name: str,
    created_ns: int,
    token_id: str,
    token_limits: tuple[RepositoryLimit, ...],
) -> Principal:
    """Make a caller with a synthetic account for the organisation and its limits' widest scope."""
    account = Account(
        id=organisation_id,
        name=name,
        full_name="",
        email="",
        is_admin=False,
        is_active=True,
        private_by_default=False,
        stamp="",
        password_hash=None,
        created_ns=created_ns,
        last_login_ns=None,
    )
    return Principal(
        account,
        limits.find_widest_scope(token_limits),
        token_id,
        token_limits,
        is_organisation=True,
    )
