"""`--squash`: everything above the base becomes one layer, and one image on top of the base.

    base  <- a <- b <- c          base  <- merged(a, b, c)

Layers are merged as directories, uppermost first: of each name the uppermost entry counts; folders
are merged until one of them hides what is below (opaque, or put where something was removed).
Files are hard links to those of the layers, which never change. The history keeps all entries,
those of the merged steps as empty ones, and gets one that says what was merged.
"""

import os
import shutil
import stat
from collections.abc import Sequence
from pathlib import Path

import msgspec

from sampan.builder.results import ImageState
from sampan.builder.workspace import Workspaces
from sampan.lib.go import gotime
from sampan.oci import image_config
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import ChainId, chain_ids
from sampan.oci.image_config import History, RootFS
from sampan.oci.mediatypes import DOCKER_LAYER
from sampan.store.images import Image
from sampan.store.snapshots import SnapshotKey
from sampan.store.trees.archive import is_opaque
from sampan.store.trees.diff import write_layer
from sampan.store.trees.extractor import OPAQUE_XATTR


class Squasher:
    def __init__(self, workspaces: Workspaces) -> None:
        self._workspaces = workspaces

    async def squash(self, state: ImageState, *, onto: ImageState) -> ImageState:
        """Return an image with one layer for all those of `state` above `onto`; `state` if there
        are none.
        """
        image = state.image
        if image is None:
            return state
        below = onto.image.spec.rootfs.diff_ids if onto.image is not None else ()
        if len(image.spec.rootfs.diff_ids) == len(below):
            return state
        return await self._workspaces.workers.run(self._squash, image, onto)

    def _squash(self, image: Image, onto: ImageState) -> ImageState:
        """Merge the layers, and store the image. Blocks. A crash leaves nothing that has a name."""
        base = onto.image
        diff_ids = base.spec.rootfs.diff_ids if base is not None else ()
        snapshots, lease = self._workspaces.snapshots, self._workspaces.lease
        chains = chain_ids(image.spec.rootfs.diff_ids)[len(diff_ids) :]
        stage = snapshots.stage()
        try:
            merge([snapshots.upper(chain) for chain in reversed(chains)], stage.path)
            with self._workspaces.content.writer() as writer:
                latest_ns = self._workspaces.epoch_ns
                write_layer(stage.path, writer, latest_ns=latest_ns, is_still=True)
                digest = writer.digest
                lease.add_content(digest)
                info = writer.commit()
            name: ChainId = chain_ids([*diff_ids, digest])[-1]
            lease.add_snapshot(SnapshotKey(name))
            snapshots.commit_stage(stage, name, onto.chain_id)
        except BaseException:
            snapshots.drop_stage(stage)
            raise
        size_bytes = snapshots.usage(name).size_bytes
        blob = Descriptor(mediaType=DOCKER_LAYER, digest=digest, size=info.size_bytes)
        created_ns = self._workspaces.epoch_ns
        created = gotime.format_ns(gotime.now_ns() if created_ns is None else created_ns)
        spec = msgspec.structs.replace(
            image.spec,
            created=created,
            rootfs=RootFS(diff_ids=(*diff_ids, digest)),
            history=_make_history(image, base, created),
        )
        squashed = self._workspaces.images.add(
            image_config.encode(spec),
            (*(base.layers if base is not None else ()), blob),
            size_bytes=(base.size_bytes if base is not None else 0) + size_bytes,
            parent=base.id if base is not None else None,
            built_here=True,
        )
        return ImageState(squashed)


def _make_history(image: Image, base: Image | None, created: str) -> tuple[History, ...]:
    """Build a squashed image's history: steps above `base` marked empty, then a merge."""
    kept = len(base.spec.history) if base is not None else 0
    merged = [
        msgspec.structs.replace(entry, empty_layer=True) for entry in image.spec.history[kept:]
    ]
    what = f"merge {image.id} to {base.id}" if base is not None else f"create new from {image.id}"
    return (*image.spec.history[:kept], *merged, History(created=created, comment=what))


def merge(layers: Sequence[Path], into: Path) -> None:
    """Merge layer directories, the uppermost first, into an empty one on the same file system."""
    _copy_attributes(layers[0], into)
    _merge(layers, into)


def _merge(layers: Sequence[Path], into: Path) -> None:
    """Merge overlay layer directories, topmost first, into `into` by hard links."""
    for name in sorted({path.name for layer in layers for path in layer.iterdir()}):
        found = [layer / name for layer in layers if os.path.lexists(layer / name)]
        if not _is_directory(found[0]):
            os.link(found[0], into / name, follow_symlinks=False)
            continue
        folders, hidden = _list_visible(found)
        target = into / name
        target.mkdir()
        _merge(folders, target)
        _copy_attributes(folders[0], target)
        if hidden:
            os.setxattr(target, OPAQUE_XATTR, b"y")


def _list_visible(found: Sequence[Path]) -> tuple[list[Path], bool]:
    """Return the folders that show through each other, and whether they hide everything below."""
    folders: list[Path] = []
    for path in found:
        if not _is_directory(path):
            return folders, True  # removed or replaced, then made again
        folders.append(path)
        if is_opaque(str(path)):
            return folders, True
    return folders, False


def _is_directory(path: Path) -> bool:
    return stat.S_ISDIR(path.lstat().st_mode)


def _copy_attributes(source: Path, target: Path) -> None:
    found = source.stat()
    os.chown(target, found.st_uid, found.st_gid)
    shutil.copystat(source, target)  # mode, times, extended attributes
