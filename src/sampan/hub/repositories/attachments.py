"""Find the signatures, SBOMs, provenance and other artifacts that are attached to images.

There are three ways to attach something: a manifest with a subject; cosign's tags, made of the
image's digest (`sha256-....sig`); BuildKit's manifests for an unknown platform in an index. A page
of tags takes few queries and finds at most `MAX_RESULTS` attachments for each way. Manifests larger
than `MAX_PAYLOAD_BYTES` are classified by their artifactType alone.
"""

from collections.abc import Iterable, Sequence
from typing import Any

import msgspec
from sqlalchemy import ColumnElement, Connection, Row, case, null, select

from sampan.hub.db.schema import manifests, tags
from sampan.hub.repositories import kinds
from sampan.hub.repositories.tags import Tag
from sampan.hub.retention.retention import find_subject_digest

MAX_RESULTS = 200
MAX_PAYLOAD_BYTES = 32 << 10
_COSIGN_SUFFIXES = (".sig", ".att", ".sbom")
_PREDICATE_KEYS = (
    *("in-toto.io/predicate-type", "predicateType"),  # BuildKit's and cosign's layers
    "dev.sigstore.bundle.predicateType",  # a bundle's manifest
)


class AttachedArtifact(msgspec.Struct, frozen=True):
    """One attached statement; a manifest may hold several."""

    kind: kinds.ArtifactKind
    artifact_type: str
    digest: str
    subject: str
    tag: str  # cosign's, or ""
    size: int
    pushed_ns: int
    image_tag: str
    in_index: bool = False

    def fetch(self, repository: str) -> str:
        """Return the command that fetches or verifies this statement in `repository`."""
        return kinds.format_pull_command(
            self.kind,
            repository,
            tag=self.image_tag if self.in_index else self.tag,
            digest=self.digest,
            subject=self.subject,
            in_index=self.in_index,
        )


class _Layer(msgspec.Struct, frozen=True):
    media_type: str = msgspec.field(default="", name="mediaType")
    annotations: dict[str, str] | None = None


class _Document(msgspec.Struct, frozen=True):
    layers: list[_Layer] | None = None
    annotations: dict[str, str] | None = None


def list_for_tags(
    connection: Connection, repository_id: int, listed_tags: Sequence[Tag]
) -> dict[str, list[AttachedArtifact]]:
    """Return the attachments of each tag, by its name, without those of single platforms."""
    return _list_attachments(
        connection, repository_id, listed_tags, {tag.digest: tag.digest for tag in listed_tags}
    )


def list_for_image(connection: Connection, repository_id: int, tag: Tag) -> list[AttachedArtifact]:
    """Return the attachments of a tag and of all its platforms."""
    digests = {tag.digest, *(platform.digest for platform in tag.platforms)}
    return _list_attachments(connection, repository_id, [tag], dict.fromkeys(digests, tag.digest))[
        tag.name
    ]


def _list_attachments(
    connection: Connection, repository_id: int, listed_tags: Sequence[Tag], images: dict[str, str]
) -> dict[str, list[AttachedArtifact]]:
    """Return attachments by tag name; `images` maps each subject's digest to its tag's digest."""
    in_repository = manifests.c.repository_id == repository_id
    by_digest: dict[str, list[tuple[Row[Any], str, str]]] = {}
    if images:
        for row in _list_manifests(
            connection, in_repository & manifests.c.subject_digest.in_(images)
        ):
            entry = (row, row.subject_digest, "")
            by_digest.setdefault(images[row.subject_digest], []).append(entry)
        for row in _list_cosign_tagged(connection, repository_id, images):
            subject = find_subject_digest(row.tag)
            by_digest.setdefault(images[subject], []).append((row, subject, row.tag))
    attestations = list(
        dict.fromkeys(digest for tag in listed_tags for digest in tag.attestations)
    )[:MAX_RESULTS]
    attestation_rows = (
        _list_manifests(connection, in_repository & manifests.c.digest.in_(attestations))
        if attestations
        else ()
    )
    in_index = {row.digest: row for row in attestation_rows}
    attachments: dict[str, list[AttachedArtifact]] = {}
    for tag in listed_tags:
        attachments[tag.name] = [
            statement
            for row, subject, name in by_digest.get(tag.digest, ())
            for statement in _list_statements(row, tag, subject, name)
        ]
        for digest in tag.attestations:
            if digest in in_index:
                attachments[tag.name] += _list_statements(
                    in_index[digest], tag, tag.digest, "", in_index=True
                )
    return attachments


_PAYLOAD = case((manifests.c.size <= MAX_PAYLOAD_BYTES, manifests.c.payload), else_=null())
_COLUMNS: tuple[ColumnElement[Any], ...] = (
    *(manifests.c.digest, manifests.c.subject_digest, manifests.c.artifact_type),
    *(manifests.c.image_size, manifests.c.pushed_ns, _PAYLOAD.label("payload")),
)


def _list_manifests(connection: Connection, condition: ColumnElement[bool]) -> Sequence[Row[Any]]:
    """Return the newest MAX_RESULTS matching rows, with a `payload` of None if it is too large."""
    query = select(*_COLUMNS).where(condition).order_by(manifests.c.pushed_ns.desc())
    return connection.execute(query.limit(MAX_RESULTS)).all()


def _list_cosign_tagged(
    connection: Connection, repository_id: int, images: Iterable[str]
) -> Sequence[Row[Any]]:
    """Return the newest MAX_RESULTS manifests that cosign's tags attach to these images."""
    names = [image.replace(":", "-") + suffix for image in images for suffix in _COSIGN_SUFFIXES]
    join_condition = (manifests.c.repository_id == tags.c.repository_id) & (
        manifests.c.digest == tags.c.digest
    )
    query = (
        select(tags.c.name.label("tag"), *_COLUMNS)
        .join(manifests, join_condition)
        .where(tags.c.repository_id == repository_id, tags.c.name.in_(names))
        .order_by(tags.c.pushed_ns.desc())
    )
    return connection.execute(query.limit(MAX_RESULTS)).all()


def _list_statements(
    row: Row[Any], tag: Tag, subject: str, name: str, *, in_index: bool = False
) -> list[AttachedArtifact]:
    """Return one attachment of the image `subject` for each kind in the manifest's row."""
    return [
        AttachedArtifact(
            kind=kind,
            artifact_type=row.artifact_type,
            digest=row.digest,
            subject=subject,
            tag=name,
            size=row.image_size,
            pushed_ns=row.pushed_ns,
            image_tag=tag.name,
            in_index=in_index,
        )
        for kind in read_kinds(row.artifact_type, row.payload, name)
    ]


def read_kinds(
    artifact_type: str, payload: bytes | None, tag: str = ""
) -> list[kinds.ArtifactKind]:
    """Return the distinct kinds of the manifest's layers, refined by their predicates.

    Without a valid payload or layers, returns the one kind that the artifact type or the tag
    implies.
    """
    try:
        document = msgspec.json.decode(payload or b"{}", type=_Document)
    except msgspec.MsgspecError:
        document = _Document()
    manifest_predicate = _find_predicate(document.annotations)
    recognised = [
        kinds.refine(
            kinds.classify(artifact_type, (layer.media_type,), tag=tag),
            _find_predicate(layer.annotations) or manifest_predicate,
        )
        for layer in document.layers or [_Layer()]
    ]
    return list(dict.fromkeys(recognised))


def _find_predicate(annotations: dict[str, str] | None) -> str:
    """Return the attestation's predicate type from the annotations, or ""."""
    values = annotations or {}
    return next((values[key] for key in _PREDICATE_KEYS if key in values), "")
