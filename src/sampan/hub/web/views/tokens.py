"""Pages that create, enable, disable and revoke personal and organisation access tokens."""

import time
from functools import partial

from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import access_tokens, organisation_tokens
from sampan.hub.accounts.limits import make_limits
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.web.frames import ORGANISATION_PAGE, frame_organisation
from sampan.hub.web.visit import Reply, WebRequest, refilling

DAY_NS = 24 * 3600 * 10**9
LIVES = {"30": "30 days", "90": "90 days", "365": "a year", "": "never"}
SCOPES = {
    TokenScope.READ: ("Read", "pull everything that you can pull"),
    TokenScope.WRITE: ("Read and write", "pull and push"),
    TokenScope.ADMIN: ("Everything", "also delete, change settings, create tokens"),
    TokenScope.PUBLIC_READ: ("Public only", "pull public repositories"),
}


def _compute_end_ns(days: str) -> int | None:
    """Return when a token that lasts `days` from now expires, or None for "" (never)."""
    if days not in LIVES:
        raise InvalidArgument("choose when the token expires")
    return time.time_ns() + int(days) * DAY_NS if days else None


def _parse_scope(text: str) -> TokenScope:
    try:
        return TokenScope(text)
    except ValueError:
        raise InvalidArgument("choose what the token may do") from None


def show(visit: WebRequest, connection: Connection, made: str = "") -> Reply:
    """Render the user's access tokens; `new_token` is a value that no later page shows."""
    tokens, _, _ = access_tokens.list_tokens(connection, visit.account().id, limit=500)
    render = partial(visit.render, now_ns=time.time_ns(), scopes=SCOPES, lives=LIVES)
    return render("tokens.html", tab="tokens", tokens=tokens, made=made)


@refilling(show, InvalidArgument)
def create(visit: WebRequest, connection: Connection) -> Reply:
    """Create a personal access token and show its value once."""
    _, value = access_tokens.create(
        connection,
        visit.account().id,
        label=visit.form["label"],
        expires_ns=_compute_end_ns(visit.form["life"]),
        scope=_parse_scope(visit.form["scope"]),
        repositories=visit.form["repositories"].split(),
    )
    return show(visit, connection, value)


def switch(visit: WebRequest, connection: Connection) -> Reply:
    """Enable or disable a personal token. Disabling also disables the tokens it created."""
    on = visit.form["on"] == "yes"
    token = access_tokens.edit(connection, visit.account().id, visit.text("id"), is_active=on)
    if token.scope is TokenScope.ADMIN and not on:
        return visit.redirect("/settings/tokens", note="admin-token-ended")
    return visit.redirect("/settings/tokens", note="saved")


def remove(visit: WebRequest, connection: Connection) -> Reply:
    """Revoke a personal token and the tokens it created."""
    token = access_tokens.get(connection, visit.account().id, visit.text("id"))
    access_tokens.remove(connection, token.account_id, token.id)
    if token.scope is TokenScope.ADMIN:
        return visit.redirect("/settings/tokens", note="admin-token-ended")
    return visit.redirect("/settings/tokens", note="token-removed")


def show_shared(visit: WebRequest, connection: Connection, made: str = "") -> Reply:
    """Render the organisation's access tokens, as `show` does."""
    organisation = visit.own(connection)
    return frame_organisation(visit, organisation, "tokens")(
        "organisation_tokens.html",
        tokens=organisation_tokens.list_tokens(connection, organisation)[0],
        now_ns=time.time_ns(),
        scopes={scope: SCOPES[scope][0] for scope in (TokenScope.READ, TokenScope.WRITE)},
        lives=LIVES,
        made=made,
    )


@refilling(show_shared, InvalidArgument)
def create_shared(visit: WebRequest, connection: Connection) -> Reply:
    """Create an organisation access token and show its value once."""
    organisation = visit.own(connection)
    form = visit.form
    given = form["repositories"].split() or ["*"]
    paths = [limit if "/" in limit else f"{organisation.name}/{limit}" for limit in given]
    scope = TokenScope.WRITE if form["scope"] == TokenScope.WRITE else TokenScope.READ
    limits = make_limits(paths, scope)
    expires_ns = _compute_end_ns(form["life"])
    _, value = organisation_tokens.create(
        connection, organisation, label=form["label"], given=limits, expires_ns=expires_ns
    )
    return show_shared(visit, connection, value)


def switch_shared(visit: WebRequest, connection: Connection) -> Reply:
    """Enable or disable an organisation access token."""
    organisation = visit.own(connection)
    on = visit.form["on"] == "yes"
    organisation_tokens.edit(connection, organisation, visit.text("id"), is_active=on)
    return visit.redirect(f"/u/{organisation.name}/tokens", note="saved")


def remove_shared(visit: WebRequest, connection: Connection) -> Reply:
    """Revoke an organisation access token."""
    organisation = visit.own(connection)
    organisation_tokens.remove(connection, organisation, visit.text("id"))
    return visit.redirect(f"/u/{organisation.name}/tokens", note="token-removed")


ROUTES = (
    ("GET", "/settings/tokens", show),
    ("POST", "/settings/tokens", create),
    ("POST", "/settings/tokens/{id}/switch", switch),
    ("POST", "/settings/tokens/{id}/remove", remove),
    ("GET", ORGANISATION_PAGE + "/tokens", show_shared),
    ("POST", ORGANISATION_PAGE + "/tokens", create_shared),
    ("POST", ORGANISATION_PAGE + "/tokens/{id}/switch", switch_shared),
    ("POST", ORGANISATION_PAGE + "/tokens/{id}/remove", remove_shared),
)
