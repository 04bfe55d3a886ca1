"""Endpoints that list a tag's packages and search for images by package."""

from msgspec.structs import asdict
from sqlalchemy import Connection

from sampan.errors import InvalidArgument, NotFound
from sampan.hub.api.calls import ApiCall, Json
from sampan.hub.contents.search import ScanResult, find_images, find_scan, make_unchecked_findings
from sampan.hub.repositories import tags


async def list_packages(call: ApiCall) -> Json:
    """List a tag's packages and vulnerabilities; `?digest=` selects a platform (default: first).

    Returns `{"digest", "distribution", "release", "problem", "unchecked", "packages"}`; each
    package has its vulnerabilities in `faults`. Raises NotFound for an unknown platform or an image
    that has not been scanned yet.
    """

    def load_inventory(connection: Connection) -> tuple[str, ScanResult | None]:
        repository = call.require_readable(connection).repository
        tag = tags.get_tag(connection, repository.id, repository.path, call.get_path_param("tag"))
        digests = [platform.digest for platform in tag.platforms]
        digest = call.query("digest") or next(iter(digests), "")
        if digest not in digests:
            raise NotFound(f"{repository.path}:{tag.name} has no platform {digest}")
        return digest, find_scan(connection, digest)

    digest, inventory = await call.read(load_inventory)
    if inventory is None:
        raise NotFound("the image hasn't been scanned yet", hint="try again in a minute")
    finder = call.services.vulnerability_finder
    find = finder.find if finder else make_unchecked_findings
    findings = await call.services.workers.run(find, inventory)
    return {
        "digest": digest,
        "distribution": inventory.distribution,
        "release": inventory.release,
        "problem": inventory.problem,
        "unchecked": findings.unchecked,
        "packages": [
            asdict(package) | {"faults": findings.vulnerabilities.get(package, ())}
            for package in inventory.packages
        ],
    }


def search_packages(call: ApiCall, connection: Connection) -> Json:
    """Return a page of the caller's visible images that contain the package `?q=NAME [VERSION]`.

    Raises InvalidArgument if `q` is blank.
    """
    query = call.query("q")
    paging = call.parse_paging()
    if not query.strip():
        raise InvalidArgument("q must be a package name, optionally followed by a version")
    images, count = find_images(connection, call.caller, query, **paging.limit_offset)
    return call.page(paging, count, images)
