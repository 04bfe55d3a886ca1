"""Pages of packages: an image's, with their vulnerabilities, and the search for a package."""

from typing import Any

from aiohttp import web
from sqlalchemy import Connection

from sampan.hub.contents.search import Findings, ScanResult, find_images, find_inventory
from sampan.hub.exchange import Paging
from sampan.hub.repositories import tags
from sampan.hub.web.views.repository import make_frame
from sampan.hub.web.visit import Visit

PER_PAGE = 50


async def show_packages(visit: Visit) -> web.StreamResponse:
    wanted, chosen = visit.text("tag"), visit.query("platform")
    words, only_faults = visit.query("filter").lower(), visit.query("faults") == "1"

    def work(connection: Connection) -> dict[str, Any]:
        seen = visit.see(connection)
        tag = tags.get_tag(connection, seen.repository.id, seen.repository.path, wanted)
        platforms = {each.digest: each for each in tag.platforms}
        platform = platforms.get(chosen) or next(iter(tag.platforms), None)
        return {
            **make_frame(connection, visit, seen, "tags"),
            "tag": tag,
            "platform": platform,
            "inventory": find_inventory(connection, platform.digest) if platform else None,
        }

    values = await visit.read(work)
    found = await find_faults(visit, values["inventory"])
    faults = found.faults
    shown = [
        each
        for each in (values["inventory"].packages if values["inventory"] else ())
        if words in f"{each.name} {each.origin}".lower() and (not only_faults or each in faults)
    ]
    return visit.render(
        "packages.html",
        **values,
        words=words,
        only_faults=only_faults,
        packages=shown,
        faults=faults,
        unchecked=found.unchecked,
        fault_count=found.count,
        knows_faults=visit.services.faults is not None,
    )


async def find_faults(visit: Visit, inventory: ScanResult | None) -> Findings:
    """Look up the known vulnerabilities of the scanned packages; none without an index."""
    finder = visit.services.faults
    if finder is None or inventory is None:
        return Findings({}, ())
    return await visit.services.workers.run(finder.find, inventory)


async def search(visit: Visit) -> web.StreamResponse:
    """Render a page of the images that contain the package named in the query."""
    asked, words = visit.part(PER_PAGE), visit.query("q")
    found, count = await visit.read(
        lambda connection: find_images(
            connection, visit.caller, words, limit=asked.size, offset=asked.offset
        )
    )
    part = Paging(asked.page, asked.size, count)
    return visit.render("package_search.html", words=words, found=found, part=part)


ROUTES = (
    ("GET", "/packages", search),
    ("GET", "/r/{namespace}/{repository}/tags/{tag}/packages", show_packages),
)
