"""Cache keys: a step's inputs as one digest and, to explain a miss, by name.

    key = sha256 over kind, base, parts          base: the identity of the parent state
    layer_key = sha256(kind, layers, parts)      COPY: its layer fits on an image with these layers,
                                                 and with --link on any

The digest covers everything that can affect the result: arguments, environment, the whole config
(including health check and triggers), platform and file contents. `files` is used only to explain
misses; file contents enter the digest through the operation's content hash.

Short values are stored verbatim, and long values as hashes. For a selection with very many files,
only one hash per directory is stored.
"""

import hashlib
from collections.abc import Mapping, Sequence

import msgspec
from msgspec import field

from sampan.builder.exporters import StepRecord

MAX_FILE_HASHES = 2000  # above this, hashes are stored per directory
_MAX_VALUE_CHARS = 120  # longer values are stored as hashes
_HASH_DIGITS = 16


class KeyParts(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """The named inputs of one step, shortened."""

    kind: str
    base: str = ""
    sources: tuple[str, ...] = ()  # identities of the files' sources
    files: dict[str, str] = {}
    arguments: dict[str, str] = {}
    environment: dict[str, str] = {}
    settings: dict[str, str] = {}


class CacheKey(msgspec.Struct, frozen=True):
    """Identifies the inputs of a step.

    `digest` covers everything. `layer_key` leaves out the base image or all but its
    layers, so that COPY's layer can be reused on another one; it is empty if the step depends on
    its base. `record` is the step's history entry, or None if the result depends on more than that
    entry.
    """

    digest: str
    parts: KeyParts
    layer_key: str = ""
    record: StepRecord | None = None


class StepLocation(msgspec.Struct, frozen=True, kw_only=True):
    """The location of a vertex in its Dockerfile, which is used to find its last build.

    `build` distinguishes projects; `arguments` are the build arguments that the instruction
    sees; `base` is the name on its stage's FROM.
    """

    build: str = ""
    stage: str = ""
    index: int = 0
    text: str = ""
    base: str = ""
    arguments: Mapping[str, str] = field(default_factory=dict)

    def lookup_keys(self) -> tuple[str, str]:
        """Return two lookup keys for the step: by text, in case it has moved, and by index."""
        by_text = ["text", self.build, self.stage, self.text]
        by_index = ["index", self.build, self.stage, self.index]
        return _hash_json(by_text), _hash_json(by_index)


def make_cache_key(
    kind: str,
    base: str,
    *rest: object,
    sources: Sequence[str] = (),
    files: Mapping[str, str] | None = None,
    arguments: Mapping[str, str] | None = None,
    environment: Mapping[str, str] | None = None,
    **settings: object,
) -> CacheKey:
    """Return the key of these inputs, which are plain JSON data. `files` only explain a miss."""
    inputs = [kind, base, list(rest), list(sources), arguments or {}, environment or {}, settings]
    named_inputs = {f"input {number}": value for number, value in enumerate(rest, 1)} | settings
    parts = KeyParts(
        kind=kind,
        base=base,
        sources=tuple(sources),
        files=_summarize_files(files or {}),
        arguments=_shorten_all(arguments or {}),
        environment=_shorten_all(environment or {}),
        settings=_shorten_all(named_inputs),
    )
    return CacheKey(_hash_json(inputs), parts)


def _shorten_all(values: Mapping[str, object]) -> dict[str, str]:
    """Convert each value to text, or to a short hash where the text is long."""
    return {name: _shorten(value) for name, value in values.items()}


def _shorten(value: object) -> str:
    """Return the value as text or JSON; above 120 characters, `#` and 16 digits of its hash."""
    text = value if isinstance(value, str) else msgspec.json.encode(value).decode()
    return text if len(text) <= _MAX_VALUE_CHARS else f"#{_hash_json(value)[:_HASH_DIGITS]}"


def _summarize_files(files: Mapping[str, str]) -> dict[str, str]:
    """Return short hashes by path, or by directory above MAX_FILE_HASHES files.

    Directories end in `/`, and are cut to the greatest depth, from 3 to 1, that fits the limit.
    """
    if len(files) <= MAX_FILE_HASHES:
        return {path: digest[:_HASH_DIGITS] for path, digest in files.items()}
    parents = {path.rpartition("/")[0] for path in files}
    for depth in (3, 2, 1):
        directories = {parent: "/".join(parent.split("/")[:depth]) + "/" for parent in parents}
        if len(set(directories.values())) <= MAX_FILE_HASHES:
            break
    hashers = {directory: hashlib.sha256() for directory in sorted(set(directories.values()))}
    for path in sorted(files):
        line = f"{path}\0{files[path]}\0".encode(errors="surrogateescape")
        hashers[directories[path.rpartition("/")[0]]].update(line)
    return {directory: hasher.hexdigest()[:_HASH_DIGITS] for directory, hasher in hashers.items()}


def _hash_json(value: object) -> str:
    """Return the SHA-256 hex digest of the value's JSON, with sorted keys."""
    encoded = msgspec.json.encode(value, order="deterministic")
    return hashlib.sha256(encoded).hexdigest()
