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

WAYS = "ways"
ALL = "all"
ONLY = "only"
POOLED = "pooled"
CLOSED = "closed"
RELOADING = "reloading"
WAITING_SOCKET = "waiting.sock"
LONGEST_WAIT_S = 60.0

_EACH = "each"
_TURNS = tuple(map("".join, product("0123456789abcdef", "89ab")))  # possible UUID digits


class UpstreamPool(Struct, frozen=True):
    """The replicas that get a site's requests: their PIDs by `HOST:PORT`.

    Without a replica, requests wait for `wait_s`; that is 0 if none is expected.
    """

    replicas: Mapping[str, int] = {}
    wait_s: float = 0.0
    keepalive: bool = False


def write_ways(
    folder: Path, ways: Mapping[str, UpstreamPool], written: Mapping[str, UpstreamPool]
) -> None:
    """Write the upstream pools that differ from `written`, and remove those not in `ways`."""
    make_open_folder(folder / WAYS)
    for key, way in ways.items():
        if way != written.get(key):
            _write_way(folder / WAYS / key, way)
    for path in (folder / WAYS).iterdir():
        if path.name not in ways:
            shutil.rmtree(path)


def make_open_folder(path: Path) -> None:
    """Make a directory that Caddy's user can read."""
    path.mkdir(exist_ok=True)
    path.chmod(0o755)


def _write_way(folder: Path, way: UpstreamPool) -> None:
    """Update one pool's symlinks, adding the new replicas before removing the old ones."""
    if not way.keepalive:
        (folder / POOLED).unlink(missing_ok=True)
    for path in (folder, folder / ALL, folder / ONLY, folder / _EACH):
        make_open_folder(path)
    is_expected = bool(way.replicas or way.wait_s)
    if is_expected:
        (folder / CLOSED).unlink(missing_ok=True)
    for address, pid in way.replicas.items():
        link_to_life(folder, f"{ALL}/{address}", pid)
        make_open_folder(folder / _EACH / address)
        _link(folder, f"{_EACH}/{address}/{address}", f"../../{ALL}/{address}")
    if len(way.replicas) > 1:
        for turn, address in zip(_TURNS, cycle(way.replicas), strict=False):
            _link(folder, turn, f"{_EACH}/{address}")
    sole = list(way.replicas) if len(way.replicas) == 1 else []
    for address in sole:
        _link(folder, f"{ONLY}/{address}", f"../{ALL}/{address}")
    _remove_others(folder / ONLY, sole)
    _remove_others(folder / ALL, way.replicas)
    if way.keepalive:
        _link(folder, POOLED, ".")
    if not is_expected:
        (folder / CLOSED).touch()


def _remove_others(folder: Path, kept: Collection[str]) -> None:
    for path in folder.iterdir():
        if path.name not in kept:
            path.unlink()


def link_to_life(folder: Path, name: str, pid: int) -> None:
    """Create a symlink that resolves to a file only while the process is alive."""
    _link(folder, name, _choose_sign_of_life(pid))


def _link(folder: Path, name: str, target: str) -> None:
    """Create or replace a symlink atomically."""
    fresh = folder / "fresh"
    fresh.unlink(missing_ok=True)
    fresh.symlink_to(target)
    fresh.replace(folder / name)


def _choose_sign_of_life(pid: int) -> str:
    """Return a file that Caddy sees while the process is alive; with `hidepid`, always."""
    for mount in Path("/proc/self/mounts").read_text().splitlines():
        _, point, _, options, _ = mount.split(maxsplit=4)
        if point == "/proc" and "hidepid=" in options:
            return "/proc/self/stat"
    return f"/proc/{pid}/stat"
