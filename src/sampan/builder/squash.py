"""`--squash`: everything above the base becomes one layer, and one image on top of the base.

    base  <- a <- b <- c          base  <- merged(a, b, c)

Layer directories are merged from the top down, and the topmost entry of each name wins. Directories
are merged until one hides the lower layers (it is opaque or replaces a removed entry). Files are
hard links into the immutable layers. The history keeps all entries, marks the merged steps as
empty, and gains an entry that describes the merge.
"""

import os
import shutil
import stat
from collections.abc import Sequence
from pathlib import Path

import msgspec

from sampan.builder.exporters import store_child
from sampan.builder.results import ImageState
from sampan.builder.workspace import Workspaces
from sampan.lib.go import gotime
from sampan.oci.digest import compute_chain_ids
from sampan.oci.image_config import History, RootFS
from sampan.store.trees.archive import is_opaque
from sampan.store.trees.extractor import OPAQUE_XATTR


async def squash(workspaces: Workspaces, state: ImageState, *, onto: ImageState) -> ImageState:
    """Return an image with one layer for all of `state` above `onto`; `state` if there are none."""
    base_diff_ids = onto.spec.rootfs.diff_ids
    base_entries = len(onto.spec.history)
    chains = compute_chain_ids(state.spec.rootfs.diff_ids)[len(base_diff_ids) :]
    if not chains:
        return state
    uppers = map(workspaces.snapshots.get_upper_dir, reversed(chains))
    async with workspaces.stacked(onto) as work:
        await workspaces.workers.run(lambda: merge_layers(list(uppers), work.path))
        layer = await work.commit()
    epoch_ns = workspaces.epoch_ns
    history = state.spec.history
    created = gotime.format_ns(gotime.now_ns() if epoch_ns is None else epoch_ns)
    merged = [msgspec.structs.replace(entry, empty_layer=True) for entry in history[base_entries:]]
    name = state.identity
    base = onto.identity
    comment = f"merge {name} to {base}" if base else f"create new from {name}"
    merge_entry = History(created=created, comment=comment, empty_layer=layer is None)
    spec = msgspec.structs.replace(
        state.spec,
        created=created,
        rootfs=RootFS(diff_ids=base_diff_ids if layer is None else (*base_diff_ids, layer.diff_id)),
        history=(*history[:base_entries], *merged, merge_entry),
    )
    return await workspaces.workers.run(store_child, workspaces.images, onto, spec, layer)


def merge_layers(layers: Sequence[Path], destination: Path) -> None:
    """Merge layer directories, the uppermost first, into an empty one on the same file system."""
    _copy_attributes(layers[0], destination)
    _merge_directories(layers, destination)


def _merge_directories(layers: Sequence[Path], destination: Path) -> None:
    """Merge overlay layer directories, topmost first, into `destination` by hard links."""
    for name in sorted({path.name for layer in layers for path in layer.iterdir()}):
        paths = [layer / name for layer in layers if os.path.lexists(layer / name)]
        if not _is_directory(paths[0]):
            os.link(paths[0], destination / name, follow_symlinks=False)
            continue
        directories, hides_lower = _list_visible(paths)
        target = destination / name
        target.mkdir()
        _merge_directories(directories, target)
        _copy_attributes(directories[0], target)
        if hides_lower:
            os.setxattr(target, OPAQUE_XATTR, b"y")


def _list_visible(paths: Sequence[Path]) -> tuple[list[Path], bool]:
    """Return the directories that overlay merges, and whether they hide the lower layers."""
    directories: list[Path] = []
    for path in paths:
        if not _is_directory(path):
            return directories, True  # removed or replaced, then recreated
        directories.append(path)
        if is_opaque(str(path)):
            return directories, True
    return directories, False


def _is_directory(path: Path) -> bool:
    return stat.S_ISDIR(path.lstat().st_mode)


def _copy_attributes(source: Path, target: Path) -> None:
    """Copy owner, mode, times and xattrs to `target`."""
    source_stat = source.stat()
    os.chown(target, source_stat.st_uid, source_stat.st_gid)
    shutil.copystat(source, target)  # mode, times, extended attributes
