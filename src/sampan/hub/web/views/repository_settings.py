"""Making repositories, changing their settings, removing them and their tags."""

from typing import Any

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import AlreadyExists, Denied, InvalidArgument, NotFound
from sampan.hub.accounts import organisations
from sampan.hub.accounts.names import BadName
from sampan.hub.accounts.permissions import OrgRole, Right
from sampan.hub.accounts.quota_settings import PrivateFull
from sampan.hub.accounts.repository_access import HubRepository, Seen
from sampan.hub.repositories import edits, moves
from sampan.hub.web.pages import change_query, make_repository_path
from sampan.hub.web.views.repository import make_frame
from sampan.hub.web.visit import Visit


async def show_new(visit: Visit) -> web.StreamResponse:
    """Render the form for a new repository."""
    private = visit.account().private_by_default
    values = {"namespace": visit.query("namespace"), "private": private}
    return await _render_new(visit, values)


async def _render_new(
    visit: Visit, values: dict[str, Any], *, status: int = 200, wrong: str = "", field: str = ""
) -> web.Response:
    """Render the form for a new repository with `values`, and the error `wrong` at `field`."""
    account = visit.account()
    mine = await visit.read(
        lambda connection: organisations.list_for_account(connection, account.id)
    )
    owners = [account.name] + [
        each.name for each, role in mine if role in (OrgRole.OWNER, OrgRole.EDITOR)
    ]
    shown = {"name": "", "description": "", **values}
    return visit.render(
        "new.html", status=status, owners=owners, wrong=wrong, field_name=field, values=shown
    )


async def create(visit: Visit) -> web.StreamResponse:
    """Create a repository from the form, and redirect to its page."""
    form, account = await visit.form(), visit.account()
    values = {
        "namespace": form.get("namespace") or account.name,
        "name": form.get("name", ""),
        "description": form.get("description", ""),
    }
    private = form.get("visibility") == "private"
    try:
        made = await visit.write(
            lambda connection: edits.create(
                connection,
                visit.caller,
                is_private=private,
                plan=visit.services.plan,
                **values,
            )
        )
    except (InvalidArgument, AlreadyExists, Denied, NotFound) as error:
        shown = {**values, "private": private}
        field = getattr(error, "field", "name")
        return await _render_new(visit, shown, status=400, wrong=error.message, field=field)
    return visit.redirect(make_repository_path(made), note="created")


async def show_settings(visit: Visit) -> web.StreamResponse:
    """Render the repository's settings page."""
    return await _render_settings(visit, {})


async def _render_settings(
    visit: Visit, given: dict[str, str], *, status: int = 200, field: str = "", wrong: str = ""
) -> web.Response:
    """Render the repository's settings with the `given` input, and `wrong` at `field`."""

    def work(connection: Connection) -> dict[str, Any]:
        seen = visit.demand(connection)
        found = seen.repository
        return {
            **make_frame(connection, visit, seen, "settings"),
            "name": given.get("name", found.name),
            "new_owner": given.get("owner", ""),
            "description": given.get("description", found.description),
            "full_description": given.get("full_description", found.full_description),
        }

    values = await visit.read(work)
    return visit.render("settings.html", status=status, field_name=field, wrong=wrong, **values)


async def save(visit: Visit) -> web.StreamResponse:
    """Save the repository's short and full descriptions from the form."""
    form = await visit.form()

    def work(connection: Connection) -> Seen:
        seen = visit.demand(connection)
        edits.edit(
            connection,
            visit.caller,
            seen.repository.namespace,
            seen.repository.name,
            description=form.get("description", ""),
            full_description=form.get("full_description", ""),
            plan=visit.services.plan,
        )
        return seen

    try:
        seen = await visit.write(work)
    except BadName as error:
        return await _render_settings(
            visit, form, status=400, field=error.field, wrong=error.message
        )
    return visit.redirect(make_repository_path(seen.repository, "/settings"), note="saved")


async def set_visibility(visit: Visit) -> web.StreamResponse:
    form = await visit.form()
    wanted = form.get("visibility", "")
    if wanted not in {"public", "private"}:
        raise InvalidArgument("choose public or private")

    def work(connection: Connection) -> Seen:
        seen = visit.demand(connection)
        edits.edit(
            connection,
            visit.caller,
            seen.repository.namespace,
            seen.repository.name,
            is_private=wanted == "private",
            plan=visit.services.plan,
        )
        return seen

    try:
        seen = await visit.write(work)
    except PrivateFull as error:
        return await _render_settings(
            visit, {}, status=409, field="visibility", wrong=error.message
        )
    return visit.redirect(make_repository_path(seen.repository, "/settings"), note="saved")


async def rename(visit: Visit) -> web.StreamResponse:
    """Rename the repository to the form's name."""
    form = await visit.form()

    def work(connection: Connection) -> HubRepository:
        found = visit.demand(connection, Right.DELETE).repository
        path = found.namespace, found.name
        return moves.rename(connection, visit.caller, *path, to=form.get("name", ""))

    try:
        renamed = await visit.write(work)
    except (BadName, AlreadyExists) as error:
        return await _render_settings(visit, form, status=400, field="name", wrong=error.message)
    return visit.redirect(make_repository_path(renamed, "/settings"), note="renamed")


async def transfer(visit: Visit) -> web.StreamResponse:
    """Give the repository to another account or organisation."""
    form = await visit.form()

    def work(connection: Connection) -> HubRepository:
        found = visit.demand(connection, Right.DELETE).repository
        return moves.transfer(
            connection,
            visit.caller,
            found.namespace,
            found.name,
            to=form.get("owner", "").lower(),
            plan=visit.services.plan,
        )

    try:
        found = await visit.write(work)
    except (NotFound, AlreadyExists, Denied) as error:
        return await _render_settings(visit, form, status=400, field="owner", wrong=error.message)
    return visit.redirect(make_repository_path(found, "/settings"), note="transferred")


async def remove(visit: Visit) -> web.StreamResponse:
    """Delete the repository, if its name was typed to confirm."""
    form = await visit.form()
    confirmed = form.get("confirm", "")

    def work(connection: Connection) -> list[str] | None:
        found = visit.demand(connection, Right.DELETE).repository
        if confirmed not in {found.path, found.name}:
            return None
        return edits.remove(connection, visit.caller, found.namespace, found.name)

    uploads = await visit.write(work)
    if uploads is None:
        wrong = "type the repository's name to remove it"
        return await _render_settings(visit, {}, status=400, field="confirm", wrong=wrong)
    await visit.services.drop_uploads(uploads)
    return visit.redirect("/", note="removed")


async def remove_tags(visit: Visit) -> web.StreamResponse:
    """Remove the form's tags if `sure` is set; otherwise ask first."""
    form = await visit.form()
    given = await visit.request.post()
    names = [name for name in given.getall("tag", []) if isinstance(name, str)]
    names = list(dict.fromkeys(names + form.get("all", "").split()))  # "all" names a page's tags
    short = visit.services.room.is_short()

    def work(connection: Connection) -> dict[str, Any]:
        seen = visit.demand(connection, Right.DELETE_TAGS)
        found = seen.repository
        if form.get("sure") == "yes":
            for name in names:
                path = (found.namespace, found.name)
                edits.remove_tag(
                    connection,
                    visit.caller,
                    *path,
                    name,
                    plan=visit.services.plan,
                    disk_is_short=short,
                )
        return make_frame(connection, visit, seen, "tags")

    if not names:
        raise InvalidArgument("choose the tags to remove")
    values = await visit.write(work)
    seen = values["seen"]
    assert isinstance(seen, Seen)
    if form.get("sure") != "yes":
        return visit.render("remove_tags.html", names=names, **values)
    shown = change_query(visit.request.query).rstrip("?")
    return visit.redirect(make_repository_path(seen.repository, f"/tags{shown}"), note="removed")


async def remove_untagged(visit: Visit) -> web.StreamResponse:
    await visit.form()

    def work(connection: Connection) -> HubRepository:
        found = visit.demand(connection, Right.DELETE_TAGS).repository
        edits.remove_untagged(connection, visit.caller, found.namespace, found.name)
        return found

    return visit.redirect(make_repository_path(await visit.write(work), "/tags"), note="removed")


_BASE = "/r/{namespace}/{repository}"
ROUTES = (
    ("GET", "/new", show_new),
    ("POST", "/new", create),
    ("GET", _BASE + "/settings", show_settings),
    ("POST", _BASE + "/settings", save),
    ("POST", _BASE + "/visibility", set_visibility),
    ("POST", _BASE + "/tags/remove-untagged", remove_untagged),
    ("POST", _BASE + "/rename", rename),
    ("POST", _BASE + "/transfer", transfer),
    ("POST", _BASE + "/remove", remove),
    ("POST", _BASE + "/tags/remove", remove_tags),
)
