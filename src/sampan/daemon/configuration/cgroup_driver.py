"""Chooses the cgroup driver: systemd, as with dockerd, or cgroupfs."""

import logging
from collections.abc import Callable

from msgspec import Struct

from sampan.daemon.configuration.config import DaemonConfig
from sampan.lib.log import fields
from sampan.linux import scopes
from sampan.linux.cgroups import CgroupLayout
from sampan.linux.privileges import DELEGATION_HINT, read_privileges
from sampan.runtime.runtimes import has_systemd_support

log = logging.getLogger(__name__)

SYSTEMD = "systemd"
CGROUPFS = "cgroupfs"


class CgroupDriver(Struct, frozen=True):
    """A cgroup driver. `warning`, for /info, says why it isn't the configured one."""

    name: str
    warning: str = ""


def choose_driver(
    config: DaemonConfig,
    find_runtime: Callable[[], str],
    *,
    find_blocker: Callable[[CgroupLayout], str] = scopes.find_unavailable_reason,
) -> CgroupDriver:
    """Return the configured cgroup driver, or "none" with a warning without access to cgroups.

    Falls back to cgroupfs, with a warning that is also logged, if the engine is rootless or the
    host or the runtime doesn't support systemd. `find_runtime` returns the default runtime's path.
    """
    privileges = read_privileges()
    if not privileges.has_cgroups:
        return CgroupDriver(
            "none",
            f"WARNING: Running without cgroups, so resource limits don't apply: {DELEGATION_HINT}",
        )
    if config.cgroup_driver != SYSTEMD:
        return CgroupDriver(CGROUPFS)
    reason = "the engine is rootless" if config.rootless else find_blocker(CgroupLayout.detect())
    if not reason and not has_systemd_support(runtime := find_runtime()):
        reason = f"{runtime} was built without systemd"
    if not reason:
        return CgroupDriver(SYSTEMD)
    log.warning(fields("the engine manages cgroups itself", why=reason))
    return CgroupDriver(CGROUPFS, f"WARNING: native.cgroupdriver=systemd has no effect: {reason}")
