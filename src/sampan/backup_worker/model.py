"""The index of a backup, and lookups in the index.

A backup consists of several restic snapshots. The last snapshot holds the `BackupIndex`, which
references the others. It is the commit point, and a later backup removes the snapshots that no
index references.
"""

from collections.abc import Iterable

import msgspec
from msgspec import Raw, Struct, field
from msgspec.structs import asdict, replace

from sampan.engine.backups.model import BackupSettings
from sampan.engine.backups.patterns import is_matched
from sampan.engine.backups.sources import is_within
from sampan.engine.definitions.model import EngineDefinitions
from sampan.errors import Unsupported
from sampan.wire.extensions.labels import EGRESS, read_labels

FORMAT_VERSION = 3
EGRESS_FORMAT_VERSION = 4  # of a backup with an egress allowlist
CHANGED_FILES = "files"
CHANGED_NAMES = "names.json"


class SavedChanges(Struct, frozen=True):
    """The directory in a second snapshot that has the changes of the tree at `root` (layers.py)."""

    root: str
    stored: str


class TreeExclusions(Struct, frozen=True):
    """The exclusions of a tree at `root`; test a path with `in`."""

    root: str
    paths: frozenset[str]
    patterns: list[str]

    def __contains__(self, path: object) -> bool:
        if path in self.paths:
            return True
        return bool(self.patterns) and is_matched(str(path).removeprefix(self.root), self.patterns)


class SavedTree(Struct, kw_only=True, omit_defaults=True, eq=False):
    """A saved volume, host file or directory, or engine file (server.py).

    `stored` is the path in `snapshot`. With `changes`, `snapshot` is `FIRST+SECOND`, which
    intentionally makes earlier releases fail to restore it. `excluded` holds the suffixes of
    excluded paths, and `patterns` exclude more. `nested` has the mounts and project files in it.
    The counts and `signature` come from a `TreeScan`. `error` says why the tree is incomplete or
    inconsistent.
    """

    path: str
    stored: str
    volume: str = ""
    engine_file: str = ""
    snapshot: str = ""
    users: list[str] = []
    excluded: list[str] = []
    patterns: list[str] = []
    changes: SavedChanges | None = None
    nested: list["SavedTree"] = field(name="inner", default_factory=list)
    entries: int = 0
    size_bytes: int = 0
    disk_bytes: int = 0
    # A signature of all entries' metadata, which detects changes; None if the scan failed.
    signature: int | None = field(name="sign", default=None)
    has_data: bool | None = None
    disk: str = ""  # the mount point of its file system
    # The error that made the tree incomplete or inconsistent, or "".
    error: str = field(name="flaw", default="")

    @property
    def title(self) -> str:
        """The name for messages: `volume NAME`, or the path."""
        return f"volume {self.volume}" if self.volume else self.path

    def list_excluded(self, root: object) -> list[str]:
        """Return the excluded paths for a copy of the tree at `root`."""
        return [f"{root}{suffix}" for suffix in self.excluded]

    def get_exclusions(self, root: object, extra_paths: Iterable[str] = ()) -> TreeExclusions:
        """Return the exclusions for a copy of the tree at `root`, plus `extra_paths`."""
        paths = frozenset([*self.list_excluded(root), *extra_paths])
        return TreeExclusions(str(root), paths, self.patterns)

    def contains(self, path: str) -> bool:
        """Return whether the path is inside this tree and not excluded."""
        is_inside = f"{path}/".startswith(f"{self.path}/")
        if not is_inside or is_within(path, self.list_excluded(self.path)):
            return False
        return not is_matched(path.removeprefix(self.path), self.patterns)

    def narrow(self, part: "SavedTree") -> "SavedTree":
        """Point `part` at this tree's snapshot so that it can be restored alone; return `part`.

        The part also inherits this tree's `error`, and its `disk` unless the part has one.
        """
        suffix = part.path.removeprefix(self.path)
        part.stored = self.stored + suffix
        part.snapshot = self.snapshot
        part.changes = self.changes
        part.error = self.error
        part.disk = part.disk or self.disk
        return part


class SavedParent(Struct, omit_defaults=True):
    """A directory or symlink in the path to a tree."""

    uid: int
    gid: int
    mode: int
    link: str = ""
    attributes: dict[str, bytes] = {}


class SavedGroup(Struct, kw_only=True):
    """Trees that are saved at the same point in time, and their project's container names."""

    name: str
    members: list[str] = []
    trees: list[SavedTree] = []
    containers: list[Raw] = []  # version 1


class SavedServer(Struct, kw_only=True):
    """The saved engine's security settings, and the file names in its domains directory."""

    # The security settings of daemon.json, by key.
    security_settings: dict[str, str] = field(name="guards", default_factory=dict)
    domains_dir: str = field(name="domains_folder", default="")
    site_files: list[str] = []


class BackupIndex(Struct, kw_only=True):
    """A backup's manifest. Snapshots are keyed by image ID or container name.

    `problems` is keyed by subject.

    `aliases` maps mount sources to their resolved paths. Instead of `definitions`, version 1 stores
    the objects in the format of `inspect` (index_v1.py).
    """

    version: int = 1
    groups: list[SavedGroup]
    definitions: EngineDefinitions = EngineDefinitions()
    images: dict[str, str] = {}
    tags: dict[str, list[str]] = {}
    job_images: dict[str, str] = {}  # image IDs by image name
    task_images: list[str] = []  # ids
    dumps: dict[str, str] = {}
    dump_sizes: dict[str, int] = {}
    aliases: dict[str, str] = {}
    parents: dict[str, SavedParent] = {}
    problems: dict[str, str] = {}
    emptied: dict[str, str] = {}  # by volume or path, the last backup with its content
    swarm_services: list[str] = []  # services whose tasks were writing to the trees
    settings: BackupSettings | None = None  # without repository, key and credentials
    server: SavedServer = field(default_factory=SavedServer)
    volumes: list[Raw] = []  # version 1, as are the next two
    networks: list[Raw] = []
    default_runtime: str = ""

    @property
    def trees(self) -> list[SavedTree]:
        return [tree for group in self.groups for tree in group.trees]

    def resolve(self, source: str) -> str:
        """Return a mount source's path with symlinks resolved as they were at backup time."""
        return self.aliases.get(source, source)

    def find_tree(self, source: str) -> SavedTree | None:
        """Return the tree that contains a mount's source, or None if it wasn't saved."""
        return next((tree for tree in self.trees if tree.contains(self.resolve(source))), None)


class _IndexHeader(Struct):
    version: int = 1


def choose_format(definitions: EngineDefinitions) -> int:
    """Return the oldest format whose readers enforce all access controls of the definitions."""
    requests = [container.Request for container in definitions.Containers]
    requests += [job.request for job in definitions.Jobs]
    has_allowlist = any(EGRESS in read_labels(request.Labels) for request in requests)
    return EGRESS_FORMAT_VERSION if has_allowlist else FORMAT_VERSION


def encode_index(index: BackupIndex) -> bytes:
    """Encode an index, with its version as a string.

    The releases that wrote versions 1 and 2 restore any version that is a number, and ignore the
    fields that they don't know, such as those of access controls. A string makes them fail first.
    """
    return msgspec.json.encode(asdict(index) | {"version": str(index.version)})


def decode_index(text: bytes, backup_id: str) -> BackupIndex:
    """Decode an index of any known version. Raises Unsupported for a newer version."""
    check_format(msgspec.json.decode(text, type=_IndexHeader, strict=False).version, backup_id)
    return msgspec.json.decode(text, type=BackupIndex, strict=False)


def check_format(version: int, backup_id: str) -> None:
    """Raise Unsupported if the backup's format is newer than this release supports."""
    if version > EGRESS_FORMAT_VERSION:
        raise Unsupported(
            f"backup {backup_id} was made by a newer version of Sampan: it has format {version}, "
            f"and this version knows formats up to {EGRESS_FORMAT_VERSION}",
            hint="upgrade Sampan",
        )


def select_outermost(trees: list[SavedTree]) -> list[SavedTree]:
    """Return copies of the top-level trees, with the other trees in their `nested`."""
    outer: list[SavedTree] = []
    for tree in sorted(trees, key=lambda tree: tree.path):
        if parent := next(
            (outer_tree for outer_tree in outer if outer_tree.contains(tree.path)), None
        ):
            parent.nested.append(tree)
        else:
            outer.append(replace(tree, nested=[]))
    return outer
