"""Access tokens: made, shown once, switched, revoked."""

from aiohttp import web

from sampan.errors import InvalidArgument
from sampan.hub.accounts import access_tokens
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.accounts.users import get_now_ns
from sampan.hub.web.visit import Visit

DAY_NS = 24 * 3600 * 10**9
LIVES = {"30": "30 days", "90": "90 days", "365": "a year", "": "never"}
SCOPES = {
    TokenScope.READ: ("Read", "pull everything that you can pull"),
    TokenScope.WRITE: ("Read and write", "pull and push"),
    TokenScope.ADMIN: ("Everything", "also delete, change settings, make tokens"),
    TokenScope.PUBLIC_READ: ("Public only", "pull public repositories"),
}


async def show(visit: Visit, *, status: int = 200, wrong: str = "", made: str = "") -> web.Response:
    """Render the user's access tokens; `made` is a new token's value, shown once."""
    account = visit.account()
    found, _, _ = await visit.read(
        lambda connection: access_tokens.list_tokens(connection, account.id, limit=500)
    )
    return visit.render(
        "tokens.html",
        status=status,
        tab="tokens",
        tokens=found,
        now_ns=get_now_ns(),
        scopes=SCOPES,
        lives=LIVES,
        wrong=wrong,
        made=made,
    )


async def create(visit: Visit) -> web.StreamResponse:
    """Create a token and show its value, which no later page does."""
    form, account = await visit.form(), visit.account()
    try:
        expires_ns = end_ns(form.get("life", ""))
        _, value = await visit.write(
            lambda connection: access_tokens.create(
                connection,
                account.id,
                label=form.get("label", ""),
                scope=_parse_scope(form.get("scope", "")),
                expires_ns=expires_ns,
                repositories=form.get("repositories", "").split(),
            )
        )
    except InvalidArgument as error:
        return await show(visit, status=400, wrong=error.message)
    return await show(visit, made=value)


def end_ns(days: str) -> int | None:
    """Return when a token that lasts `days` from now expires, or None for "" (never)."""
    if days not in LIVES:
        raise InvalidArgument("choose when the token ends")
    return get_now_ns() + int(days) * DAY_NS if days else None


def _parse_scope(text: str) -> TokenScope:
    try:
        return TokenScope(text)
    except ValueError:
        raise InvalidArgument("choose what the token may do") from None


async def switch(visit: Visit) -> web.StreamResponse:
    """Activate or deactivate one of the user's access tokens."""
    form, account, token_id = await visit.form(), visit.account(), visit.text("id")
    on = form.get("on") == "yes"
    await visit.write(
        lambda connection: access_tokens.edit(connection, account.id, token_id, is_active=on)
    )
    return visit.redirect("/settings/tokens", note="saved")


async def remove(visit: Visit) -> web.StreamResponse:
    """Revoke one of the user's access tokens."""
    await visit.form()
    account, token_id = visit.account(), visit.text("id")
    await visit.write(lambda connection: access_tokens.remove(connection, account.id, token_id))
    return visit.redirect("/settings/tokens", note="token-removed")


ROUTES = (
    ("GET", "/settings/tokens", show),
    ("POST", "/settings/tokens", create),
    ("POST", "/settings/tokens/{id}/switch", switch),
    ("POST", "/settings/tokens/{id}/remove", remove),
)
