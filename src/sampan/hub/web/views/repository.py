"""A repository's page: overview, tags, one tag's layers, the star."""

from functools import partial

from msgspec.structs import replace
from sqlalchemy import Connection

from sampan.errors import DataLoss
from sampan.hub.repositories import attachments, edits, stats, tags
from sampan.hub.repositories.history import pair_with_layers
from sampan.hub.storage.driver import StorageDriver
from sampan.hub.v2 import releases
from sampan.hub.web.frames import REPOSITORY_PAGE, make_repository_renderer
from sampan.hub.web.web_request import Page, ViewResult, WebRequest

TAGS_PER_PAGE = 25
MAX_CONFIG_BYTES = 1 << 20
SORT_LABELS = {
    "newest": "Newest",
    "oldest": "Oldest",
    "-version": "Highest version",
    "version": "Lowest version",
    "pulled": "Last pulled",
}


def show_overview(request: WebRequest, connection: Connection) -> ViewResult:
    """Render the overview: the six newest tags, the tag count, pulls by day and the tag to pull."""
    visible = request.require_readable(connection)
    newest, count = tags.list_tags(connection, visible.repository.id, limit=6, attached=False)
    return make_repository_renderer(request, connection, visible, "")(
        "overview.html",
        newest=newest,
        tag_count=count,
        pulls=stats.list_pulls(connection, visible.repository.id),
        to_pull=tags.find_newest(connection, visible.repository.id),
    )


def show_tags(request: WebRequest, connection: Connection) -> ViewResult:
    """Render a page of tags with their attachments, aliases and vulnerability counts.

    `?filter=` and `?sort=` select and order them; `?attached=1` lists signatures and the like
    instead of images. A page past the end shows the last page.
    """
    requested = request.parse_paging(TAGS_PER_PAGE)
    name = request.query("filter")
    visible = request.require_readable(connection)
    order = request.query("sort").replace("name", "version")  # as older links call it
    order = order if order in SORT_LABELS else "newest"
    only_attached = request.query("attached") == "1"
    repository_id = visible.repository.id
    read = partial(tags.list_tags, connection, repository_id, name=name, attached=only_attached)
    listed_tags, count = read(ordering=order, **requested.limit_offset)
    paging = requested.with_count(count)
    if paging.page > paging.last:  # its tags were just removed
        paging = replace(paging, page=paging.last)
        listed_tags, _ = read(ordering=order, **paging.limit_offset)
    finder = request.services.vulnerability_finder
    images = {tag.platforms[0].digest for tag in listed_tags if tag.platforms}
    return make_repository_renderer(request, connection, visible, "/tags")(
        "tags.html",
        name=name,
        sort=order,
        sorts=SORT_LABELS,
        found=listed_tags,
        beside=attachments.list_for_tags(connection, repository_id, listed_tags),
        others=tags.list_tags(connection, repository_id, limit=0, attached=True)[1],
        only_attached=only_attached,
        aliases=tags.find_aliases(connection, repository_id, listed_tags),
        faults=finder.count(connection, images) if finder else None,
        part=paging,
        untagged=len(releases.list_untagged(connection, repository_id)),
    )


async def show_tag(request: WebRequest) -> ViewResult:
    """Render a tag with its attachments, and the history and layers of one `?platform=`.

    The default is the first platform.
    """

    def load(connection: Connection) -> tuple[partial[Page], tags.ImageDetails | None]:
        visible = request.require_readable(connection)
        tag = tags.get_tag(
            connection,
            visible.repository.id,
            visible.repository.path,
            request.get_path_param("tag"),
        )
        platform = tag.choose_platform(request.query("platform"))
        image = tags.get_image(connection, visible.repository.id, platform) if platform else None
        attached = attachments.list_for_image(connection, visible.repository.id, tag)
        render = make_repository_renderer(request, connection, visible, "/tags")
        return partial(render, tag=tag, image=image, beside=attached), image

    render, image = await request.read(load)
    services = request.services
    steps = []
    if image is not None:
        config = await services.workers.run(_read_config, services.storage, image.config_digest)
        steps = pair_with_layers(config, image.layers)
    return render("tag.html", steps=steps, knows_faults=services.vulnerability_finder is not None)


def _read_config(storage: StorageDriver, digest: str) -> bytes:
    """Read an image's config; empty if it is missing, too large or damaged."""
    size = storage.find_size(digest) if digest else None
    if not size or size > MAX_CONFIG_BYTES:
        return b""
    try:
        with storage.open(digest, 0, size) as source:
            return source.read(size)
    except DataLoss:
        return b""


def set_star(request: WebRequest, connection: Connection) -> ViewResult:
    """Add or remove the user's star, and redirect to the repository's overview."""
    edits.set_star(
        connection, request.caller, *request.repository, starred=request.form["on"] == "yes"
    )
    return request.redirect_to_repository(
        request.require_readable(connection).repository, "", note=""
    )


ROUTES = (
    ("GET", REPOSITORY_PAGE, show_overview),
    ("GET", REPOSITORY_PAGE + "/tags", show_tags),
    ("GET", REPOSITORY_PAGE + "/tags/{tag}", show_tag),
    ("POST", REPOSITORY_PAGE + "/star", set_star),
)
