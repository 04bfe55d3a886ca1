"""Which images have a package, and which packages an image has; under a caller's eyes."""

from collections.abc import Mapping, Sequence
from typing import Protocol

from sqlalchemy import ColumnElement, Connection, Subquery, and_, or_, select, union_all

from sampan.hub.accounts.standing import visible
from sampan.hub.accounts.users import Caller
from sampan.hub.contents.schema import packages, scans
from sampan.hub.db.rows import count_rows
from sampan.hub.db.schema import (
    MANIFEST,
    manifest_references,
    manifests,
    namespaces,
    repositories,
    tags,
)
from sampan.lib.dataclass import dataclass

PAGE = 50


@dataclass(frozen=True, slots=True)
class Package:
    """`origin` is the source package, which distributions report faults of."""

    kind: str
    name: str
    version: str
    origin: str
    origin_version: str


@dataclass(frozen=True, slots=True)
class Inventory:
    """What was read of one image. `problem`: why nothing was found."""

    distribution: str
    release: str
    title: str
    problem: str
    packages: tuple[Package, ...]


@dataclass(frozen=True, slots=True)
class Fault:
    """`fixed` is the version that ends it, of the source package; "" if there is none yet."""

    id: str
    aliases: tuple[str, ...]
    summary: str
    severity: str
    fixed: str


@dataclass(frozen=True, slots=True)
class Findings:
    """The faults of the packages that have some. `unchecked` are the kinds of packages (`rpm`) that
    no report is about: nobody knows whether they have any."""

    faults: Mapping[Package, Sequence[Fault]]
    unchecked: tuple[str, ...]


class FaultFinder(Protocol):
    """Used by pages and API; blocks."""

    def find(self, inventory: Inventory) -> Findings: ...


def check_nothing(inventory: Inventory) -> Findings:
    """Return what is known of an image without any reports."""
    return Findings({}, tuple(sorted({each.kind for each in inventory.packages})))


@dataclass(frozen=True, slots=True)
class Hit:
    """An image that has the package, by a tag that leads to it."""

    namespace: str
    repository: str
    tag: str
    digest: str  # of the platform's image
    platform: str
    kind: str
    name: str
    version: str

    @property
    def path(self) -> str:
        return f"{self.namespace}/{self.repository}"


_COLUMNS = (
    *(packages.c.kind, packages.c.name, packages.c.version),
    *(packages.c.origin, packages.c.origin_version),
)


def find_inventory(connection: Connection, digest: str) -> Inventory | None:
    """None until the image was looked into. Doesn't ask who wants to know."""
    row = connection.execute(select(scans).where(scans.c.digest == digest)).first()
    if row is None:
        return None
    found = connection.execute(
        select(*_COLUMNS).where(packages.c.digest == digest).order_by(packages.c.number)
    )
    return Inventory(
        row.distribution,
        row.release,
        row.title,
        row.problem,
        tuple(Package(*each) for each in found),
    )


def find_images(
    connection: Connection, caller: Caller, words: str, *, limit: int = PAGE, offset: int = 0
) -> tuple[Sequence[Hit], int]:
    """One page, and how many there are. `words`: a name and, if wanted, how the version begins."""
    wanted = _match(words)
    if wanted is None:
        return (), 0
    leads = _leads()
    query = (
        select(
            namespaces.c.name.label("namespace"),
            repositories.c.name.label("repository"),
            leads.c.tag,
            leads.c.digest,
            manifests.c.os,
            manifests.c.architecture,
            manifests.c.variant,
            packages.c.kind,
            packages.c.name,
            packages.c.version,
        )
        .join(leads, leads.c.digest == packages.c.digest)
        .join(repositories, repositories.c.id == leads.c.repository_id)
        .join(namespaces, namespaces.c.id == repositories.c.namespace_id)
        .join(
            manifests,
            and_(
                manifests.c.repository_id == leads.c.repository_id,
                manifests.c.digest == leads.c.digest,
            ),
        )
        .where(wanted, visible(caller), ~repositories.c.is_pending)
    )
    count = count_rows(connection, query)
    order = (namespaces.c.name, repositories.c.name, leads.c.pushed_ns.desc(), leads.c.tag)
    rows = connection.execute(
        query.order_by(*order, packages.c.digest, packages.c.number).limit(limit).offset(offset)
    )
    return [
        Hit(
            row.namespace,
            row.repository,
            row.tag,
            row.digest,
            "/".join(filter(None, (row.os, row.architecture, row.variant))),
            *(row.kind, row.name, row.version),
        )
        for row in rows
    ], count


def _match(words: str) -> ColumnElement[bool] | None:
    """`openssl`, `openssl 3.0.11`, `openssl=3.0.11`, `libssl*`; the source package counts, too."""
    given = words.replace("==", "=").replace("=", " ").split()
    if not given:
        return None
    name, version = given[0], given[1] if len(given) > 1 else ""
    names = (packages.c.name, packages.c.origin)
    if name.endswith("*"):
        wanted = or_(*(each.startswith(name[:-1], autoescape=True) for each in names))
    else:
        wanted = or_(*(each == one for each in names for one in {name, name.lower()}))
    if version:
        wanted &= packages.c.version.startswith(version, autoescape=True)
    return wanted


def _leads() -> Subquery:
    """Each tag with the images that it leads to: itself, or those in its index."""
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
