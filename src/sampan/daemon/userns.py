"""`userns-remap`: the containers' user namespace, and the layers as it sees them.

    <exec-root>/shifted/             accessible only to the host's root
    <exec-root>/shifted/snapshots    an idmapped mount of the snapshots; the containers' root
                                     file systems are built from it

Running containers need neither the mount nor the process behind the namespace.
"""

import logging
import os
import stat
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path

from sampan.daemon.core import Core
from sampan.engine.containers.spec.flat_binds import list_affected_runtimes
from sampan.engine.containers.spec.user_namespace import NO_REMAPPING, Remapping, find_conflict
from sampan.errors import InvalidArgument
from sampan.lib.log import fields
from sampan.linux.mounts import unmount_below
from sampan.linux.privileges import PrivilegedFeature, read_privileges
from sampan.linux.userns import IdmapUnsupported, UserNamespace
from sampan.runtime.runtimes import Runtimes
from sampan.runtime.subids import resolve_remap
from sampan.runtime.system_user import create_system_user
from sampan.store.overlay_probe import OverlayUnsupported
from sampan.store.snapshots import ShiftedView

log = logging.getLogger(__name__)

# The runtime enters these as containers' root.
_TRAVERSED_DIRECTORIES = ("tasks", "oci", "build", "netns", "shm")


class InaccessibleDirectory(InvalidArgument):
    def __init__(self, root: Path, directory: Path) -> None:
        super().__init__(
            f"userns-remap: the containers' root user is unprivileged and can't access {root}: "
            f"{directory} has no search (x) permission for others",
            hint=f"chmod o+x {directory}",
        )


async def start_remapping(core: Core, runtimes: Runtimes, stack: AsyncExitStack) -> Remapping:
    """Set up the user namespace and the shifted layers of `userns-remap`, if it is on.

    Returns NO_REMAPPING if it is off. Always removes a previous daemon's idmapped mount first. Logs
    the containers that can't be remapped, and registers the cleanup on `stack`. Raises the errors
    of `resolve_remap`, Unavailable, IdmapUnsupported and InaccessibleDirectory.
    """
    view = core.instance.exec_root / "shifted/snapshots"
    await core.workers.run(_remove_view, view)  # left by a killed daemon
    if core.config.userns_remap:
        read_privileges().require(PrivilegedFeature.REMAPPING)
    ids = await core.workers.run(resolve_remap, core.config.userns_remap, create_system_user)
    if ids is None:
        if core.config.userns_remap:
            log.warning("userns-remap is off: root can't be remapped to itself")
        return NO_REMAPPING
    userns = await core.workers.run(UserNamespace, ids)
    stack.push_async_callback(core.workers.run, userns.close)
    stack.push_async_callback(core.workers.run, _remove_view, view)
    await core.workers.run(partial(_mount_view, core, userns, view))
    log.info(fields("containers remapped", uid=ids.root[0], gid=ids.root[1]))
    remapping = Remapping(userns, await core.workers.run(list_affected_runtimes, runtimes))
    for container in remapping.list_incompatible(core.containers.list_all()):
        reason = find_conflict(container.host)
        log.warning(fields("container stays the host's root", name=container.name, why=reason))
    return remapping


def _mount_view(core: Core, userns: UserNamespace, view: Path) -> None:
    """Mount the snapshots with shifted owners at `view`, and register it with the snapshotter.

    Gives the remapped root's group search access to the exec root's runtime directories. Raises
    InaccessibleDirectory and IdmapUnsupported.
    """
    exec_root = core.instance.exec_root
    snapshots = core.storage.snapshots
    _, gid = userns.ids.root
    for directory in (exec_root, *exec_root.parents):
        info = directory.stat()
        if not info.st_mode & (stat.S_IXGRP if info.st_gid == gid else stat.S_IXOTH):
            raise InaccessibleDirectory(exec_root, directory)
    for name in _TRAVERSED_DIRECTORIES:
        (exec_root / name).mkdir(exist_ok=True)
        os.chown(exec_root / name, 0, gid)
        (exec_root / name).chmod(0o710)
    # An escaped container process would own everything in the view.
    view.parent.mkdir(mode=0o700, exist_ok=True)
    view.mkdir(exist_ok=True)
    userns.mount_idmapped(snapshots.root, view)
    try:
        snapshots.set_shifted_view(ShiftedView(view, userns.ids))
    except OverlayUnsupported as error:
        raise IdmapUnsupported(snapshots.root, error.message) from error


def _remove_view(view: Path) -> None:
    """Unmount the snapshots' idmapped mount, and remove its directory and parent, if present."""
    unmount_below(view)
    with suppress(FileNotFoundError):
        view.rmdir()
        view.parent.rmdir()
