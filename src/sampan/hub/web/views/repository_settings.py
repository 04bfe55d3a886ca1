"""Pages that create, configure and delete repositories, and delete tags."""

from sqlalchemy import Connection

from sampan.errors import AlreadyExists, Denied, InvalidArgument, NotFound
from sampan.hub.accounts import organisations
from sampan.hub.accounts.names import BadName
from sampan.hub.accounts.permissions import OrgRole, Right
from sampan.hub.accounts.quota_settings import PrivateFull
from sampan.hub.repositories import edits, moves
from sampan.hub.v2 import releases
from sampan.hub.web.frames import REPOSITORY, frame_repository
from sampan.hub.web.pages import change_query
from sampan.hub.web.visit import Reply, WebRequest, refilling


def show_new(visit: WebRequest, connection: Connection) -> Reply:
    account = visit.account()
    mine = organisations.list_for_account(connection, account.id)
    others = [
        organisation.name for organisation, role in mine if role in (OrgRole.OWNER, OrgRole.EDITOR)
    ]
    return visit.render(
        "new.html",
        owners=[account.name, *others],
        namespace=visit.form["namespace"] or visit.query("namespace"),
        private=visit.form["visibility"] == "private" if visit.form else account.private_by_default,
    )


@refilling(show_new, InvalidArgument, AlreadyExists, Denied, NotFound)
def create(visit: WebRequest, connection: Connection) -> Reply:
    made = edits.create(
        connection,
        visit.caller,
        visit.form["namespace"] or visit.caller.name,
        visit.form["name"],
        description=visit.form["description"],
        is_private=visit.form["visibility"] == "private",
        plan=visit.services.plan,
    )
    return visit.redirect_to(made, "", "created")


def show_settings(visit: WebRequest, connection: Connection) -> Reply:
    render = frame_repository(visit, connection, visit.demand(connection), "/settings")
    return render("settings.html")


@refilling(show_settings, BadName)
def save(visit: WebRequest, connection: Connection) -> Reply:
    repository = visit.demand(connection).repository
    plan = visit.services.plan
    short = visit.form["description"]
    full = visit.form["full_description"]
    edits.edit(connection, repository, description=short, full_description=full, plan=plan)
    return visit.redirect_to(repository, "/settings")


@refilling(show_settings, PrivateFull, field="visibility", status=409)
def set_visibility(visit: WebRequest, connection: Connection) -> Reply:
    repository = visit.demand(connection).repository
    wanted = visit.form["visibility"]
    if wanted not in {"public", "private"}:
        raise InvalidArgument("choose public or private")
    edits.edit(connection, repository, is_private=wanted == "private", plan=visit.services.plan)
    return visit.redirect_to(repository, "/settings")


@refilling(show_settings, BadName, AlreadyExists)
def rename(visit: WebRequest, connection: Connection) -> Reply:
    visit.demand(connection, Right.DELETE)
    repository = moves.rename(connection, visit.caller, *visit.repository, to=visit.form["name"])
    return visit.redirect_to(repository, "/settings", "renamed")


@refilling(show_settings, NotFound, AlreadyExists, Denied, field="owner")
def transfer(visit: WebRequest, connection: Connection) -> Reply:
    visit.demand(connection, Right.DELETE)
    to = visit.form["owner"].lower()
    plan = visit.services.plan
    repository = moves.transfer(connection, visit.caller, *visit.repository, to=to, plan=plan)
    return visit.redirect_to(repository, "/settings", "transferred")


@refilling(show_settings, BadName)
async def remove(visit: WebRequest) -> Reply:
    """Delete the repository and its unfinished uploads if the form confirms its name."""

    def work(connection: Connection) -> list[str]:
        repository = visit.demand(connection, Right.DELETE).repository
        if visit.form["confirm"] not in {repository.path, repository.name}:
            raise BadName("confirm", "type the repository's name to remove it")
        return edits.remove(connection, visit.caller, *visit.repository)

    await visit.services.drop_uploads(await visit.write(work))
    return visit.redirect("/", note="removed")


async def remove_tags(visit: WebRequest) -> Reply:
    """Remove the form's tags if `sure` is set; otherwise ask first."""
    chosen = [tag for tag in (await visit.request.post()).getall("tag", []) if isinstance(tag, str)]
    names = list(dict.fromkeys(chosen + visit.form["all"].split()))  # "all" names a page's tags
    if not names:
        raise InvalidArgument("choose the tags to remove")

    def work(connection: Connection) -> Reply:
        seen = visit.demand(connection, Right.DELETE_TAGS)
        services = visit.services
        if visit.form["sure"] != "yes":
            return frame_repository(visit, connection, seen, "/tags")(
                "remove_tags.html", names=names
            )
        edits.remove_tags(connection, seen.repository, names, services.plan, services.room)
        query = change_query(visit.request.query).rstrip("?")
        return visit.redirect_to(seen.repository, f"/tags{query}", "removed")

    return await visit.write(work)


def remove_untagged(visit: WebRequest, connection: Connection) -> Reply:
    """Release untagged images from the quota; they are collected when their lease expires."""
    repository = visit.demand(connection, Right.DELETE_TAGS).repository
    releases.release_manifests(
        connection, repository.id, releases.list_untagged(connection, repository.id)
    )
    return visit.redirect_to(repository, "/tags", "removed")


ROUTES = (
    ("GET", "/new", show_new),
    ("POST", "/new", create),
    ("GET", REPOSITORY + "/settings", show_settings),
    ("POST", REPOSITORY + "/settings", save),
    ("POST", REPOSITORY + "/visibility", set_visibility),
    ("POST", REPOSITORY + "/tags/remove-untagged", remove_untagged),
    ("POST", REPOSITORY + "/rename", rename),
    ("POST", REPOSITORY + "/transfer", transfer),
    ("POST", REPOSITORY + "/remove", remove),
    ("POST", REPOSITORY + "/tags/remove", remove_tags),
)
