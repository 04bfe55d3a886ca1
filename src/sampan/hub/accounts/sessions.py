"""Browser sessions: a random id in a cookie, its SHA-256 hash in the database.

A session expires after two weeks, at logout, or when the account's security stamp changes (new
password, disabled account). The CSRF token is derived from the session ID, so it needs no storage
and expires with the session.
"""

import hashlib
import hmac
import time

from sqlalchemy import Connection, delete, insert, select

from sampan.hub.accounts.passwords import hash_secret, make_secret
from sampan.hub.accounts.schema import sessions
from sampan.hub.accounts.users import Account, find_by_id

SESSION_TTL_S = 14 * 24 * 3600


def open_session(connection: Connection, account: Account, sso_session: str = "") -> str:
    """Create a session and return the id for its cookie. Also deletes expired sessions.

    `sso_session` is the OpenID provider's session ID.
    """
    now = time.time_ns()
    connection.execute(delete(sessions).where(sessions.c.expires_ns <= now))
    session_id = make_secret()
    connection.execute(
        insert(sessions).values(
            fingerprint=hash_secret(session_id),
            account_id=account.id,
            stamp=account.stamp,
            created_ns=now,
            expires_ns=now + SESSION_TTL_S * 10**9,
            company_session=hash_secret(sso_session) if sso_session else None,
        )
    )
    return session_id


def find_account(connection: Connection, session_id: str) -> Account | None:
    """Return the session's account, or None if the session is unknown, expired or revoked."""
    row = connection.execute(
        select(sessions).where(
            sessions.c.fingerprint == hash_secret(session_id),
            sessions.c.expires_ns > time.time_ns(),
        )
    ).first()
    account = find_by_id(connection, row.account_id) if row else None
    if row is None or account is None or not account.is_active or account.stamp != row.stamp:
        return None
    return account


def close_session(connection: Connection, session_id: str) -> None:
    connection.execute(delete(sessions).filter_by(fingerprint=hash_secret(session_id)))


def close_sso_session(connection: Connection, sso_session: str) -> None:
    """Delete the browser sessions that belong to a single sign-on session."""
    connection.execute(delete(sessions).filter_by(company_session=hash_secret(sso_session)))


def derive_csrf_token(session_id: str) -> str:
    """Return the session's CSRF token: a hex HMAC-SHA256 that is keyed with the session ID."""
    return hmac.new(session_id.encode(), b"form token", hashlib.sha256).hexdigest()


def is_valid_csrf_token(session_id: str, token: str) -> bool:
    """Return whether `token` is the session's CSRF token, in constant time."""
    return hmac.compare_digest(derive_csrf_token(session_id).encode(), token.encode())
