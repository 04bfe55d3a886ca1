"""Endpoints for login, accounts and personal access tokens."""

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import access_tokens, organisations, two_factor, users
from sampan.hub.accounts.logins import LoginAttempt
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.accounts.two_factor import WrongCode
from sampan.hub.api import shapes
from sampan.hub.api.calls import ApiCall, Json, answer, parse_time_ns


class _Login(msgspec.Struct, frozen=True):
    username: str = ""
    password: str = ""


class _Secret(msgspec.Struct, frozen=True):
    identifier: str = ""
    secret: str = ""


class _Code(msgspec.Struct, frozen=True):
    login_2fa_token: str = ""
    code: str = ""


class _Password(msgspec.Struct, frozen=True):
    password: str = ""


class _NewToken(msgspec.Struct, frozen=True):
    token_label: str = ""
    scopes: list[str] = []
    expires_at: str | None = None
    repositories: list[str] = []  # not in Docker Hub's API


class _TokenChange(msgspec.Struct, frozen=True):
    token_label: str | None = None
    is_active: bool | None = None


class _OldToken(msgspec.Struct, frozen=True):
    description: str = ""


async def log_in(call: ApiCall, given: _Login) -> Json | web.Response:
    """Return an API token, or a 401 with a ticket if a two-factor code is required."""
    services = call.services
    attempt = LoginAttempt(given.username, given.password, call.address)
    caller = await services.workers.run(services.logins.check_first, attempt)
    if caller.account and caller.account.has_codes and caller.scope is None:
        return _ask_for_code(services.second_step.ticket(caller.account))
    return await _finish_login(call, caller)


def _ask_for_code(ticket: str, text: str = "") -> web.Response:
    """Build the 401 response that asks for a two-factor code and carries the ticket."""
    text = text or "Require secondary authentication on MFA enabled account"  # Docker Hub's text
    return answer({"detail": text, "message": text, "login_2fa_token": ticket}, 401)


async def log_in_with_code(call: ApiCall, given: _Code) -> Json | web.Response:
    """Exchange a ticket and a two-factor code for an API token; a wrong code gives a 401."""
    check = call.services.second_step.check
    ticket = given.login_2fa_token
    try:
        account = await call.services.workers.run(check, ticket, given.code, call.address)
    except WrongCode as error:
        return _ask_for_code(ticket, error.message)
    return await _finish_login(call, users.Principal(account))


async def _finish_login(call: ApiCall, caller: users.Principal) -> Json:
    """Audit the login and return an API token and, if requested, a refresh token."""
    logins = call.services.logins
    await call.services.workers.run(logins.note_login, caller)
    shape = {"token": logins.api_token(caller)}
    if call.query("refresh_token") == "true":
        shape["refresh_token"] = logins.refresh_token(caller)
    return shape


async def issue_api_token(call: ApiCall, given: _Secret) -> Json:
    """Exchange a password or access token for an API token, and audit the login."""
    attempt = LoginAttempt(given.identifier, given.secret, call.address)
    caller = await call.services.workers.run(call.services.logins.check, attempt)
    return {"access_token": (await _finish_login(call, caller))["token"]}


async def log_out(call: ApiCall) -> Json:
    """Acknowledge a logout. API tokens are not stored, so the client must discard its token."""
    return {"detail": "logged out"}


async def get_own_account(call: ApiCall) -> Json:
    return shapes.describe_account(call.account(), own=True)


def list_own_organisations(call: ApiCall, connection: Connection) -> Json:
    memberships = organisations.list_for_account(connection, call.account().id)
    return call.cut_page(
        [organisation for organisation, _ in memberships], shapes.describe_organisation
    )


def get_profile(call: ApiCall, connection: Connection) -> Json:
    account = users.get(connection, call.text("username"))
    return shapes.describe_account(
        account, own=call.caller.id == account.id or call.caller.is_admin
    )


async def set_password(call: ApiCall, given: _Password) -> None:
    """Set a user's password and revoke their sessions. Administrators only."""
    call.administrator()
    await call.set_password(call.text("username"), given.password)


def turn_codes_off(call: ApiCall, connection: Connection) -> None:
    """Disable a user's two-factor authentication and revoke sessions. Administrators only."""
    call.administrator()
    two_factor.turn_off(connection, users.get(connection, call.text("username")))


def list_tokens(call: ApiCall, connection: Connection) -> Json:
    account = call.account(least=TokenScope.ADMIN)
    part = call.part()
    tokens, count, active = access_tokens.list_tokens(connection, account.id, **part.window)
    rows = [shapes.describe_access_token(token, account) for token in tokens]
    return call.page(part, count, rows, active_count=active)


def create_token(call: ApiCall, connection: Connection, given: _NewToken) -> Json:
    """Create an access token for the caller, and describe it with its secret."""
    account = call.account(least=TokenScope.ADMIN)
    token, value = access_tokens.create(
        connection,
        account.id,
        label=given.token_label,
        scope=_parse_scopes(given.scopes),
        expires_ns=parse_time_ns(given.expires_at or "", "expires_at") or None,
        ceiling=call.caller.token_id,
        repositories=given.repositories,
    )
    return shapes.describe_access_token(token, account, value=value)


def create_token_old(call: ApiCall, connection: Connection, given: _OldToken) -> Json:
    """Create a token with the admin scope, for the legacy API that has no scopes."""
    return create_token(call, connection, _NewToken(given.description, [TokenScope.ADMIN]))


def get_token(call: ApiCall, connection: Connection) -> Json:
    account = call.account(least=TokenScope.ADMIN)
    token = access_tokens.get(connection, account.id, call.text("uuid"))
    return shapes.describe_access_token(token, account)


def edit_token(call: ApiCall, connection: Connection, given: _TokenChange) -> Json:
    access_tokens.edit(
        connection,
        call.account(least=TokenScope.ADMIN).id,
        call.text("uuid"),
        label=given.token_label,
        is_active=given.is_active,
        ceiling=call.caller.token_id,
    )
    return get_token(call, connection)


def remove_token(call: ApiCall, connection: Connection) -> None:
    """Revoke the token and every token that it created. Requires the admin scope."""
    access_tokens.remove(connection, call.account(least=TokenScope.ADMIN).id, call.text("uuid"))


def _parse_scopes(given: list[str]) -> TokenScope:
    """Return the widest of the scopes, which includes the others. Raises InvalidArgument."""
    order = list(TokenScope)
    try:
        return max((TokenScope(text) for text in given), key=order.index)
    except ValueError:
        names = ", ".join(order)
        raise InvalidArgument(f"scopes must be among {names}") from None
