"""Teams of an organisation: list, one team's members and repositories.

Members can view these pages; changes require ownership and end in a redirect.
"""

from sqlalchemy import Connection

from sampan.errors import AlreadyExists, InvalidArgument
from sampan.hub.accounts import teams, users
from sampan.hub.accounts.organisations import MemberNotFound
from sampan.hub.accounts.repository_access import filter_visible_paths
from sampan.hub.web.frames import ORGANISATION_PAGE, make_organisation_renderer
from sampan.hub.web.web_request import ViewResult, WebRequest, rerender_on_error


def show_all(request: WebRequest, connection: Connection) -> ViewResult:
    organisation, is_owner = request.require_membership(connection)
    render = make_organisation_renderer(request, organisation, "teams", is_owner=is_owner)
    return render("teams.html", teams=teams.list_teams(connection, organisation.id))


@rerender_on_error(show_all, InvalidArgument, AlreadyExists)
def create(request: WebRequest, connection: Connection) -> ViewResult:
    """Create the form's team, write an audit entry, and redirect to the team's page."""
    organisation = request.require_ownership(connection)
    team = teams.create(connection, organisation, request.form["team"], request.form["description"])
    return request.redirect(f"/u/{organisation.name}/teams/{team.name}", note="saved")


def show(request: WebRequest, connection: Connection) -> ViewResult:
    """Render the team's members, and its roles on the repositories that the caller may see."""
    organisation, is_owner = request.require_membership(connection)
    team = teams.get(connection, organisation, request.get_path_param("team"))
    roles = teams.list_roles_of_team(connection, team)
    by_path = {f"{organisation.name}/{role.name}": role for role in roles}
    visible = filter_visible_paths(connection, request.caller, list(by_path))
    return make_organisation_renderer(request, organisation, "teams", is_owner=is_owner)(
        "team.html",
        team=team,
        people=teams.list_members(connection, team),
        repositories=[role for path, role in by_path.items() if path in visible],
    )


@rerender_on_error(show, users.UserNotFound, MemberNotFound)
def set_member(request: WebRequest, connection: Connection) -> ViewResult:
    """Add the form's account to the team, or remove it."""
    organisation = request.require_ownership(connection)
    team = teams.get(connection, organisation, request.get_path_param("team"))
    account = users.get(connection, request.form["member"].lower())
    if request.form["action"] == "remove":
        teams.remove_member(connection, team, account)
    else:
        teams.add_member(connection, organisation, team, account)
    return request.redirect(f"/u/{organisation.name}/teams/{team.name}", note="saved")


def remove(request: WebRequest, connection: Connection) -> ViewResult:
    """Delete the path's team, write an audit entry, and redirect to the list of teams."""
    organisation = request.require_ownership(connection)
    teams.remove(connection, teams.get(connection, organisation, request.get_path_param("team")))
    return request.redirect(f"/u/{organisation.name}/teams", note="removed")


_BASE = ORGANISATION_PAGE + "/teams"
ROUTES = (
    ("GET", _BASE, show_all),
    ("POST", _BASE, create),
    ("GET", _BASE + "/{team}", show),
    ("POST", _BASE + "/{team}/members", set_member),
    ("POST", _BASE + "/{team}/remove", remove),
)
