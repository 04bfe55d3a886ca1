"""Logging in, accounts, access tokens."""

import msgspec
from aiohttp import web

from sampan.errors import InvalidArgument
from sampan.hub.accounts import access_tokens, organisations, users
from sampan.hub.accounts.logins import LoginAttempt
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.accounts.two_factor import WrongCode
from sampan.hub.api import shapes
from sampan.hub.api.calls import ApiCall, answer, answer_empty, parse_time_ns


class _Login(msgspec.Struct, frozen=True):
    username: str = ""
    password: str = ""


class _Secret(msgspec.Struct, frozen=True):
    identifier: str = ""
    secret: str = ""


class _Code(msgspec.Struct, frozen=True):
    login_2fa_token: str = ""
    code: str = ""


class _NewToken(msgspec.Struct, frozen=True):
    token_label: str = ""
    scopes: list[str] = []
    expires_at: str | None = None
    repositories: list[str] = []  # beyond Docker Hub


class _TokenChange(msgspec.Struct, frozen=True):
    token_label: str | None = None
    is_active: bool | None = None


class _OldToken(msgspec.Struct, frozen=True):
    description: str = ""


async def log_in(call: ApiCall, given: _Login) -> web.Response:
    """Answer with an API token; an account with two-factor codes gets a ticket instead."""
    services = call.services
    attempt = LoginAttempt(given.username, given.password, call.request.remote or "")
    caller = await services.workers.run(services.logins.check_first, attempt)
    if caller.account and caller.account.has_codes and caller.scope is None:
        return _ask_for_code(services.second_step.ticket(caller.account))
    return await _finish_login(call, caller)


def _ask_for_code(ticket: str, text: str = "") -> web.Response:
    """Build the 401 answer that asks for a two-factor code and carries the ticket."""
    text = text or "Require secondary authentication on MFA enabled account"  # Docker Hub's words
    return answer({"detail": text, "message": text, "login_2fa_token": ticket}, 401)


async def log_in_with_code(call: ApiCall, given: _Code) -> web.Response:
    """Answer with an API token for a ticket and a two-factor code."""
    services = call.services
    step, address = services.second_step, call.request.remote or ""
    try:
        account = await services.workers.run(step.check, given.login_2fa_token, given.code, address)
    except WrongCode as error:
        return _ask_for_code(given.login_2fa_token, error.message)
    return await _finish_login(call, users.Principal(account))


async def _finish_login(call: ApiCall, caller: users.Principal) -> web.Response:
    """Note the login, and answer with an API token and, if asked, a refresh token."""
    logins = call.services.logins
    await call.services.workers.run(logins.note_login, caller)
    shape = {"token": logins.api_token(caller)}
    if call.query("refresh_token") == "true":
        shape["refresh_token"] = logins.refresh_token(caller)
    return answer(shape)


async def issue_api_token(call: ApiCall, given: _Secret) -> web.Response:
    services = call.services
    attempt = LoginAttempt(given.identifier, given.secret, call.request.remote or "")
    caller = await services.workers.run(services.logins.check, attempt)
    await services.workers.run(services.logins.note_login, caller)
    return answer({"access_token": services.logins.api_token(caller)})


async def log_out(call: ApiCall) -> web.Response:
    """Only confirm: the hub stores no API tokens, so the client forgets its own."""
    return answer({"detail": "logged out"})


async def get_own_account(call: ApiCall) -> web.Response:
    return answer(shapes.describe_account(call.account(), own=True))


async def list_own_organisations(call: ApiCall) -> web.Response:
    account, part = call.account(), call.part()
    found = await call.read(
        lambda connection: organisations.list_for_account(connection, account.id)
    )
    chosen = part.cut(found)
    return call.page(part, len(found), [shapes.describe_organisation(each) for each, _ in chosen])


async def get_profile(call: ApiCall) -> web.Response:
    name = call.text("username")
    account = await call.read(lambda connection: users.get(connection, name))
    own = call.caller.id == account.id or call.caller.is_admin
    return answer(shapes.describe_account(account, own=own))


async def list_tokens(call: ApiCall) -> web.Response:
    account, part = call.account(least=TokenScope.ADMIN), call.part()
    found, count, active = await call.read(
        lambda connection: access_tokens.list_tokens(
            connection, account.id, limit=part.size, offset=part.offset
        )
    )
    rows = [shapes.describe_access_token(token, account) for token in found]
    return call.page(part, count, rows, active_count=active)


async def create_token(call: ApiCall, given: _NewToken) -> web.Response:
    return await _create(call, given, _parse_scopes(given.scopes))


async def create_token_old(call: ApiCall, given: _OldToken) -> web.Response:
    """Create a token with all rights, from a request of the API before scopes."""
    return await _create(call, _NewToken(token_label=given.description), TokenScope.ADMIN)


async def _create(call: ApiCall, given: _NewToken, scope: TokenScope) -> web.Response:
    """Create an access token for the caller, and answer with it and its secret."""
    account = call.account(least=TokenScope.ADMIN)
    expires_ns = parse_time_ns(given.expires_at or "", "expires_at") or None
    token, value = await call.write(
        lambda connection: access_tokens.create(
            connection,
            account.id,
            label=given.token_label,
            scope=scope,
            expires_ns=expires_ns,
            ceiling=call.caller.token_id,
            repositories=given.repositories,
        )
    )
    return answer(shapes.describe_access_token(token, account, value=value), 201)


async def get_token(call: ApiCall) -> web.Response:
    account, token_id = call.account(least=TokenScope.ADMIN), call.text("uuid")
    token = await call.read(lambda connection: access_tokens.get(connection, account.id, token_id))
    return answer(shapes.describe_access_token(token, account))


async def edit_token(call: ApiCall, given: _TokenChange) -> web.Response:
    account, token_id = call.account(least=TokenScope.ADMIN), call.text("uuid")
    token = await call.write(
        lambda connection: access_tokens.edit(
            connection,
            account.id,
            token_id,
            label=given.token_label,
            is_active=given.is_active,
            ceiling=call.caller.token_id,
        )
    )
    return answer(shapes.describe_access_token(token, account))


async def remove_token(call: ApiCall) -> web.Response:
    account, token_id = call.account(least=TokenScope.ADMIN), call.text("uuid")
    await call.write(lambda connection: access_tokens.remove(connection, account.id, token_id))
    return answer_empty()


def _parse_scopes(given: list[str]) -> TokenScope:
    """Return the largest of the scopes, which includes the others. Raises InvalidArgument."""
    order = list(TokenScope)
    try:
        return max((TokenScope(text) for text in given), key=order.index)
    except ValueError:
        names = ", ".join(order)
        raise InvalidArgument(f"scopes must be of {names}") from None
