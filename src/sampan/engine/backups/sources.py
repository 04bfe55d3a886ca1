"""Find the volumes and host paths that hold an engine's data, and why a backup omits some.

Paths are compared after their symlinks are resolved. The functions block, but walk no tree.
"""

# ruff: noqa: PTH110, PTH112, PTH113 - unlike those of pathlib, these tests never raise

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from msgspec import Struct, field

from sampan.engine.backups.model import BackupSettings, ServerSetup
from sampan.engine.backups.patterns import is_pattern, narrow_pattern
from sampan.engine.backups.project_files import (
    ProjectFileFinder,
    find_escaping_symlink,
    is_site_file,
    list_compose_files,
    list_site_files,
)
from sampan.engine.containers.create.mounts import plan_mounts
from sampan.engine.definitions.model import JobDefinition, ResolvedMount
from sampan.errors import InvalidArgument
from sampan.volumes.drivers import is_host_bind
from sampan.volumes.model import ANONYMOUS_LABEL
from sampan.volumes.mount_sources import DataLocation
from sampan.wire.extensions.labels import (
    BACKUP,
    BACKUP_DUMP,
    BACKUP_EXCLUDE,
    COMPOSE_PREFIX,
    read_labels,
)
from sampan.wire.volumes import VolumeView

PROJECT = f"{COMPOSE_PREFIX}project"
KERNEL_TREES = ("/proc", "/sys", "/dev")
REASON_SYSTEM = "part of the system"
REASON_EXCLUDED = "excluded"
REASON_MISSING = "doesn't exist"
REASON_REMOTE_COMPOSE_FILE = "a Compose file that isn't on this machine"

# docs/internals/backups.md has this rule: first trees, then paths whose entries may well be data.
_SYSTEM_PATH_PATTERN = re.compile(
    r"/(proc|sys|dev|boot|run(?!/media)|(usr/)?(s?bin|lib(32|64)?)|usr/share/zoneinfo|etc/ssl/certs"
    r"|tmp/\.X11-unix|var/log/journal|var/lib/(containerd|dbus)"
    r"|var/lib/docker/(btrfs|buildkit|containerd|containers|engine-id|image|network|overlay2"
    r"|plugins|rootfs|runtimes|swarm|tmp|trust|vfs|zfs))(/.*)?"
    r"|/(usr|tmp|var(/lib(/docker(/volumes)?)?|/log|/tmp)?|etc|.*\.sock"
    r"|etc/(localtime|timezone|passwd|group|hosts|hostname|resolv\.conf|machine-id|os-release))?"
)


class DataUser(Struct, frozen=True):
    """A container or `job NAME` that uses data, with its creator's labels.

    `written` and `read` are the resolved paths of its mounts, as used by the data claims.
    """

    name: str
    labels: Mapping[str, str]
    mounts: list[ResolvedMount]
    has_run: bool = True
    # Ephemeral: it has `--rm`, or is a job's run.
    is_ephemeral: bool = field(name="is_passing", default=False)
    is_running: bool = False
    # Only its image has the dump label, which is ignored; the first release honored it.
    has_ignored_dump: bool = field(name="has_idle_dump", default=False)
    # It exited more than a day ago.
    exited_long_ago: bool = field(name="has_long_ended", default=False)
    written: list[str] = []
    read: list[str] = []
    pid: int = 0
    started_ns: int = 0

    def writes_to(self, path: str) -> bool:
        """Return whether a writable mount of the user overlaps a resolved path."""
        location = DataLocation(path, Path(path))
        return any(
            location.overlaps(DataLocation(written_path, Path(written_path)))
            for written_path in self.written
        )

    @property
    def title(self) -> str:
        return self.name if self.name.startswith("job ") else f"container {self.name}"


class EngineData(Struct, frozen=True):
    """The paths, volumes and containers that determine where an engine's data is."""

    data_root: str
    volumes: list[VolumeView]
    users: list[DataUser]
    exec_root: str = "/run/sampan"
    server: ServerSetup = ServerSetup()


class DataSource(Struct, kw_only=True):
    """A volume's directory, or a host path that mounts and projects reach by its `names`.

    `error` says why it can't be saved, and `skip_reason` why it is omitted on purpose. It
    `is_selected` if a container, project or setting asks for it. Paths in a project's directory and
    included paths have no size limit. The paths in `excluded` are inside it and are omitted, as are
    those that its `patterns` match. `ignored_patterns` come from a label, which accepts only paths.
    """

    path: str
    volume: str = ""
    names: set[str] = set()
    users: set[str] = set()
    is_selected: bool = False
    must_exist: bool = False
    has_no_size_limit: bool = False
    skip_reason: str = ""
    error: str = ""
    excluded: list[str] = []
    patterns: list[str] = []
    ignored_patterns: set[str] = set()

    @property
    def name(self) -> str:
        return self.volume or self.path

    @property
    def title(self) -> str:
        return f"volume {self.volume}" if self.volume else self.path


def is_within(path: str, directories: Iterable[str]) -> bool:
    """Return whether the path is one of the directories, or is in one."""
    return any(f"{path}/".startswith(f"{directory.rstrip('/')}/") for directory in directories)


def escape_non_utf8(path: str | Path) -> str:
    """Return the path as a JSON-safe string, with non-UTF-8 bytes escaped."""
    return os.fsencode(path).decode(errors="backslashreplace")


def is_system_path(path: str) -> bool:
    """Return whether a resolved path is a socket, device or pipe, or belongs to the system."""
    is_special = os.path.exists(path) and not (os.path.isdir(path) or os.path.isfile(path))
    return is_special or bool(_SYSTEM_PATH_PATTERN.fullmatch(path))


def find_bound_directory(options: Mapping[str, str] | None) -> str | None:
    """Return the host directory that a volume's options bind.

    Returns "" for a plain volume, and None for a volume on another file system.
    """
    device = (options or {}).get("device", "")
    return device if not device or is_host_bind(options or {}) else None


def list_mounted(
    engine: EngineData, users: Sequence[DataUser], *, writable_only: bool = False
) -> list[str]:
    """Return the resolved paths that the users mount, or only those that they can write to.

    Mounts of the data root's directory or above it are left out: nothing can be hidden from these.
    """
    paths = {path for user in users for path in user.written}
    if not writable_only:
        paths |= {path for user in users for path in user.read}
    root = os.path.realpath(engine.data_root)
    return sorted(path for path in paths if not is_within(root, [path]))


def explain_ignored_dumps(engine: EngineData) -> list[str]:
    """Return a warning for each running container whose dump label is only on its image."""
    return [
        f"{user.name} isn't dumped: only its image has the label {BACKUP_DUMP}. Set the label on "
        "the container"
        for user in engine.users
        if user.has_ignored_dump and user.is_running
    ]


def explain_emptied(name: str, backup: str) -> str:
    """Return the message that a volume or path was emptied, and `backup` has its content."""
    title = name if name.startswith("/") else f"volume {name}"
    return f"{title} was emptied; backup {backup} has its content and is retained"


def explain_dropped(dropped: Mapping[str, str]) -> list[str]:
    """Return a message for each backup that is the last one with some of these paths.

    Each names at most four paths, followed by "and N more".
    """
    messages = []
    for backup in sorted(set(dropped.values())):
        paths = sorted(path for path in dropped if dropped[path] == backup)
        names = ", ".join(paths[:4]) + (f" and {len(paths) - 4} more" if paths[4:] else "")
        messages.append(
            f"No longer backed up, because they were removed or no container uses them: {names}. "
            f"Backup {backup} contains them and is retained"
        )
    return messages


def list_job_mounts(job: JobDefinition) -> list[ResolvedMount]:
    """Return the mounts that each run of the job has; [] if they are invalid."""
    try:
        points = [
            mount.point for mount in plan_mounts(job.request, job.request.HostConfig, lambda _: ())
        ]
    except InvalidArgument:  # it can't run
        return []
    return [
        ResolvedMount(
            Type=point.type,
            Source=point.source,
            Name=point.name,
            Destination=point.destination,
            RW=point.rw,
        )
        for point in points
    ]


def list_sources(engine: EngineData, settings: BackupSettings) -> list[DataSource]:
    """Return the volumes, bind mounts, files of projects and sites, and included paths.

    Volumes come first, then paths, each sorted by name. Sources that aren't saved are listed too,
    with `skip_reason` or `error` set.
    """
    finder = _SourceFinder(engine, settings)
    for volume in engine.volumes:
        finder.add_volume(volume)
    for user in engine.users:
        finder.add_user(user)
    finder.add_site_files(engine.server.domains_dir, engine.users)
    for path in settings.include:
        finder.add_path(path, is_selected=True).must_exist = True
    return finder.finish()


class _SourceFinder:
    def __init__(self, engine: EngineData, settings: BackupSettings) -> None:
        self._data_root = os.path.realpath(engine.data_root)
        self._settings = settings
        self._forbidden = [self._data_root, os.path.realpath(engine.exec_root), *KERNEL_TREES]
        self._paths: dict[str, DataSource] = {}
        self._volumes: dict[str, DataSource] = {}
        self._label_exclusions: set[str] = set()  # the paths that containers' labels exclude
        mounts = [(mount.Name, user.is_ephemeral) for user in engine.users for mount in user.mounts]
        self._ephemeral_volumes = {
            name for name, is_ephemeral in mounts if (name, False) not in mounts
        }
        self._used_volumes = {name for name, _ in mounts}
        self._written = list_mounted(engine, engine.users, writable_only=True)
        self._projects = ProjectFileFinder(self._written)

    def add_path(self, name: str, *, is_selected: bool) -> DataSource:
        """Return the source for the resolved path, adding it if needed, with `name` as an alias."""
        path = os.path.realpath(name)
        source = self._paths.setdefault(path, DataSource(path=path))
        source.names.add(name)
        source.is_selected |= is_selected
        return source

    def add_volume(self, volume: VolumeView) -> None:
        """Add a volume, unless it is a tmpfs or an anonymous volume of only `--rm` containers.

        A volume that binds a host directory is added as that path, unless it is excluded. One on
        another file system gets an `error`.
        """
        name = volume.Name
        labels = read_labels(volume.Labels)
        options = volume.Options or {}
        if (name in self._ephemeral_volumes and ANONYMOUS_LABEL in labels) or options.get(
            "type"
        ) == "tmpfs":
            return
        is_excluded = labels.get(BACKUP) == "false" or name in self._settings.exclude
        if (directory := find_bound_directory(options)) and not is_excluded:
            source = self.add_path(directory, is_selected=name not in self._used_volumes)
        else:
            path = os.path.realpath(volume.Mountpoint)
            source = DataSource(path=path, volume=name, is_selected=name not in self._used_volumes)
            source.skip_reason = REASON_EXCLUDED if is_excluded else ""
            source.error = f"it is on {options['device']}" if directory is None else ""
        source.names.add(volume.Mountpoint)
        self._volumes[name] = source

    def add_user(self, user: DataUser) -> None:
        """Add a container's or job's mounts and project files, and record its exclude label.

        If it opts out of backups, only its volumes are selected. A Compose file that doesn't exist
        is added as left out.
        """
        is_saved = user.labels.get(BACKUP) != "false"
        items = user.labels.get(BACKUP_EXCLUDE, "").split(",")
        excluded = [os.path.normpath(item.strip()) for item in items if item.strip()]
        directory = user.labels.get(f"{PROJECT}.working_dir", "")
        directory = os.path.realpath(directory) if directory.startswith("/") else "/"
        sources = []
        for mount in user.mounts:
            if mount.Type == "bind":
                source = self.add_path(mount.Source, is_selected=False)
            elif mount.Name in self._volumes:
                source = self._volumes[mount.Name]
            else:
                continue
            sources.append(source)
            if not is_within(destination := mount.Destination, excluded):
                source.is_selected |= is_saved or mount.Type == "volume"
                source.must_exist |= user.has_run and not (
                    user.is_ephemeral or user.exited_long_ago
                )
            suffixes = (
                path.removeprefix(destination)
                for path in excluded
                if is_within(path, [destination])
            )
            for suffix in suffixes:
                if is_pattern(suffix) and not os.path.lexists(source.path + suffix):
                    source.ignored_patterns.add(escape_non_utf8(source.path + suffix))
                else:
                    self._label_exclusions.add(source.path + suffix)
        if is_saved and directory != "/":
            sources += map(
                self._add_project_file, self._projects.list_files(directory, user.labels)
            )
            for file in list_compose_files(user.labels):
                if not os.path.exists(file):
                    sources.append(self.add_path(file, is_selected=True))
                    sources[-1].skip_reason = REASON_REMOTE_COMPOSE_FILE
        for source in sources:
            source.users.add(user.name)
            source.has_no_size_limit |= directory != "/" and is_within(source.path, [directory])

    def _add_project_file(self, name: str) -> DataSource:
        """Add a project file; mark it unsavable if a container may have redirected its path."""
        link = find_escaping_symlink(name, self._written)
        path = os.path.realpath(name)
        confirmed = [*self._settings.include, *self._settings.exclude]
        if not link or is_within(path, map(os.path.realpath, confirmed)):
            return self.add_path(name, is_selected=True)
        source = self._paths.setdefault(link, DataSource(path=link, is_selected=True))
        source.error = (
            "it is a symlink that points out of a directory that containers write to: to back up "
            f"{path}, add it with --include"
        )
        return source

    def add_site_files(self, directory: str, users: list[DataUser]) -> None:
        """Add each file in the domains' directory, with the users that serve its domain."""
        for name in list_site_files(directory):
            source = self._add_project_file(f"{directory}/{name}")
            source.users |= {user.name for user in users if is_site_file(name, user.labels)}

    def finish(self) -> list[DataSource]:
        """Apply the include and exclude rules, and return the sources, volumes first.

        Also leaves out system paths and a local repository's files, splits a directory that
        contains the data root into its entries, and marks missing paths.
        """
        include = [os.path.realpath(path) for path in self._settings.include]
        exclude = [os.path.realpath(name) for name in self._settings.exclude if name[0] == "/"]
        names = [name for name in self._settings.exclude if name[0] != "/"]
        patterns = list(filter(is_pattern, exclude + names))
        exclude = [path for path in exclude if not is_pattern(path)]
        if (repository := self._settings.repository).startswith("/"):
            parts = ("config", "data", "index", "keys", "locks", "snapshots")
            exclude += [os.path.realpath(f"{repository}/{part}") for part in parts]
        sources = [volume for volume in self._volumes.values() if volume.volume]
        pending = list(self._paths.values())
        while pending:
            sources.append(source := pending.pop())
            path = source.path
            is_included = is_within(source.path, include)
            source.is_selected |= is_included
            source.has_no_size_limit |= is_included
            is_forced = is_included and (os.path.isdir(path) or os.path.isfile(path))
            if is_within(path, self._forbidden) or (is_system_path(path) and not is_forced):
                source.skip_reason = REASON_SYSTEM
            elif source.is_selected and is_within(self._data_root, [path]):
                source.skip_reason = (
                    "holds the data root, so its other entries are saved one by one"
                )
                pending += self._split(source)
        requested_paths = [source.path for source in sources if source.is_selected]
        label_exclusions = [
            path
            for path in self._label_exclusions
            if not any(is_within(p, [path]) for p in requested_paths)
        ]
        for source in sources:
            self._apply_exclusions(source, exclude + patterns, label_exclusions)
            _mark_invalid_path(source)
        return sorted(sources, key=lambda source: (not source.volume, source.name))

    def _apply_exclusions(
        self, source: DataSource, excluded: list[str], label_exclusions: list[str]
    ) -> None:
        """Set the source's `skip_reason`, `excluded` and `patterns` from the settings and labels.

        A source that isn't selected is excluded too. For a volume, absolute exclusions count only
        inside the data root.
        """
        if source.volume:  # an exclusion above the data root says nothing about the volumes
            excluded = [
                name for name in excluded if name[0] != "/" or is_within(name, [self._data_root])
            ]
        paths = [name for name in excluded if not is_pattern(name)]
        patterns: set[str] = set()
        for pattern in filter(is_pattern, excluded):
            patterns |= narrow_pattern(pattern, source.path)
        is_excluded = not source.is_selected or is_within(source.path, paths) or "" in patterns
        if is_excluded and source.skip_reason in {"", REASON_REMOTE_COMPOSE_FILE}:
            source.skip_reason = REASON_EXCLUDED
        source.excluded = sorted(
            {path for path in paths + label_exclusions if is_within(path, [source.path])}
        )
        source.patterns = sorted(patterns - {""})

    def _split(self, source: DataSource) -> Iterator[DataSource]:
        """Add and yield a source for each entry of a directory, except known ones and symlinks."""
        for entry in Path(source.path).iterdir():
            if not entry.is_symlink() and str(entry) not in self._paths:
                part = self.add_path(str(entry), is_selected=True)
                part.users = source.users
                yield part


def _mark_invalid_path(source: DataSource) -> None:
    """Set `error` on a source that doesn't exist or whose path isn't UTF-8.

    A missing source that no container needs is marked as left out. A non-UTF-8 path is escaped.
    """
    if not (source.skip_reason or os.path.exists(source.path)):
        users = ", ".join(sorted(source.users))
        source.error = "it doesn't exist" + (f": create it, or remove {users}" if users else "")
        source.skip_reason = "" if source.must_exist else REASON_MISSING
    text = escape_non_utf8(source.path)
    if text != source.path:
        source.path = text  # our records are JSON
        source.excluded = []
        source.error = "its path isn't UTF-8: rename the directory"
