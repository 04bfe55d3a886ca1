"""Pages of packages: an image's, with their vulnerabilities, and the search for a package."""

from functools import partial

from sqlalchemy import Connection

from sampan.hub.contents.search import Findings, ScanResult, find_images, find_scan
from sampan.hub.repositories import tags
from sampan.hub.web.frames import make_repository_renderer
from sampan.hub.web.web_request import Page, ViewResult, WebRequest

PAGE_SIZE = 50


async def show_packages(request: WebRequest) -> ViewResult:
    """Render the packages and vulnerabilities of a tag's `?platform=`, by default the first.

    `?filter=` matches the package or source name, ignoring case. `?faults=1` lists only vulnerable
    packages.
    """
    query = request.query("filter").lower()
    only_vulnerable = request.query("faults") == "1"

    def load(connection: Connection) -> tuple[partial[Page], ScanResult | None]:
        visible = request.require_readable(connection)
        tag = tags.get_tag(
            connection,
            visible.repository.id,
            visible.repository.path,
            request.get_path_param("tag"),
        )
        platform = tag.choose_platform(request.query("platform"))
        render = make_repository_renderer(request, connection, visible, "/tags")
        inventory = find_scan(connection, platform.digest) if platform else None
        return partial(render, tag=tag, platform=platform, inventory=inventory), inventory

    render, inventory = await request.read(load)
    finder = request.services.vulnerability_finder
    findings = Findings({}, ())
    if finder and inventory:
        findings = await request.services.workers.run(finder.find, inventory)
    packages = [
        package
        for package in (inventory.packages if inventory else ())
        if query in f"{package.name} {package.origin}".lower()
        and (not only_vulnerable or package in findings.vulnerabilities)
    ]
    return render(
        "packages.html",
        words=query,
        only_faults=only_vulnerable,
        packages=packages,
        faults=findings.vulnerabilities,
        unchecked=findings.unchecked,
        fault_count=findings.count,
        knows_faults=finder is not None,
    )


def search(request: WebRequest, connection: Connection) -> ViewResult:
    """Render a page of the caller's visible images that contain the package `?q=`."""
    paging = request.parse_paging(PAGE_SIZE)
    query = request.query("q")
    images, count = find_images(connection, request.caller, query, **paging.limit_offset)
    return request.render(
        "package_search.html", words=query, found=images, part=paging.with_count(count)
    )


ROUTES = (
    ("GET", "/packages", search),
    ("GET", "/r/{namespace}/{repository}/tags/{tag}/packages", show_packages),
)
