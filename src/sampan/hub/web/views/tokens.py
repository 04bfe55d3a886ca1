"""Pages that create, enable, disable and revoke personal and organisation access tokens."""

import time
from functools import partial

from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import access_tokens, organisation_tokens
from sampan.hub.accounts.limits import make_limits
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.web.frames import ORGANISATION_PAGE, make_organisation_renderer
from sampan.hub.web.web_request import ViewResult, WebRequest, rerender_on_error

DAY_NS = 24 * 3600 * 10**9
LIFETIME_LABELS = {"30": "30 days", "90": "90 days", "365": "a year", "": "never"}
SCOPE_LABELS = {
    TokenScope.READ: ("Read", "pull everything that you can pull"),
    TokenScope.WRITE: ("Read and write", "pull and push"),
    TokenScope.ADMIN: ("Everything", "also delete, change settings, create tokens"),
    TokenScope.PUBLIC_READ: ("Public only", "pull public repositories"),
}


def _compute_expiry_ns(days: str) -> int | None:
    """Return when a token that lasts `days` from now expires, or None for "" (never).

    Raises InvalidArgument unless `days` is in LIFETIME_LABELS.
    """
    if days not in LIFETIME_LABELS:
        raise InvalidArgument("choose when the token expires")
    return time.time_ns() + int(days) * DAY_NS if days else None


def _parse_scope(text: str) -> TokenScope:
    """Parse a token scope such as "repo:read". Raises InvalidArgument for an unknown scope."""
    try:
        return TokenScope(text)
    except ValueError:
        raise InvalidArgument("choose what the token may do") from None


def show(request: WebRequest, connection: Connection, new_token: str = "") -> ViewResult:
    """Render the user's newest 500 tokens; `new_token` is a value that no later page shows."""
    tokens, _, _ = access_tokens.list_tokens(connection, request.require_account().id, limit=500)
    render = partial(
        request.render, now_ns=time.time_ns(), scopes=SCOPE_LABELS, lives=LIFETIME_LABELS
    )
    return render("tokens.html", tab="tokens", tokens=tokens, made=new_token)


@rerender_on_error(show, InvalidArgument)
def create(request: WebRequest, connection: Connection) -> ViewResult:
    """Create a personal access token and show its value once."""
    _, value = access_tokens.create(
        connection,
        request.require_account().id,
        label=request.form["label"],
        expires_ns=_compute_expiry_ns(request.form["life"]),
        scope=_parse_scope(request.form["scope"]),
        repositories=request.form["repositories"].split(),
    )
    return show(request, connection, value)


def set_enabled(request: WebRequest, connection: Connection) -> ViewResult:
    """Enable or disable a personal token.

    Disabling also disables the tokens it created. Disabling an admin token shows a warning that its
    organisation tokens remain valid.
    """
    enabled = request.form["on"] == "yes"
    token = access_tokens.edit(
        connection, request.require_account().id, request.get_path_param("id"), is_active=enabled
    )
    if token.scope is TokenScope.ADMIN and not enabled:
        return request.redirect("/settings/tokens", note="admin-token-ended")
    return request.redirect("/settings/tokens", note="saved")


def remove(request: WebRequest, connection: Connection) -> ViewResult:
    """Revoke a personal token and the tokens it created.

    For an admin token, shows a warning that its organisation tokens remain valid.
    """
    token = access_tokens.get(
        connection, request.require_account().id, request.get_path_param("id")
    )
    access_tokens.remove(connection, token.account_id, token.id)
    if token.scope is TokenScope.ADMIN:
        return request.redirect("/settings/tokens", note="admin-token-ended")
    return request.redirect("/settings/tokens", note="token-removed")


def show_organisation_tokens(
    request: WebRequest, connection: Connection, new_token: str = ""
) -> ViewResult:
    """Render the organisation's newest 500 tokens, and `new_token` if given. Owners only."""
    organisation = request.require_ownership(connection)
    return make_organisation_renderer(request, organisation, "tokens")(
        "organisation_tokens.html",
        tokens=organisation_tokens.list_tokens(connection, organisation)[0],
        now_ns=time.time_ns(),
        scopes={scope: SCOPE_LABELS[scope][0] for scope in (TokenScope.READ, TokenScope.WRITE)},
        lives=LIFETIME_LABELS,
        made=new_token,
    )


@rerender_on_error(show_organisation_tokens, InvalidArgument)
def create_organisation_token(request: WebRequest, connection: Connection) -> ViewResult:
    """Create an organisation access token and show its value once.

    It covers all repositories unless the form names some, which get the organisation's prefix if
    they have no slash. Any scope but write means read.
    """
    organisation = request.require_ownership(connection)
    form = request.form
    names = form["repositories"].split() or ["*"]
    paths = [limit if "/" in limit else f"{organisation.name}/{limit}" for limit in names]
    scope = TokenScope.WRITE if form["scope"] == TokenScope.WRITE else TokenScope.READ
    limits = make_limits(paths, scope)
    expires_ns = _compute_expiry_ns(form["life"])
    _, value = organisation_tokens.create(
        connection, organisation, label=form["label"], token_limits=limits, expires_ns=expires_ns
    )
    return show_organisation_tokens(request, connection, value)


def set_organisation_token_enabled(request: WebRequest, connection: Connection) -> ViewResult:
    """Enable or disable an organisation access token, audit it, and redirect. Owners only."""
    organisation = request.require_ownership(connection)
    enabled = request.form["on"] == "yes"
    organisation_tokens.edit(
        connection, organisation, request.get_path_param("id"), is_active=enabled
    )
    return request.redirect(f"/u/{organisation.name}/tokens", note="saved")


def remove_organisation_token(request: WebRequest, connection: Connection) -> ViewResult:
    """Revoke an organisation access token, audit it, and redirect. Owners only."""
    organisation = request.require_ownership(connection)
    organisation_tokens.remove(connection, organisation, request.get_path_param("id"))
    return request.redirect(f"/u/{organisation.name}/tokens", note="token-removed")


ROUTES = (
    ("GET", "/settings/tokens", show),
    ("POST", "/settings/tokens", create),
    ("POST", "/settings/tokens/{id}/switch", set_enabled),
    ("POST", "/settings/tokens/{id}/remove", remove),
    ("GET", ORGANISATION_PAGE + "/tokens", show_organisation_tokens),
    ("POST", ORGANISATION_PAGE + "/tokens", create_organisation_token),
    ("POST", ORGANISATION_PAGE + "/tokens/{id}/switch", set_organisation_token_enabled),
    ("POST", ORGANISATION_PAGE + "/tokens/{id}/remove", remove_organisation_token),
)
