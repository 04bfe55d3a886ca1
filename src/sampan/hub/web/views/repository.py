"""A repository's page: overview, tags, one tag's layers, the star."""

from functools import partial
from typing import Any

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import DataLoss
from sampan.hub.accounts.permissions import Right
from sampan.hub.accounts.repository_access import Seen
from sampan.hub.repositories import attachments, catalog, edits, figures, tags
from sampan.hub.repositories.history import HistoryLine, pair_with_layers
from sampan.hub.storage.driver import StorageDriver
from sampan.hub.v2 import releases
from sampan.hub.web.pages import make_repository_path
from sampan.hub.web.visit import Visit
from sampan.lib.dataclass import dataclass, replace

TAGS_PER_PAGE = 25
CONFIG_MOST_BYTES = 1 << 20
SORTS = {
    "newest": "Newest",
    "oldest": "Oldest",
    "-version": "Highest version",
    "version": "Lowest version",
    "pulled": "Last pulled",
}


@dataclass(frozen=True, slots=True)
class Tab:
    """A tab of a repository's page, shown to those with the right `needs`; `tail` ends its path."""

    key: str
    title: str
    tail: str
    needs: Right = Right.PULL


REPOSITORY_TABS: tuple[Tab, ...] = (
    Tab("overview", "Overview", ""),
    Tab("tags", "Tags", "/tags"),
    Tab("builds", "Builds", "/builds", Right.EDIT),
    Tab("webhooks", "Webhooks", "/webhooks", Right.EDIT),
    Tab("sharing", "Collaborators", "/collaborators", Right.EDIT),
    Tab("rules", "Rules", "/rules", Right.EDIT),
    Tab("settings", "Settings", "/settings", Right.EDIT),
)


def list_tabs(seen: Seen, tabs: tuple[Tab, ...] = REPOSITORY_TABS) -> list[Tab]:
    return [tab for tab in tabs if seen.may(tab.needs)]


def make_frame(connection: Connection, visit: Visit, seen: Seen, tab: str) -> dict[str, Any]:
    """Return the template values for the head and tabs of a repository's pages."""
    return {
        "seen": seen,
        "repository": seen.repository,
        "shown": format_pull_name(seen),
        "tabs": list_tabs(seen),
        "tab": tab,
        "starred": catalog.has_starred(connection, visit.caller, seen.repository.id),
        "may_push": seen.may(Right.PUSH),
        "may_delete_tags": seen.may(Right.DELETE_TAGS),
        "may_edit": seen.may(Right.EDIT),
        "may_delete": seen.may(Right.DELETE),
    }


def format_pull_name(seen: Seen) -> str:
    """Return the repository's name as `docker pull` takes it: without `library/`."""
    found = seen.repository
    return found.name if found.namespace == "library" else found.path


async def show_overview(visit: Visit) -> web.StreamResponse:
    """Render a repository's overview page with its newest tags."""

    def work(connection: Connection) -> dict[str, Any]:
        seen = visit.see(connection)
        newest, count = tags.list_tags(connection, seen.repository.id, limit=6, attached=False)
        return {
            **make_frame(connection, visit, seen, "overview"),
            "newest": newest,
            "tag_count": count,
            "pulls": figures.list_pulls(connection, seen.repository.id),
            "to_pull": tags.find_newest(connection, seen.repository.id),
        }

    return visit.render("overview.html", **await visit.read(work))


async def show_tags(visit: Visit) -> web.StreamResponse:
    asked, name = visit.part(TAGS_PER_PAGE), visit.query("filter")
    order = visit.query("sort").replace("name", "version")  # as older links call it
    order = order if order in SORTS else "newest"
    only_attached = visit.query("attached") == "1"

    def work(connection: Connection) -> dict[str, Any]:
        seen = visit.see(connection)
        read = partial(
            tags.list_tags,
            connection,
            seen.repository.id,
            name=name,
            ordering=order,
            limit=asked.size,
            attached=only_attached,
        )
        found, count = read(offset=asked.offset)
        part = replace(asked, count=count)
        if part.page > part.last:  # its tags were just removed
            part = replace(part, page=part.last)
            found, _ = read(offset=part.offset)
        finder = visit.services.faults
        images = {each.platforms[0].digest for each in found if each.platforms}
        _, others = tags.list_tags(connection, seen.repository.id, limit=0, attached=True)
        return {
            **make_frame(connection, visit, seen, "tags"),
            "found": found,
            "beside": attachments.list_for_tags(connection, seen.repository.id, found),
            "others": others,
            "only_attached": only_attached,
            "aliases": tags.find_aliases(connection, seen.repository.id, found),
            "faults": finder.count(connection, images) if finder else None,
            "part": part,
            "untagged": len(releases.list_untagged(connection, seen.repository.id)),
        }

    values = await visit.read(work)
    return visit.render("tags.html", name=name, sort=order, sorts=SORTS, **values)


async def show_tag(visit: Visit) -> web.StreamResponse:
    wanted, chosen = visit.text("tag"), visit.query("platform")

    def work(connection: Connection) -> dict[str, Any]:
        seen = visit.see(connection)
        tag = tags.get_tag(connection, seen.repository.id, seen.repository.path, wanted)
        platform = next((each for each in tag.platforms if each.digest == chosen), None)
        platform = platform or (tag.platforms[0] if tag.platforms else None)
        image = tags.get_image(connection, seen.repository.id, platform) if platform else None
        return {
            **make_frame(connection, visit, seen, "tags"),
            "tag": tag,
            "image": image,
            "beside": attachments.list_for_image(connection, seen.repository.id, tag),
        }

    values = await visit.read(work)
    image = values["image"]
    steps: list[HistoryLine] = []
    if isinstance(image, tags.ImageDetails):
        services = visit.services
        config = await services.workers.run(_read_config, services.storage, image.config_digest)
        steps = pair_with_layers(config, image.layers)
    knows_faults = visit.services.faults is not None
    return visit.render("tag.html", steps=steps, knows_faults=knows_faults, **values)


def _read_config(storage: StorageDriver, digest: str) -> bytes:
    """Read an image's config; empty if it is missing, too large or damaged."""
    size = storage.find_size(digest) if digest else None
    if not size or size > CONFIG_MOST_BYTES:
        return b""
    try:
        with storage.open(digest, 0, size) as source:
            return source.read(size)
    except DataLoss:
        return b""


async def set_star(visit: Visit) -> web.StreamResponse:
    """Star the repository for the signed-in account, or remove the star."""
    form = await visit.form()
    visit.account()

    def work(connection: Connection) -> Seen:
        seen = visit.see(connection)
        found = seen.repository
        edits.set_star(
            connection, visit.caller, found.namespace, found.name, on=form.get("on") == "yes"
        )
        return seen

    seen = await visit.write(work)
    return visit.redirect(make_repository_path(seen.repository))


_BASE = "/r/{namespace}/{repository}"
ROUTES = (
    ("GET", _BASE, show_overview),
    ("GET", _BASE + "/tags", show_tags),
    ("GET", _BASE + "/tags/{tag}", show_tag),
    ("POST", _BASE + "/star", set_star),
)
