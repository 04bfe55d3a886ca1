"""Resolution of personal and organisation access tokens to callers."""

import time

from sqlalchemy import Connection, select, update

from sampan.hub.accounts import access_tokens, organisation_tokens, schema, users
from sampan.hub.accounts.login_tables import outside_logins
from sampan.hub.accounts.users import Principal

LAST_USED_STEP_NS = 60 * 10**9  # "last used" has one-minute resolution to avoid a write per request


def find_caller(
    connection: Connection, name: str, *, secret: str = "", token_id: str = ""
) -> Principal | None:
    """Return the caller for a personal or organisation token of `name`, by value or by ID.

    Returns None if the token is unknown, expired, disabled or another's, or its account is
    disabled.
    """
    token = access_tokens.find_valid(connection, secret, token_id)
    if token is None:
        return organisation_tokens.find_caller(connection, name, secret=secret, token_id=token_id)
    account = users.find_by_id(connection, token.account_id)
    if account is None or not account.is_active or account.name != name:
        return None
    return Principal(account, token.scope, token.id, token.limits)


def explain_rejection(connection: Connection, name: str, secret: str, url: str) -> str:
    """Return why a personal token of `name` is rejected, or "" if it is valid or not theirs.

    The reasons are, in order: expired token, disabled token, account suspended by single sign-on,
    disabled account. `url` is the hub's base URL, for links in the message.
    """
    token = access_tokens.find(connection, secret)
    account = users.find_by_id(connection, token.account_id) if token else None
    if token is None or account is None or account.name != name:
        return ""
    if token.expired(time.time_ns()):
        return f"this access token has expired: create a new one at {url}/settings/tokens"
    if not token.is_active:
        return f"this access token is disabled: see {url}/settings/tokens"
    suspended = select(outside_logins.c.is_gone).where(
        outside_logins.c.account_id == account.id, outside_logins.c.is_gone
    )
    if connection.execute(suspended).first():
        return f"{name} must sign in again at {url}/login to reactivate this token"
    return "" if account.is_active else f"the account {name} is disabled"


def record_token_use(connection: Connection, caller: Principal) -> None:
    """Record that the caller's access token has just been used, at most once a minute."""
    table = schema.organisation_tokens if caller.is_organisation else schema.access_tokens
    now = time.time_ns()
    is_stale = table.c.used_ns.is_(None) | (table.c.used_ns < now - LAST_USED_STEP_NS)
    connection.execute(
        update(table).where(table.c.id == caller.token_id, is_stale).values(used_ns=now)
    )
