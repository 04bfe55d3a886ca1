"""Endpoints for login, accounts and personal access tokens."""

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import access_tokens, organisations, two_factor, users
from sampan.hub.accounts.logins import LoginAttempt
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.accounts.two_factor import WrongCode
from sampan.hub.api import serializers
from sampan.hub.api.calls import ApiCall, Json, make_json_response, parse_time_ns


class _LoginBody(msgspec.Struct, frozen=True):
    username: str = ""
    password: str = ""


class _TokenLoginBody(msgspec.Struct, frozen=True):
    identifier: str = ""
    secret: str = ""


class _TwoFactorBody(msgspec.Struct, frozen=True):
    login_2fa_token: str = ""
    code: str = ""


class _PasswordBody(msgspec.Struct, frozen=True):
    password: str = ""


class _NewToken(msgspec.Struct, frozen=True):
    token_label: str = ""
    scopes: list[str] = []
    expires_at: str | None = None
    repositories: list[str] = []  # not in Docker Hub's API


class _TokenChange(msgspec.Struct, frozen=True):
    token_label: str | None = None
    is_active: bool | None = None


class _LegacyToken(msgspec.Struct, frozen=True):
    description: str = ""


async def log_in(call: ApiCall, body: _LoginBody) -> Json | web.Response:
    """Check a password or access token, and return `{"token"}` as `_finish_login` does.

    A password for an account with two-factor authentication gets a 401 with a ticket instead.
    Raises WrongCredentials, TooManyAttempts.
    """
    services = call.services
    attempt = LoginAttempt(body.username, body.password, call.address)
    caller = await services.workers.run(services.authenticator.authenticate_first_factor, attempt)
    if caller.account and caller.account.has_codes and caller.scope is None:
        return _make_code_challenge(services.two_factor.issue_ticket(caller.account))
    return await _finish_login(call, caller)


def _make_code_challenge(ticket: str, message: str = "") -> web.Response:
    """Build the 401 that asks for a two-factor code: `{"detail", "message", "login_2fa_token"}`.

    The message defaults to Docker Hub's text.
    """
    # Docker Hub's text.
    message = message or "Require secondary authentication on MFA enabled account"
    return make_json_response(
        {"detail": message, "message": message, "login_2fa_token": ticket}, 401
    )


async def log_in_with_code(call: ApiCall, body: _TwoFactorBody) -> Json | web.Response:
    """Exchange a ticket and a two-factor code for `{"token"}`, and audit the login.

    A wrong code gives a 401 with the same ticket. Raises TicketExpired, TooManyAttempts.
    """
    check = call.services.two_factor.authenticate
    ticket = body.login_2fa_token
    try:
        account = await call.services.workers.run(check, ticket, body.code, call.address)
    except WrongCode as error:
        return _make_code_challenge(ticket, error.message)
    return await _finish_login(call, users.Principal(account))


async def _finish_login(call: ApiCall, caller: users.Principal) -> Json:
    """Audit the login and return `{"token"}`, plus "refresh_token" for `?refresh_token=true`."""
    authenticator = call.services.authenticator
    await call.services.workers.run(authenticator.audit_login, caller)
    body = {"token": authenticator.issue_api_token(caller)}
    if call.query("refresh_token") == "true":
        body["refresh_token"] = authenticator.issue_refresh_token(caller)
    return body


async def issue_api_token(call: ApiCall, body: _TokenLoginBody) -> Json:
    """Exchange a password or access token for `{"access_token"}`, and audit the login.

    Raises like `Authenticator.authenticate`, so an account with two-factor authentication needs an
    access token.
    """
    attempt = LoginAttempt(body.identifier, body.secret, call.address)
    caller = await call.services.workers.run(call.services.authenticator.authenticate, attempt)
    return {"access_token": (await _finish_login(call, caller))["token"]}


async def log_out(call: ApiCall) -> Json:
    """Return `{"detail": "logged out"}`. API tokens are not stored, so nothing is revoked."""
    return {"detail": "logged out"}


async def get_own_account(call: ApiCall) -> Json:
    """Describe the caller's account, including private fields. Raises Unauthenticated."""
    return serializers.describe_account(call.require_account(), include_private=True)


def list_own_organisations(call: ApiCall, connection: Connection) -> Json:
    """Describe a page of the caller's organisations, sorted by name. Raises Unauthenticated."""
    memberships = organisations.list_for_account(connection, call.require_account().id)
    return call.paginate(
        [organisation for organisation, _ in memberships], serializers.describe_organisation
    )


def get_profile(call: ApiCall, connection: Connection) -> Json:
    """Describe the path's user, with private fields only for that user and administrators.

    Needs no login. Raises UserNotFound.
    """
    account = users.get(connection, call.get_path_param("username"))
    return serializers.describe_account(
        account, include_private=call.caller.id == account.id or call.caller.is_admin
    )


async def set_password(call: ApiCall, body: _PasswordBody) -> None:
    """Set a user's password and revoke their sessions. Administrators only."""
    call.require_administrator()
    await call.set_password(call.get_path_param("username"), body.password)


def disable_two_factor(call: ApiCall, connection: Connection) -> None:
    """Disable a user's two-factor authentication and revoke sessions. Administrators only."""
    call.require_administrator()
    two_factor.disable(connection, users.get(connection, call.get_path_param("username")))


def list_tokens(call: ApiCall, connection: Connection) -> Json:
    """Describe a page of the caller's tokens, with `active_count`. Requires the admin scope."""
    account = call.require_account(scope=TokenScope.ADMIN)
    paging = call.parse_paging()
    tokens, count, active = access_tokens.list_tokens(connection, account.id, **paging.limit_offset)
    rows = [serializers.describe_access_token(token, account) for token in tokens]
    return call.page(paging, count, rows, active_count=active)


def create_token(call: ApiCall, connection: Connection, body: _NewToken) -> Json:
    """Create an access token for the caller, and describe it with its secret.

    Requires the admin scope. The token gets the widest of the given scopes. If the caller uses an
    access token, that token becomes the parent and limits the expiry.
    """
    account = call.require_account(scope=TokenScope.ADMIN)
    token, value = access_tokens.create(
        connection,
        account.id,
        label=body.token_label,
        scope=_parse_scopes(body.scopes),
        expires_ns=parse_time_ns(body.expires_at or "", "expires_at") or None,
        parent_id=call.caller.token_id,
        repositories=body.repositories,
    )
    return serializers.describe_access_token(token, account, value=value)


def create_legacy_token(call: ApiCall, connection: Connection, body: _LegacyToken) -> Json:
    """Create a token with the admin scope, for the legacy API that has no scopes."""
    return create_token(call, connection, _NewToken(body.description, [TokenScope.ADMIN]))


def get_token(call: ApiCall, connection: Connection) -> Json:
    """Describe the caller's token without its secret. Requires the admin scope."""
    account = call.require_account(scope=TokenScope.ADMIN)
    token = access_tokens.get(connection, account.id, call.get_path_param("uuid"))
    return serializers.describe_access_token(token, account)


def edit_token(call: ApiCall, connection: Connection, body: _TokenChange) -> Json:
    """Rename, enable or disable the caller's token, and describe it.

    Requires the admin scope. Disabling also disables the tokens that it created. A caller that uses
    an access token cannot enable a token with a later expiry (ScopeExceeded).
    """
    access_tokens.edit(
        connection,
        call.require_account(scope=TokenScope.ADMIN).id,
        call.get_path_param("uuid"),
        label=body.token_label,
        is_active=body.is_active,
        parent_id=call.caller.token_id,
    )
    return get_token(call, connection)


def remove_token(call: ApiCall, connection: Connection) -> None:
    """Revoke the token and every token that it created. Requires the admin scope."""
    access_tokens.remove(
        connection, call.require_account(scope=TokenScope.ADMIN).id, call.get_path_param("uuid")
    )


def _parse_scopes(scopes: list[str]) -> TokenScope:
    """Return the widest scope. Raises InvalidArgument for an empty list or an unknown scope."""
    order = list(TokenScope)
    try:
        return max((TokenScope(text) for text in scopes), key=order.index)
    except ValueError:
        names = ", ".join(order)
        raise InvalidArgument(f"scopes must be among {names}") from None
