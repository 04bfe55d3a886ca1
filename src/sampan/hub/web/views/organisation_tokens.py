"""An organisation's access tokens on a page: made, shown once, switched, revoked by its owners."""

from typing import Any

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import organisation_tokens as tokens
from sampan.hub.accounts.limits import make_limits
from sampan.hub.accounts.organisations import Organisation
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.accounts.users import get_now_ns
from sampan.hub.web.views.organisations import enter
from sampan.hub.web.views.tokens import LIVES, SCOPES, end_ns
from sampan.hub.web.visit import Visit

OFFERED = (TokenScope.READ, TokenScope.WRITE)


async def show(visit: Visit, *, status: int = 200, wrong: str = "", made: str = "") -> web.Response:
    """Render the organisation's access tokens; `made` is a new token's value, shown once."""

    def work(connection: Connection) -> dict[str, Any]:
        found, _ = enter(connection, visit, as_owner=True)
        listed, _ = tokens.list_tokens(connection, found)
        return {"organisation": found, "owner": found, "tokens": listed}

    return visit.render(
        "organisation_tokens.html",
        status=status,
        tab="tokens",
        role=True,
        owns=True,
        now_ns=get_now_ns(),
        scopes={scope: SCOPES[scope][0] for scope in OFFERED},
        lives=LIVES,
        wrong=wrong,
        made=made,
        **await visit.read(work),
    )


async def create(visit: Visit) -> web.StreamResponse:
    """Create a token and show its value, which no later page does."""
    form = await visit.form()
    scope = TokenScope.WRITE if form.get("scope") == TokenScope.WRITE.value else TokenScope.READ

    def work(connection: Connection) -> str:
        found, _ = enter(connection, visit, as_owner=True)
        given = form.get("repositories", "").split() or [f"{found.name}/*"]
        paths = [each if "/" in each else f"{found.name}/{each}" for each in given]
        _, value = tokens.create(
            connection,
            found,
            label=form.get("label", ""),
            given=make_limits(paths, scope),
            expires_ns=end_ns(form.get("life", "")),
        )
        return value

    try:
        return await show(visit, made=await visit.write(work))
    except InvalidArgument as error:
        return await show(visit, status=400, wrong=error.message)


async def _change(visit: Visit, token_id: str, **changes: Any) -> Organisation:
    """Change a token, or without `changes` revoke it; return its organisation."""

    def work(connection: Connection) -> Organisation:
        found, _ = enter(connection, visit, as_owner=True)
        if changes:
            tokens.edit(connection, found, token_id, **changes)
        else:
            tokens.remove(connection, found, token_id)
        return found

    return await visit.write(work)


async def switch(visit: Visit) -> web.StreamResponse:
    """Activate or deactivate an access token of the organisation."""
    form = await visit.form()
    found = await _change(visit, visit.text("id"), is_active=form.get("on") == "yes")
    return visit.redirect(f"/u/{found.name}/tokens", note="saved")


async def remove(visit: Visit) -> web.StreamResponse:
    """Revoke an access token of the organisation."""
    await visit.form()
    found = await _change(visit, visit.text("id"))
    return visit.redirect(f"/u/{found.name}/tokens", note="token-removed")


_BASE = "/u/{name}/tokens"
ROUTES = (
    ("GET", _BASE, show),
    ("POST", _BASE, create),
    ("POST", _BASE + "/{id}/switch", switch),
    ("POST", _BASE + "/{id}/remove", remove),
)
