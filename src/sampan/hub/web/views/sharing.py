"""Pages that share a repository with collaborators and, in an organisation, with teams."""

from sqlalchemy import Connection

from sampan.errors import Conflict, InvalidArgument
from sampan.hub.accounts import organisations, teams, users
from sampan.hub.accounts.permissions import Role
from sampan.hub.db.schema import ORGANISATION
from sampan.hub.web.frames import REPOSITORY_PAGE, make_repository_renderer
from sampan.hub.web.web_request import ViewResult, WebRequest, rerender_on_error

ROLE_LABELS = {
    Role.READ: "Read: pull",
    Role.WRITE: "Write: pull and push",
    Role.ADMIN: "Admin: also settings and tags",
}


def show(request: WebRequest, connection: Connection) -> ViewResult:
    """Render the repository's collaborators and team roles. Requires the edit right."""
    visible = request.require_right(connection)
    repository = visible.repository
    return make_repository_renderer(request, connection, visible, "/collaborators")(
        "sharing.html",
        roles=ROLE_LABELS,
        people=teams.list_collaborators(connection, repository.id),
        granted=teams.list_team_roles(connection, repository.id),
        teams=teams.list_teams(connection, repository.namespace_id),
        by_organisation=repository.kind == ORGANISATION,
    )


@rerender_on_error(show, users.UserNotFound, Conflict)
def set_collaborator(request: WebRequest, connection: Connection) -> ViewResult:
    """Set or remove a collaborator's role, audit it, and redirect. Requires the edit right."""
    repository = request.require_right(connection).repository
    account = users.get(connection, request.form["name"].lower())
    teams.set_collaborator(connection, repository.id, account, _parse_role(request.form["role"]))
    return request.redirect_to_repository(repository, "/collaborators")


def set_team(request: WebRequest, connection: Connection) -> ViewResult:
    """Set or remove a team's role, audit it, and redirect. Requires the edit right."""
    repository = request.require_right(connection).repository
    team = teams.get(
        connection, organisations.get(connection, repository.namespace), request.form["team"]
    )
    teams.set_team_role(connection, repository.id, team, _parse_role(request.form["role"]))
    return request.redirect_to_repository(repository, "/collaborators")


def _parse_role(text: str) -> Role | None:
    """Parse a role; "none" gives None, which removes the role. Raises InvalidArgument."""
    if text == "none":
        return None
    try:
        return Role(text)
    except ValueError:
        raise InvalidArgument("choose a role: read, write or admin") from None


_BASE = REPOSITORY_PAGE + "/collaborators"
ROUTES = (
    ("GET", _BASE, show),
    ("POST", _BASE, set_collaborator),
    ("POST", _BASE + "/teams", set_team),
)
