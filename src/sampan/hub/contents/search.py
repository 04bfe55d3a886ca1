"""List an image's packages, and find the images that have a package and that a caller may see."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Protocol

from msgspec import Struct
from sqlalchemy import ColumnElement, Connection, Row, Subquery, and_, func, or_, select, union_all

from sampan.hub.accounts.repository_access import match_visible
from sampan.hub.accounts.users import Principal
from sampan.hub.contents.schema import packages, scans
from sampan.hub.db.schema import (
    MANIFEST,
    manifest_references,
    manifests,
    namespaces,
    repositories,
    tags,
)

PAGE_SIZE = 50


class InstalledPackage(Struct, frozen=True):
    """An installed package; `origin` is its source package, which distributions' reports name."""

    kind: str
    name: str
    version: str
    origin: str
    origin_version: str


class ScanResult(Struct, frozen=True):
    """The result of scanning one image; `problem` says why the scan failed."""

    distribution: str
    release: str
    title: str
    problem: str
    packages: tuple[InstalledPackage, ...]


class Vulnerability(Struct, frozen=True):
    """A vulnerability; `fixed` is the source package's version that fixes it, "" if none yet."""

    id: str
    aliases: tuple[str, ...]
    summary: str
    severity: str
    fixed: str


class Findings(Struct, frozen=True):
    """Vulnerabilities by package. `unchecked` lists package kinds (`rpm`) without reports."""

    # The vulnerabilities of each affected package.
    vulnerabilities: Mapping[InstalledPackage, Sequence[Vulnerability]]
    unchecked: tuple[str, ...]

    @property
    def count(self) -> int:
        """The number of distinct vulnerabilities."""
        return len(
            {
                vulnerability.id
                for vulnerabilities in self.vulnerabilities.values()
                for vulnerability in vulnerabilities
            }
        )


class VulnerabilityCount(Struct, frozen=True):
    """The number of an image's vulnerabilities; `is_complete` if reports cover all its packages."""

    count: int
    is_complete: bool


class VulnerabilityFinder(Protocol):
    """Looks up vulnerabilities for pages and the API; blocks."""

    def find(self, inventory: ScanResult) -> Findings: ...

    def count(
        self, connection: Connection, digests: Iterable[str]
    ) -> dict[str, VulnerabilityCount]: ...


def make_unchecked_findings(inventory: ScanResult) -> Findings:
    """Return the findings for a hub without reports: every kind of package is unchecked."""
    return Findings({}, tuple(sorted({package.kind for package in inventory.packages})))


class PackageHit(Struct, frozen=True):
    """A package found in an image, with a tag that leads to the image."""

    namespace: str
    repository: str
    tag: str
    digest: str  # the platform manifest's digest
    platform: str
    kind: str
    name: str
    version: str

    @property
    def path(self) -> str:
        """Return the repository's path, `namespace/repository`."""
        return f"{self.namespace}/{self.repository}"


_COLUMNS = (
    *(packages.c.kind, packages.c.name, packages.c.version),
    *(packages.c.origin, packages.c.origin_version),
)


def find_scan(connection: Connection, digest: str) -> ScanResult | None:
    """Return an image's scan, or None if not scanned yet. Does not check permissions."""
    row = connection.execute(select(scans).filter_by(digest=digest)).first()
    if row is None:
        return None
    rows = connection.execute(
        select(*_COLUMNS).where(packages.c.digest == digest).order_by(packages.c.number)
    )
    return ScanResult(
        row.distribution,
        row.release,
        row.title,
        row.problem,
        tuple(InstalledPackage(*row) for row in rows),
    )


def find_images(
    connection: Connection,
    caller: Principal,
    query: str,
    *,
    limit: int = PAGE_SIZE,
    offset: int = 0,
) -> tuple[Sequence[PackageHit], int]:
    """Return one page of package hits in tagged images that the caller may see, and their total.

    `query` is the package's name and, optionally, a version prefix. There is one hit per tag,
    platform and package, sorted by repository and then newest tag. A blank query or a page past the
    end gives the total 0.
    """
    condition = _match_package(query)
    if condition is None:
        return (), 0
    tagged = _select_tagged_images()
    order = (namespaces.c.name, repositories.c.name, tagged.c.pushed_ns.desc(), tagged.c.tag)
    # one pass finds the page and the count; manifests are read for the page alone
    page = (
        select(
            namespaces.c.name.label("namespace"),
            repositories.c.name.label("repository"),
            tagged,
            packages.c.number,
            func.count().over().label("total"),
        )
        .join_from(packages, tagged, tagged.c.digest == packages.c.digest)
        .join(repositories, repositories.c.id == tagged.c.repository_id)
        .join(namespaces)
        .where(condition, match_visible(caller), ~repositories.c.is_pending)
        .order_by(*order, packages.c.digest, packages.c.number)
        .limit(limit)
        .offset(offset)
    )
    rows = connection.execute(page).all()
    return [_read_hit(connection, row) for row in rows], rows[0].total if rows else 0


def _read_hit(connection: Connection, row: Row[Any]) -> PackageHit:
    """Complete a search row with its package and its platform, as "os/architecture[/variant]"."""
    details = select(*manifests.c["os", "architecture", "variant"], *_COLUMNS[:3])
    *platform, kind, name, version = connection.execute(
        details.join(packages, packages.c.digest == manifests.c.digest).where(
            manifests.c.repository_id == row.repository_id,
            manifests.c.digest == row.digest,
            packages.c.number == row.number,
        )
    ).one()
    platform_text = "/".join(filter(None, platform))
    return PackageHit(
        row.namespace, row.repository, row.tag, row.digest, platform_text, kind, name, version
    )


def _match_package(query: str) -> ColumnElement[bool] | None:
    """Build an SQL condition on the package or source package name; None for an empty query.

    Accepts queries such as `openssl`, `openssl 3.0`, `openssl=3.0` and `libssl*`. The version is a
    prefix. A name without `*` also matches in lower case.
    """
    terms = query.replace("==", "=").replace("=", " ").split()
    if not terms:
        return None
    name = terms[0]
    version = terms[1] if len(terms) > 1 else ""
    names = (packages.c.name, packages.c.origin)
    if name.endswith("*"):
        condition = or_(*(column.startswith(name[:-1], autoescape=True) for column in names))
    else:
        condition = or_(
            *(column == spelling for column in names for spelling in {name, name.lower()})
        )
    if version:
        condition &= packages.c.version.startswith(version, autoescape=True)
    return condition


def _select_tagged_images() -> Subquery:
    """Select each tag with its images: its own manifest, and those in its index."""
    columns = (tags.c.repository_id, tags.c.name.label("tag"), tags.c.pushed_ns)
    direct = select(*columns, tags.c.digest)
    inside = select(*columns, manifest_references.c.target_digest.label("digest")).join(
        manifest_references,
        and_(
            manifest_references.c.repository_id == tags.c.repository_id,
            manifest_references.c.manifest_digest == tags.c.digest,
            manifest_references.c.kind == MANIFEST,
        ),
    )
    return union_all(direct, inside).subquery()
