"""Pages that share a repository with collaborators and, in an organisation, with teams."""

from typing import Any

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.hub.accounts import organisations, teams, users
from sampan.hub.accounts.permissions import Role
from sampan.hub.db.schema import ORGANISATION
from sampan.hub.web.pages import make_repository_path
from sampan.hub.web.views.repository import make_frame
from sampan.hub.web.visit import Visit

ROLES = {
    Role.READ: "Read: pull",
    Role.WRITE: "Write: pull and push",
    Role.ADMIN: "Admin: also settings and tags",
}


async def show(visit: Visit, *, status: int = 200, wrong: str = "", name: str = "") -> web.Response:
    """Render the repository's collaborators and teams; `name` refills a refused form."""

    def work(connection: Connection) -> dict[str, Any]:
        seen = visit.demand(connection)
        found = seen.repository
        owned_by_org = found.kind == ORGANISATION
        return {
            **make_frame(connection, visit, seen, "sharing"),
            "people": teams.list_collaborators(connection, found.id),
            "granted": teams.list_team_roles(connection, found.id),
            "teams": teams.list_teams(connection, found.namespace_id) if owned_by_org else [],
            "by_organisation": owned_by_org,
        }

    values = await visit.read(work)
    return visit.render(
        "sharing.html", status=status, roles=ROLES, wrong=wrong, name=name, **values
    )


async def set_person(visit: Visit) -> web.StreamResponse:
    """Set or remove an account's role as a collaborator of the repository."""
    form = await visit.form()
    name = form.get("name", "").lower()

    def work(connection: Connection) -> str:
        seen = visit.demand(connection)
        account = users.get(connection, name)
        role = _parse_role(form.get("role", ""))
        teams.set_collaborator(connection, seen.repository.id, account, role)
        return make_repository_path(seen.repository, "/collaborators")

    try:
        path = await visit.write(work)
    except (users.UserNotFound, Conflict) as error:
        return await show(visit, status=400, wrong=error.message, name=name)
    return visit.redirect(path, note="saved")


async def set_team(visit: Visit) -> web.StreamResponse:
    """Set or remove a team's role in the repository."""
    form = await visit.form()

    def work(connection: Connection) -> str:
        seen = visit.demand(connection)
        found = organisations.find(connection, seen.repository.namespace)
        if found is None:
            raise NotFound("teams belong to organisations")
        team = teams.get(connection, found, form.get("team", ""))
        teams.set_team_role(connection, seen.repository.id, team, _parse_role(form.get("role", "")))
        return make_repository_path(seen.repository, "/collaborators")

    return visit.redirect(await visit.write(work), note="saved")


def _parse_role(text: str) -> Role | None:
    """Parse a role; "none" gives None, which removes the role."""
    if text == "none":
        return None
    try:
        return Role(text)
    except ValueError:
        raise InvalidArgument("choose a role: read, write or admin") from None


_BASE = "/r/{namespace}/{repository}/collaborators"
ROUTES = (
    ("GET", _BASE, show),
    ("POST", _BASE, set_person),
    ("POST", _BASE + "/teams", set_team),
)
