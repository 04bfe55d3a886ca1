"""Plan a backup: measure its sources, and group those that must be consistent with each other."""

from pathlib import Path

from msgspec.structs import replace

from sampan.backup_worker.model import (
    FORMAT_VERSION,
    BackupIndex,
    SavedGroup,
    SavedServer,
    SavedTree,
    select_outermost,
)
from sampan.backup_worker.output import send
from sampan.backup_worker.parents import record_parents
from sampan.backup_worker.scanning import EntryCallback, rescan
from sampan.backup_worker.server import list_swarm_omissions, plan_engine_files
from sampan.client.api import Client
from sampan.engine.backups.project_files import list_site_files
from sampan.engine.backups.sources import (
    PROJECT,
    REASON_REMOTE_COMPOSE_FILE,
    DataSource,
    EngineData,
    explain_ignored_dumps,
    is_within,
    list_mounted,
)
from sampan.engine.containers.kinds import TASK, choose_kind, make_service_key
from sampan.linux.mountinfo import find_mount

MAX_IMPLICIT_SOURCE_BYTES = 10 * 10**9


def measure_source(
    source: DataSource, *, full_scan: bool = False, on_entry: EntryCallback | None = None
) -> SavedTree:
    """Scan a source and return it as a tree with its size.

    Sets `source.error` if a host path that needs an explicit --include or --exclude exceeds
    `MAX_IMPLICIT_SOURCE_BYTES`. The scan stops at that limit unless `full_scan` is set. Volumes and
    sources with `has_no_size_limit` are exempt.
    """
    tree = SavedTree(
        path=source.path,
        stored=source.path,
        volume=source.volume,
        users=sorted(source.users),
        excluded=[path.removeprefix(source.path) for path in source.excluded],
        patterns=source.patterns,
        disk="" if source.volume else find_mount(Path(source.path)).mount_point,
    )
    max_bytes = 0 if source.volume or source.has_no_size_limit else MAX_IMPLICIT_SOURCE_BYTES
    rescan(tree, max_bytes=0 if full_scan else max_bytes, on_entry=on_entry)
    if 0 < max_bytes < tree.size_bytes:
        source.error = "it has more than 10 GB, and needs an explicit --include or --exclude"
    return tree


def plan_index(
    engine: EngineData, sources: list[DataSource], on_entry: EntryCallback | None = None
) -> BackupIndex:
    """Scan the sources and return an index with a backup's trees and groups, but no snapshots.

    The index also gets aliases, parent directories, swarm services, server settings and a group for
    the engine's files. Skips the sources that are left out or can't be saved. Sets `source.error`
    on those that are too large.
    """
    index = BackupIndex(version=FORMAT_VERSION, groups=[])
    trees = []
    for source in sources:
        index.aliases |= dict.fromkeys(source.names, source.path)
        tree = (
            None
            if source.skip_reason or source.error
            else measure_source(source, on_entry=on_entry)
        )
        if tree and not source.error:
            trees.append(tree)
            for name in (name for name in source.names if not is_within(name, [engine.data_root])):
                record_parents(index.parents, name)
    index.groups = [SavedGroup(name="", trees=select_outermost(trees))]
    index.groups = _merge_groups(index, engine)
    index.swarm_services = _list_swarm_services(index.trees, engine)
    if engine_trees := plan_engine_files(engine, on_entry):
        index.groups.append(SavedGroup(name="the engine", trees=engine_trees))
    directory = engine.server.domains_dir
    index.server = SavedServer(
        security_settings=engine.server.security_settings,
        domains_dir=directory,
        site_files=list_site_files(directory),
    )
    return index


def _list_swarm_services(trees: list[SavedTree], engine: EngineData) -> list[str]:
    """Return the swarm services whose running tasks can write to the trees."""
    services = set()
    for user in engine.users:
        is_task = user.is_running and choose_kind(user.labels) is TASK
        if is_task and any(user.writes_to(tree.path) for tree in trees):
            services.add(make_service_key(user.labels, user.name))
    return sorted(services)


def warn_about_omissions(
    client: Client, engine: EngineData, sources: list[DataSource], trees: list[SavedTree]
) -> None:
    """Warn about omissions that may surprise the user but don't make the backup incomplete.

    These are ignored dump labels, unsaved swarm data, Compose files on other machines and exclude
    patterns in labels.
    """
    warnings = explain_ignored_dumps(engine) + list_swarm_omissions(client, trees)
    for source in sources:
        if source.skip_reason == REASON_REMOTE_COMPOSE_FILE:
            warnings.append(
                f"{source.path} isn't on this machine, so only its containers are saved"
            )
        warnings += [
            f"a label can't exclude the pattern {pattern}: move it to --exclude"
            for pattern in sorted(source.ignored_patterns)
            if not source.skip_reason
        ]
    for warning in warnings:
        send(warning=f"Warning: {warning}")


def _rank_name(name: str) -> tuple[bool, bool, str]:
    """Return a sort key for group names: projects first, then containers."""
    return not name.startswith("project "), not name.startswith("container "), name


def _merge_groups(index: BackupIndex, engine: EngineData) -> list[SavedGroup]:
    """Group each tree with the projects or containers that write to it, or with one reader.

    Owners that write to the same tree share a group, and a project's volume joins its project. Any
    other tree is a group of its own. Every container becomes a member of a group, even of one
    without trees.
    """
    merged_into: dict[str, str] = {}  # union-find: group name -> the group it was merged into

    def find(name: str) -> str:
        while name in merged_into:
            name = merged_into[name]
        return name

    def union(*names: str) -> None:
        root, *others = sorted(set(map(find, names)), key=_rank_name)
        merged_into.update(dict.fromkeys(others, root))

    owners = {}
    trees = index.trees
    for user in engine.users:
        project = user.labels.get(PROJECT)
        owners[user.name] = f"project {project}" if project else user.title
        # A container that mounts the host's root is paused with each group but doesn't merge them.
        writer = replace(user, written=list_mounted(engine, [user], writable_only=True))
        for tree in trees:
            if writer.writes_to(tree.path):
                union(owners[user.name], tree.title)
    projects = {volume.Name: (volume.Labels or {}).get(PROJECT) for volume in engine.volumes}
    for tree in index.trees:
        if project := projects.get(tree.volume):
            union(f"project {project}", tree.title)
        elif tree.users and find(tree.title) == tree.title:
            union(owners[tree.users[0]], tree.title)
    groups: dict[str, SavedGroup] = {}
    for tree in index.trees:
        name = find(tree.title)
        groups.setdefault(name, SavedGroup(name=name)).trees.append(tree)
    for member, owner in owners.items():
        groups.setdefault(find(owner), SavedGroup(name=find(owner))).members.append(member)
    return list(groups.values())
