"""Pages that create, configure and delete repositories, and delete tags."""

from sqlalchemy import Connection

from sampan.errors import AlreadyExists, Denied, InvalidArgument, NotFound
from sampan.hub.accounts import organisations
from sampan.hub.accounts.names import InvalidField
from sampan.hub.accounts.permissions import OrgRole, Right
from sampan.hub.accounts.quota_settings import PrivateQuotaExceeded
from sampan.hub.repositories import edits, moves
from sampan.hub.v2 import releases
from sampan.hub.web.frames import REPOSITORY_PAGE, make_repository_renderer
from sampan.hub.web.pages import change_query
from sampan.hub.web.web_request import ViewResult, WebRequest, rerender_on_error


def show_new(request: WebRequest, connection: Connection) -> ViewResult:
    """Render the form for a new repository of the user or an organisation they own or edit.

    Namespace and visibility come from a rejected form, or else `?namespace=` and the user's
    default.
    """
    account = request.require_account()
    memberships = organisations.list_for_account(connection, account.id)
    organisation_names = [
        organisation.name
        for organisation, role in memberships
        if role in (OrgRole.OWNER, OrgRole.EDITOR)
    ]
    return request.render(
        "new.html",
        owners=[account.name, *organisation_names],
        namespace=request.form["namespace"] or request.query("namespace"),
        private=request.form["visibility"] == "private"
        if request.form
        else account.private_by_default,
    )


@rerender_on_error(show_new, InvalidArgument, AlreadyExists, Denied, NotFound)
def create(request: WebRequest, connection: Connection) -> ViewResult:
    """Create the form's repository, by default in the user's namespace, and redirect to it."""
    repository = edits.create(
        connection,
        request.caller,
        request.form["namespace"] or request.caller.name,
        request.form["name"],
        description=request.form["description"],
        is_private=request.form["visibility"] == "private",
        quotas=request.services.quotas,
    )
    return request.redirect_to_repository(repository, "", "created")


def show_settings(request: WebRequest, connection: Connection) -> ViewResult:
    """Render the repository's settings. Requires the edit right."""
    render = make_repository_renderer(
        request, connection, request.require_right(connection), "/settings"
    )
    return render("settings.html")


@rerender_on_error(show_settings, InvalidField)
def save(request: WebRequest, connection: Connection) -> ViewResult:
    """Save the description and overview, and redirect to the settings. Requires the edit right."""
    repository = request.require_right(connection).repository
    quotas = request.services.quotas
    description = request.form["description"]
    overview = request.form["full_description"]
    edits.edit(
        connection, repository, description=description, full_description=overview, quotas=quotas
    )
    return request.redirect_to_repository(repository, "/settings")


@rerender_on_error(show_settings, PrivateQuotaExceeded, field="visibility", status=409)
def set_visibility(request: WebRequest, connection: Connection) -> ViewResult:
    """Make the repository public or private, and redirect.

    Requires the edit right. Raises InvalidArgument for any other value.
    """
    repository = request.require_right(connection).repository
    visibility = request.form["visibility"]
    if visibility not in {"public", "private"}:
        raise InvalidArgument("choose public or private")
    edits.edit(
        connection, repository, is_private=visibility == "private", quotas=request.services.quotas
    )
    return request.redirect_to_repository(repository, "/settings")


@rerender_on_error(show_settings, InvalidField, AlreadyExists)
def rename(request: WebRequest, connection: Connection) -> ViewResult:
    """Rename the repository and redirect to its new settings page. Requires the delete right."""
    request.require_right(connection, Right.DELETE)
    repository = moves.rename(
        connection, request.caller, *request.repository, to=request.form["name"]
    )
    return request.redirect_to_repository(repository, "/settings", "renamed")


@rerender_on_error(show_settings, NotFound, AlreadyExists, Denied, field="owner")
def transfer(request: WebRequest, connection: Connection) -> ViewResult:
    """Transfer the repository to the form's owner and redirect. Requires the delete right."""
    request.require_right(connection, Right.DELETE)
    to = request.form["owner"].lower()
    quotas = request.services.quotas
    repository = moves.transfer(
        connection, request.caller, *request.repository, to=to, quotas=quotas
    )
    return request.redirect_to_repository(repository, "/settings", "transferred")


@rerender_on_error(show_settings, InvalidField)
async def remove(request: WebRequest) -> ViewResult:
    """Delete the repository and its unfinished uploads, and redirect home.

    Requires the delete right. Re-renders the settings with an error unless the form confirms the
    repository's name or path.
    """

    def delete_repository(connection: Connection) -> list[str]:
        repository = request.require_right(connection, Right.DELETE).repository
        if request.form["confirm"] not in {repository.path, repository.name}:
            raise InvalidField("confirm", "type the repository's name to remove it")
        return edits.remove(connection, request.caller, *request.repository)

    await request.services.remove_uploads(await request.write(delete_repository))
    return request.redirect("/", note="removed")


async def remove_tags(request: WebRequest) -> ViewResult:
    """Remove the form's tags if `sure` is "yes"; otherwise render a confirmation page.

    The tags are the `tag` fields plus the words in `all`; raises InvalidArgument if there are none.
    Redirects to the tag list with the same query.
    """
    selected = [
        tag for tag in (await request.request.post()).getall("tag", []) if isinstance(tag, str)
    ]
    names = list(dict.fromkeys(selected + request.form["all"].split()))  # "all" names a page's tags
    if not names:
        raise InvalidArgument("choose the tags to remove")

    def confirm_or_remove(connection: Connection) -> ViewResult:
        visible = request.require_right(connection, Right.DELETE_TAGS)
        services = request.services
        if request.form["sure"] != "yes":
            return make_repository_renderer(request, connection, visible, "/tags")(
                "remove_tags.html", names=names
            )
        edits.remove_tags(
            connection, visible.repository, names, services.quotas, services.disk_space
        )
        query = change_query(request.request.query).rstrip("?")
        return request.redirect_to_repository(visible.repository, f"/tags{query}", "removed")

    return await request.write(confirm_or_remove)


def remove_untagged(request: WebRequest, connection: Connection) -> ViewResult:
    """Release untagged images from the quota; they are collected when their lease expires.

    Requires the right to delete tags. Redirects to the tag list.
    """
    repository = request.require_right(connection, Right.DELETE_TAGS).repository
    releases.release_manifests(
        connection, repository.id, releases.list_untagged(connection, repository.id)
    )
    return request.redirect_to_repository(repository, "/tags", "removed")


ROUTES = (
    ("GET", "/new", show_new),
    ("POST", "/new", create),
    ("GET", REPOSITORY_PAGE + "/settings", show_settings),
    ("POST", REPOSITORY_PAGE + "/settings", save),
    ("POST", REPOSITORY_PAGE + "/visibility", set_visibility),
    ("POST", REPOSITORY_PAGE + "/tags/remove-untagged", remove_untagged),
    ("POST", REPOSITORY_PAGE + "/rename", rename),
    ("POST", REPOSITORY_PAGE + "/transfer", transfer),
    ("POST", REPOSITORY_PAGE + "/remove", remove),
    ("POST", REPOSITORY_PAGE + "/tags/remove", remove_tags),
)
