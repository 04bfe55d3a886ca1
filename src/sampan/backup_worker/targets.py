"""Resolve a restore target in a backup: a volume, a host path, or a path in a container.

A project's volumes and containers can be specified by their short names, if these are unambiguous.
"""

import os
from collections.abc import Mapping

from msgspec import Struct

from sampan.backup_worker.layers import list_files
from sampan.backup_worker.model import BackupIndex, SavedTree
from sampan.backup_worker.output import send
from sampan.backup_worker.restic import Restic
from sampan.engine.backups.sources import find_bound_directory, is_within
from sampan.engine.definitions.model import ContainerDefinition, ResolvedMount
from sampan.errors import InvalidArgument, NotFound
from sampan.wire.extensions.labels import COMPOSE_PREFIX


class SavedTarget(Struct, frozen=True):
    """A tree, and the path components of a file or directory in it."""

    tree: SavedTree
    parts: list[str]

    def narrow(self) -> SavedTree:
        """Return the target as a tree that can be restored alone."""
        if not self.parts:
            return self.tree
        return self.tree.narrow(SavedTree(path="/".join([self.tree.path, *self.parts]), stored=""))


def find_target(restic: Restic, index: BackupIndex, text: str) -> SavedTarget:
    """Return the target `/PATH`, `VOLUME[:FILE]` or `CONTAINER:PATH`.

    For a container path, warns about the mounts below it, which are skipped. Raises NotFound, or
    InvalidArgument if the target is ambiguous or contains `..`.
    """
    if text.startswith("/"):
        return _find_path(index, text)
    name, _, file = text.partition(":")
    volumes = {tree.volume: tree for tree in index.trees if tree.volume}
    container = find_container(index, name) if file.startswith("/") else None
    if container and _find_mount(container.Mounts, file):
        return _find_in_container(restic, index, container, text)
    short_names = {
        volume.Name: (volume.Labels or {}).get(f"{COMPOSE_PREFIX}volume", "")
        for volume in index.definitions.Volumes
    }
    volume = _resolve_name(name, dict.fromkeys(volumes, "") | short_names)
    if volume in volumes:
        return _find_in_volume(restic, index, volumes[volume], file)
    if container := container or find_container(index, name):
        raise _make_unsaved_error(container, file)
    for definition in index.definitions.Volumes:
        directory = find_bound_directory(definition.DriverOpts)
        if definition.Name == volume and directory and index.find_tree(directory):
            raise NotFound(
                f"volume {volume} is saved as {directory}", hint="specify that path instead"
            )
    raise _make_unknown_error(text)


def find_container(index: BackupIndex, name: str) -> ContainerDefinition | None:
    """Return the saved container with this name, or the first container of this service, or None.

    One-off containers don't count for a service. Raises InvalidArgument if several projects have
    the service.
    """
    containers = {container.Name: container for container in index.definitions.Containers}
    services: dict[tuple[str, str], str] = {}
    for full_name, container in sorted(containers.items()):
        labels = container.Request.Labels or {}
        if labels.get(f"{COMPOSE_PREFIX}oneoff") != "True":
            key = (
                labels.get(f"{COMPOSE_PREFIX}project", ""),
                labels.get(f"{COMPOSE_PREFIX}service", ""),
            )
            services.setdefault(key, full_name)
    short_names = {full_name: service for (_, service), full_name in services.items()}
    return containers.get(_resolve_name(name, dict.fromkeys(containers, "") | short_names))


def _resolve_name(name: str, short_names: Mapping[str, str]) -> str:
    """Return the full name for a full or short one, or "". Raises InvalidArgument if ambiguous."""
    if name in short_names:
        return name
    matches = sorted(full for full, short in short_names.items() if name and short == name)
    if len(matches) > 1:
        raise InvalidArgument(f"{name} is ambiguous", hint=f"specify one of {', '.join(matches)}")
    return "".join(matches)


def _find_in_volume(restic: Restic, index: BackupIndex, tree: SavedTree, file: str) -> SavedTarget:
    """Resolve a path relative to the volume's root, or else as a container path.

    Only an absolute path that one of the volume's mounts contains can be a container path. Raises
    InvalidArgument if both exist and differ.
    """
    target = SavedTarget(tree, _split_path(file))
    mounts = []
    for container in index.definitions.Containers:
        mounts += [mount for mount in container.Mounts if mount.Name == tree.volume]
    container_target = _find_in_mounts(index, mounts, file) if file.startswith("/") else None
    if not container_target:
        return target
    if not list_files(restic, target.narrow()):
        return container_target
    if container_target.narrow().path != target.narrow().path and list_files(
        restic, container_target.narrow()
    ):
        raise _make_ambiguous_error(f"{tree.volume}:{file}", container_target)
    return target


def _find_in_container(
    restic: Restic, index: BackupIndex, container: ContainerDefinition, text: str
) -> SavedTarget:
    """Resolve a path in a container's mount; warn about nested mounts, which are skipped.

    Raises NotFound, or InvalidArgument if a volume of the same name has that path too.
    """
    name, _, file = text.partition(":")
    target = _find_in_mounts(index, container.Mounts, file)
    for tree in index.trees:
        if tree.volume == name:
            other = SavedTarget(tree, _split_path(file)).narrow()
            is_same = target and target.narrow().path == other.path
            if not is_same and list_files(restic, other):
                raise _make_ambiguous_error(text, target)
    if target is None:
        raise _make_unsaved_error(container, file)
    path = "/".join(["", *_split_path(file)])
    for destination in sorted(mount.Destination for mount in container.Mounts):
        if destination != path and is_within(destination, [path]):
            send(warning=f"Warning: {name}:{destination} is a separate mount, and is skipped")
    return target


def _make_ambiguous_error(text: str, container_target: SavedTarget | None) -> InvalidArgument:
    """Return the error for a path in both a volume and a container, with hints to name each."""
    name, _, file = text.partition(":")
    hint = f"for the path from the root of the volume, write {name}:{file.lstrip('/')}"
    if container_target and container_target.tree.volume:
        hint += (
            "; for the path in the container, "
            f"{container_target.tree.volume}:{'/'.join(container_target.parts)}"
        )
    elif container_target:
        hint += f"; for the path in the container, {container_target.narrow().path}"
    return InvalidArgument(f"{text} is a path both in a volume and in a container", hint=hint)


def _make_unsaved_error(container: ContainerDefinition, file: str) -> NotFound:
    """Return the error for an unsaved container path; its hint lists the container's mounts."""
    destinations = ", ".join(sorted(mount.Destination for mount in container.Mounts)) or "nothing"
    hint = f"specify a full path inside a saved mount; the container mounts {destinations}"
    return NotFound(f"the backup has no {file} of container {container.Name}", hint=hint)


def _find_mount(mounts: list[ResolvedMount], file: str) -> ResolvedMount | None:
    """Return the innermost mount that contains the container path."""
    path = "/".join(["", *_split_path(file)])
    enclosing = [mount for mount in mounts if is_within(path, [mount.Destination])]
    return max(enclosing, key=lambda mount: len(mount.Destination), default=None)


def _find_in_mounts(
    index: BackupIndex, mounts: list[ResolvedMount], file: str
) -> SavedTarget | None:
    """Resolve a container path through its innermost mount; None if that mount isn't saved.

    Raises NotFound if the path is excluded.
    """
    path = "/".join(["", *_split_path(file)])
    mount = _find_mount(mounts, file)
    if mount is None or not mount.Source or not index.find_tree(mount.Source):
        return None
    rest = path.removeprefix(mount.Destination.rstrip("/"))
    return _find_path(index, os.path.normpath(f"{mount.Source}/{mount.Subpath}/{rest}"))


def _find_path(index: BackupIndex, text: str) -> SavedTarget:
    """Resolve a host path through the backup's aliases to its tree.

    A path that is exactly a nested tree gives that tree. Raises NotFound.
    """
    names = [name for name in index.aliases if is_within(text, [name])]
    name = max(names, key=len, default="")
    path = index.resolve(name) + text.removeprefix(name)
    tree = index.find_tree(path)
    if tree is None:
        raise _make_unknown_error(text)
    for inner in tree.nested:
        if inner.path == path:
            return SavedTarget(tree.narrow(inner), [])
    return SavedTarget(tree, _split_path(path.removeprefix(tree.path)))


def _split_path(file: str) -> list[str]:
    """Split a path into components. Raises InvalidArgument if it contains `..`."""
    parts = [part for part in file.split("/") if part not in {"", "."}]
    if ".." in parts:
        raise InvalidArgument(f"invalid path: {file}")
    return parts


def _make_unknown_error(text: str) -> NotFound:
    hint = "`sampan backup files` lists what it has; for a project, use --project"
    return NotFound(f"the backup has no files of {text}", hint=hint)
