"""Organisation pages: creation, members and settings."""

from collections.abc import Sequence

from sqlalchemy import Connection

from sampan.errors import AlreadyExists, Conflict, InvalidArgument
from sampan.hub.accounts import invitations, organisations, teams, users
from sampan.hub.accounts.names import OFFICIAL_NAMESPACE
from sampan.hub.accounts.permissions import OrgRole
from sampan.hub.automation.ownership_transfer import (
    change_member,
    change_two_factor_required,
)
from sampan.hub.web.frames import ORGANISATION_PAGE, make_organisation_renderer
from sampan.hub.web.web_request import ViewResult, WebRequest, rerender_on_error

ROLE_LABELS = {
    OrgRole.OWNER: "Owner: full access",
    OrgRole.EDITOR: "Editor: creates and changes repositories",
    OrgRole.MEMBER: "Member: access through teams",
}


async def show_new(request: WebRequest) -> ViewResult:
    """Render the form for a new organisation. Raises SignInRequired."""
    request.require_account()
    return request.render("new_organisation.html")


@rerender_on_error(show_new, InvalidArgument, AlreadyExists)
def create(request: WebRequest, connection: Connection) -> ViewResult:
    """Create the organisation, in lower case and with the user as its owner, and redirect to it.

    Only an administrator can create `library`.
    """
    account = request.require_account()
    name = request.form["name"].lower()
    if name == OFFICIAL_NAMESPACE and not account.is_admin:
        raise InvalidArgument(
            f"only administrators can create the organization {OFFICIAL_NAMESPACE}"
        )
    organisations.create(connection, name, owner=account, full_name=request.form["full_name"])
    return request.redirect(f"/u/{name}", note="organisation")


def show_members_page(
    request: WebRequest, connection: Connection, created: Sequence[tuple[str, str]] = ()
) -> ViewResult:
    """Render the members and teams; `created` are the addresses and links of new invitations.

    Owners also see open invitations. If two-factor authentication is required, members without it
    are marked.
    """
    organisation, is_owner = request.require_membership(connection)
    return make_organisation_renderer(request, organisation, "members", is_owner=is_owner)(
        "members.html",
        members=organisations.list_members(connection, organisation.id),
        unguarded=organisations.list_members_without_two_factor(connection, organisation.id)
        if organisation.needs_codes
        else (),
        invited=invitations.list_invitations(connection, organisation) if is_owner else [],
        teams=teams.list_teams(connection, organisation.id),
        roles=ROLE_LABELS,
        made=created,
    )


@rerender_on_error(show_members_page, users.UserNotFound, organisations.MemberNotFound, Conflict)
def set_member(request: WebRequest, connection: Connection) -> ViewResult:
    """Add an account to the organisation, change its role, or remove it (role "none").

    Owners only. Asks first if webhooks or builds would stop.
    """
    organisation = request.require_ownership(connection)
    name = request.form["member"].lower()
    role = None if request.form["role"] == "none" else invitations.parse_role(request.form["role"])
    choice = request.read_takeover_choice(
        f"Change the role of {name}?" if role else f"Remove {name}?"
    )
    change_member(connection, organisation, name, role, choice)
    return request.redirect(f"/u/{organisation.name}/members", note="member")


def show_settings(request: WebRequest, connection: Connection) -> ViewResult:
    """Render the organisation's settings with its storage usage. Owners only."""
    organisation = request.require_ownership(connection)
    usage = request.services.storage_usage.read_owner_usage(
        connection, organisation, request.services.quotas
    )
    return make_organisation_renderer(request, organisation, "settings")(
        "organisation_settings.html", held=usage
    )


def save(request: WebRequest, connection: Connection) -> ViewResult:
    """Save the organisation's full name and default visibility, and redirect. Owners only."""
    organisation = request.require_ownership(connection)
    name = request.form["full_name"]
    is_private = request.form["visibility"] == "private"
    organisations.edit(connection, organisation.id, full_name=name, private_by_default=is_private)
    return request.redirect(f"/u/{organisation.name}/settings", note="saved")


def set_two_factor_required(request: WebRequest, connection: Connection) -> ViewResult:
    """Set whether the organisation requires two-factor authentication.

    Owners only. Asks first if webhooks or builds would stop.
    """
    organisation = request.require_ownership(connection)
    choice = request.read_takeover_choice("Require two-factor authentication?")
    change_two_factor_required(
        connection,
        organisation,
        request.form["needed"] == "yes",
        choice,
        by=request.require_account(),
    )
    return request.redirect(f"/u/{organisation.name}/settings", note="saved")


@rerender_on_error(show_settings, InvalidArgument, Conflict)
def remove(request: WebRequest, connection: Connection) -> ViewResult:
    """Delete the organisation if the form confirms its name, and redirect home.

    Owners only. A wrong name, remaining repositories or a replication rule that uses the name
    re-render the settings with the error.
    """
    organisation = request.require_ownership(connection)
    if request.form["confirm"] != organisation.name:
        raise InvalidArgument("type the organization's name to remove it")
    organisations.remove(connection, organisation.name)
    return request.redirect("/", note="removed")


ROUTES = (
    ("GET", "/organisations/new", show_new),
    ("POST", "/organisations/new", create),
    ("GET", ORGANISATION_PAGE + "/members", show_members_page),
    ("POST", ORGANISATION_PAGE + "/members", set_member),
    ("GET", ORGANISATION_PAGE + "/settings", show_settings),
    ("POST", ORGANISATION_PAGE + "/settings", save),
    ("POST", ORGANISATION_PAGE + "/codes", set_two_factor_required),
    ("POST", ORGANISATION_PAGE + "/remove", remove),
)
