"""Tell Caddy which replicas can serve, through files that it checks for each request.

    <caddy>/ways/KEY/
        all/HOST:PORT -> /proc/PID/stat       each replica that gets requests
        each/HOST:PORT/HOST:PORT -> all/...   (retained, so that a full disk blocks no restart)
        08 ... fb -> each/HOST:PORT           64 buckets, shared among several replicas
        only/HOST:PORT -> all/...             the sole replica, found without listing a directory
        pooled -> .                           Caddy may reuse its connections to the replicas
        closed                                no replica is expected: requests don't wait

A change therefore needs no reload and applies to the next request. A symlink dangles once its
container's process has exited, even while no daemon runs, so a process that then takes the port
gets no requests. Every step leaves a state that is safe to read. All functions block.
"""

import shutil
from collections.abc import Collection, Mapping
from itertools import cycle, product
from pathlib import Path

from msgspec import Struct

POOLS_DIR = "ways"
ALL_DIR = "all"
ONLY_DIR = "only"
POOLED_LINK = "pooled"
CLOSED_FILE = "closed"
RELOADING_LINK = "reloading"
WAITING_SOCKET = "waiting.sock"
MAX_WAIT_S = 60.0

_EACH_DIR = "each"
_BUCKETS = tuple(map("".join, product("0123456789abcdef", "89ab")))  # possible UUID digits


class UpstreamPool(Struct, frozen=True):
    """The replicas that get a site's requests: their PIDs by `HOST:PORT`.

    Without a replica, requests wait for `wait_s`; that is 0 if none is expected.
    """

    replicas: Mapping[str, int] = {}
    wait_s: float = 0.0
    keepalive: bool = False


def write_pools(
    directory: Path, pools: Mapping[str, UpstreamPool], written: Mapping[str, UpstreamPool]
) -> None:
    """Write the upstream pools that differ from `written`, and remove those not in `pools`."""
    make_readable_directory(directory / POOLS_DIR)
    for key, pool in pools.items():
        if pool != written.get(key):
            _write_pool(directory / POOLS_DIR / key, pool)
    for path in (directory / POOLS_DIR).iterdir():
        if path.name not in pools:
            shutil.rmtree(path)


def make_readable_directory(path: Path) -> None:
    """Create a directory unless it exists, and set mode 755 so that Caddy's user can read it."""
    path.mkdir(exist_ok=True)
    path.chmod(0o755)


def _write_pool(directory: Path, pool: UpstreamPool) -> None:
    """Update one pool's symlinks, adding the new replicas before removing the old ones.

    Also maintains `pooled` and `closed`, as the module docstring describes.
    """
    if not pool.keepalive:
        (directory / POOLED_LINK).unlink(missing_ok=True)
    for path in (directory, directory / ALL_DIR, directory / ONLY_DIR, directory / _EACH_DIR):
        make_readable_directory(path)
    is_expected = bool(pool.replicas or pool.wait_s)
    if is_expected:
        (directory / CLOSED_FILE).unlink(missing_ok=True)
    for address, pid in pool.replicas.items():
        link_to_process(directory, f"{ALL_DIR}/{address}", pid)
        make_readable_directory(directory / _EACH_DIR / address)
        _replace_symlink(
            directory, f"{_EACH_DIR}/{address}/{address}", f"../../{ALL_DIR}/{address}"
        )
    if len(pool.replicas) > 1:
        for bucket, address in zip(_BUCKETS, cycle(pool.replicas), strict=False):
            _replace_symlink(directory, bucket, f"{_EACH_DIR}/{address}")
    sole = list(pool.replicas) if len(pool.replicas) == 1 else []
    for address in sole:
        _replace_symlink(directory, f"{ONLY_DIR}/{address}", f"../{ALL_DIR}/{address}")
    _remove_others(directory / ONLY_DIR, sole)
    _remove_others(directory / ALL_DIR, pool.replicas)
    if pool.keepalive:
        _replace_symlink(directory, POOLED_LINK, ".")
    if not is_expected:
        (directory / CLOSED_FILE).touch()


def _remove_others(directory: Path, keep_names: Collection[str]) -> None:
    """Delete the directory's entries whose names are not in `keep_names`."""
    for path in directory.iterdir():
        if path.name not in keep_names:
            path.unlink()


def link_to_process(directory: Path, name: str, pid: int) -> None:
    """Create or replace a symlink that resolves to a file only while the process is alive.

    If /proc is mounted with `hidepid`, it always resolves.
    """
    _replace_symlink(directory, name, _choose_liveness_path(pid))


def _replace_symlink(directory: Path, name: str, target: str) -> None:
    """Create or replace a symlink atomically."""
    temporary = directory / "fresh"
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(target)
    temporary.replace(directory / name)


def _choose_liveness_path(pid: int) -> str:
    """Return a file that Caddy sees while the process is alive; with `hidepid`, always."""
    for mount in Path("/proc/self/mounts").read_text().splitlines():
        _, mount_point, _, options, _ = mount.split(maxsplit=4)
        if mount_point == "/proc" and "hidepid=" in options:
            return "/proc/self/stat"
    return f"/proc/{pid}/stat"
