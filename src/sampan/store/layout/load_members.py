"""Ingest the members of an image archive in a single pass over the stream.

The index comes last, so members are classified by content. Their names vary by tool
(`blobs/sha256/<hex>`, `<hex>.json`, `<hex>/layer.tar`, `sha256:<hex>`, `<hex>.tar.gz`, `blank_0`):

    JSON                    a document, kept in memory (bounded)
    a tar, or compressed    a layer: stored, hashed and extracted at the same time
    nothing at all          stands for a layer that the engine has (Spring Boot, buildpacks)

Names are only keys here: nothing is written under a name from the archive.
"""

import posixpath
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress

from msgspec import Struct, field

from sampan.lib.tar.reader import BLOCK, CHUNK, Bytes, Readable, TarEntry, TarKind, TarReader
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import SHA256_PREFIX, Digest, InvalidDigest, parse_digest, sha256_of
from sampan.oci.platform import Platform
from sampan.store.content import BlobDigestMismatch, ContentStore
from sampan.store.images import ImageStore
from sampan.store.ingest import IngestedLayer, LayerIngest
from sampan.store.layout import documents as oci_layout
from sampan.store.layout.documents import InvalidArchive
from sampan.store.leases import Lease
from sampan.store.storage import StoreUser
from sampan.store.trees.decompress import Compression, detect_compression, open_decompressed
from sampan.store.trees.members import split_clean

MAX_DOCUMENT_BYTES = 16 << 20
MAX_TOTAL_DOCUMENT_BYTES = 64 << 20  # includes the names of all members
_MEMBER_OVERHEAD_BYTES = 200  # memory overhead per member, excluding its name
_MAX_LINKS = 10
_INDEX_FILES = frozenset({oci_layout.MANIFEST, oci_layout.INDEX, oci_layout.REPOSITORIES})
_USTAR_MAGIC_SLICE = slice(257, 262)
# A digest in a layer's name may be a blob digest or a diff ID, so it is only a hint.
_LAYER_NAME = re.compile(r"(?:sha256:)?([0-9a-f]{64})(?:\.tar|\.tar\.gz|\.tgz)?")

LayerProgress = Callable[[str, int, int], None]  # name or digest, bytes read, total bytes


class KnownLayers:
    """Finds layers in the engine's images by diff id, so that an archive can omit them."""

    def __init__(self, images: ImageStore, content: ContentStore, lease: Lease) -> None:
        self._images = images
        self._content = content
        self._lease = lease
        self._blobs: dict[Digest, Descriptor] | None = None

    def find(self, diff_id: Digest) -> Digest | None:
        """Lease and return a verified blob of a layer, compressed or not; None if missing."""
        if self._blobs is None:
            self._blobs = {
                diff_id: layer
                for image in self._images.list()
                for diff_id, layer in zip(image.spec.rootfs.diff_ids, image.layers, strict=False)
            }
        blob = self._blobs.get(diff_id)
        if blob is None:
            return None
        # Lease before checking, so that gc can't remove the blob after the check.
        self._lease.add_content(blob.digest)
        if self._content.has(blob.digest) and self._images.verifier.is_blob_of(diff_id, blob):
            return blob.digest
        return None


class ArchiveMembers(Struct):
    """The members of an archive that were read so far, by name."""

    lease: Lease
    known_layers: KnownLayers
    on_layer: LayerProgress | None
    platforms: Sequence[Platform]
    documents: dict[str, bytes] = field(default_factory=dict)
    layers: dict[str, IngestedLayer] = field(default_factory=dict)
    staged: dict[Digest, IngestedLayer] = field(default_factory=dict)  # by diff id, not yet used
    known: dict[str, Digest] = field(default_factory=dict)  # digests of already stored blobs
    empty: set[str] = field(default_factory=set)  # members without any bytes
    links: dict[str, str] = field(default_factory=dict)
    document_bytes: int = 0

    def resolve(self, name: str) -> str:
        """Follow the archive's links from `name`, and return the final member's name.

        Raises InvalidArchive if there are too many links.
        """
        name = normalize_member_name(name)
        for _ in range(_MAX_LINKS):
            if name not in self.links:
                return name
            name = self.links[name]
        raise InvalidArchive(f"too many links at {name!r}")

    def get_document(self, name: str) -> bytes:
        """Return a JSON member, following links. Raises InvalidArchive if it is missing."""
        document = self.documents.get(self.resolve(name))
        if document is None:
            raise InvalidArchive(f"{name!r} is missing")
        return document

    def has_layer(self, name: str, diff_id: Digest) -> bool:
        """Return whether the archive or the store has the layer; a stored blob is leased."""
        return (
            name in self.layers
            or name in self.known
            or name in self.empty
            or self.known_layers.find(diff_id) is not None
        )

    def add_document(self, name: str, data: bytes) -> None:
        """Store a JSON member in memory. Raises InvalidArchive past the memory limit."""
        self.count_bytes(len(data))
        self.documents[name] = data

    def count_bytes(self, size_bytes: int) -> None:
        """Add to the bytes kept in memory. Raises InvalidArchive past MAX_TOTAL_DOCUMENT_BYTES."""
        self.document_bytes += size_bytes
        if self.document_bytes > MAX_TOTAL_DOCUMENT_BYTES:
            raise InvalidArchive("the documents and names in it are too long")


class MemberReader(StoreUser, kw_only=True):
    """Thread-safe; `read` blocks on the stream and the disk."""

    def read(self, source: Readable, members: ArchiveMembers) -> None:
        """Read an archive into `members`; the caller must commit or drop its staged layers.

        Raises InvalidArchive, and BlobDigestMismatch if a member doesn't match the digest in its
        name.
        """
        _, stream = open_decompressed(source)
        reader = TarReader(stream)
        for entry in reader:
            members.count_bytes(_MEMBER_OVERHEAD_BYTES + len(entry.name) + len(entry.link))
            name = normalize_member_name(entry.name)
            if entry.kind is TarKind.SYMLINK:
                members.links[name] = normalize_member_name(
                    posixpath.join(posixpath.dirname(name), entry.link)
                )
            elif entry.kind is TarKind.HARD_LINK:
                members.links[name] = normalize_member_name(entry.link)
            elif entry.kind is TarKind.REGULAR and entry.sparse is None:
                self._read_member(name, entry, reader, members)
        reader.drain()

    def ingest_empty(self, members: ArchiveMembers) -> IngestedLayer:
        """Store the layer of zero bytes that the oldest archives have."""
        return self._ingest(iter(()), None, members)

    def _read_member(
        self, name: str, entry: TarEntry, reader: TarReader, members: ArchiveMembers
    ) -> None:
        """Read one archive member into `members`: as a document, a layer or an empty file.

        A layer that is already stored is not ingested again, and unrecognized members are ignored.
        Raises BlobDigestMismatch if the content does not match the digest in the name.
        """
        if name in _INDEX_FILES or name.endswith(".json"):
            members.add_document(name, reader.read_all(MAX_DOCUMENT_BYTES))
            return
        expected = parse_member_digest(name)
        head = _read_head(reader)
        if not head:
            members.empty.add(name)
        elif _is_document(head):
            data = bytes(head) + reader.read_all(MAX_DOCUMENT_BYTES)
            if expected not in {None, sha256_of(data)}:
                assert expected is not None
                raise BlobDigestMismatch(expected=expected, actual=sha256_of(data))
            members.add_document(name, data)
        elif _is_layer(name, head) and not self._reuse_stored_layer(
            name, expected or _guess_digest(name), members
        ):
            chunks = _read_with_progress(head, reader, entry, name, members.on_layer)
            members.layers[name] = self._ingest(chunks, expected, members)

    def _reuse_stored_layer(
        self, name: str, name_digest: Digest | None, members: ArchiveMembers
    ) -> bool:
        """Lease a member's layer if it is already stored, and add it to `members.known`.

        `name_digest` may be a blob digest or a diff ID. Returns whether the layer was found.
        """
        if name_digest is None:
            return False
        members.lease.add_content(name_digest)
        digest = (
            name_digest if self.content.has(name_digest) else members.known_layers.find(name_digest)
        )
        if digest is None:
            return False
        members.known[name] = digest
        return True

    def _ingest(
        self, chunks: Iterator[Bytes], expected: Digest | None, members: ArchiveMembers
    ) -> IngestedLayer:
        """Store and extract a layer, add it to `members.staged`, and return it.

        If its diff ID is already staged, the new stage is dropped. Raises BlobDigestMismatch.
        """
        with LayerIngest(self.content, self.snapshots, members.lease) as ingest:
            for chunk in chunks:
                ingest.write(chunk)
            layer = ingest.finish(expected=expected)
        if members.staged.setdefault(layer.diff_id, layer) is not layer:
            self.snapshots.drop_stage(layer.stage)
        return layer


def normalize_member_name(name: str) -> str:
    """Normalize a member's name, as if the archive were unpacked in a chroot."""
    return "/".join(split_clean(name))


def parse_member_digest(name: str) -> Digest | None:
    """Return the digest in a name like blobs/sha256/<hex> or <hex>.json, or None.

    Raises InvalidDigest for a malformed name under blobs/sha256.
    """
    if name.startswith(oci_layout.BLOBS):
        return parse_digest(SHA256_PREFIX + name.removeprefix(oci_layout.BLOBS))
    with suppress(InvalidDigest):
        return parse_digest(SHA256_PREFIX + name.removesuffix(".json"))
    return None


def _guess_digest(name: str) -> Digest | None:
    """Return the digest that a layer's file name suggests, or None."""
    match = _LAYER_NAME.fullmatch(posixpath.basename(name))
    return Digest(SHA256_PREFIX + match[1]) if match else None


def _read_head(reader: TarReader) -> Bytes:
    """Read at least one tar block of a member, or all of a shorter member, to detect its kind."""
    head: Bytes = reader.read(CHUNK)
    while len(head) < BLOCK and (chunk := reader.read(CHUNK)):
        head = bytes(head) + chunk
    return head


def _is_document(head: Bytes) -> bool:
    """Return whether a member begins like JSON; a tar may begin with a file named `{x`."""
    return bytes(head[:1]) in {b"{", b"["} and bytes(head[_USTAR_MAGIC_SLICE]) != b"ustar"


def _is_layer(name: str, head: Bytes) -> bool:
    """Return whether a member's name or first bytes are those of a layer."""
    return (
        name.startswith(oci_layout.BLOBS)
        or name.endswith(".tar")
        or detect_compression(bytes(head[:BLOCK])) is not Compression.PLAIN
        or bytes(head[_USTAR_MAGIC_SLICE]) == b"ustar"
        or bytes(head[:BLOCK]) == bytes(BLOCK)  # a tar without entries
    )


def _read_with_progress(
    head: Bytes, reader: TarReader, entry: TarEntry, name: str, on_layer: LayerProgress | None
) -> Iterator[Bytes]:
    """Yield `head` and the rest of the member, reporting to `on_layer` after each chunk."""
    chunk = head
    read_bytes = 0
    while chunk:
        yield chunk
        read_bytes += len(chunk)
        if on_layer is not None:
            on_layer(name, read_bytes, entry.size_bytes)
        chunk = reader.read(CHUNK)
