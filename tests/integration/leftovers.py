"""What still exists of an engine: processes, mounts, links, nftables tables, cgroups, loop devices.

Everything that an engine makes in the kernel carries its tag (a hash of its data root), lies below
its directory, or is known to its records; so engines of several test sessions don't confuse each
other.
"""

import hashlib
import re
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from sampan.linux.pidfd import read_start_tick

CGROUPS = Path("/sys/fs/cgroup")


def tag_of(data_root: Path) -> str:
    return hashlib.sha256(str(data_root.resolve()).encode()).hexdigest()[:6]


def bridges_of(tag: str) -> set[str]:
    """The bridges that the engine's table knows, those of user-defined networks among them."""
    words = ["nft", "list", "set", "ip", f"sampan_{tag}", "bridges"]
    known = subprocess.run(words, capture_output=True, text=True, check=False).stdout
    return set(re.findall('"([^"]+)"', known))


def remains(home: Path, tag: str, bridges: set[str], children: set[tuple]) -> list[str]:
    """`bridges` and `children` are what its daemons had at their ends."""
    mounts = Path("/proc/self/mountinfo").read_text().splitlines()
    links = [path.name for path in Path("/sys/class/net").iterdir()]
    own_links = (f"sampan{tag}", f"sv{tag}", f"o{tag}")  # bridges, and the host's ends of veths
    rules = subprocess.check_output(["nft", "list", "ruleset"], text=True).splitlines()
    return [
        *(f"mount {row.split()[4]}" for row in mounts if str(home) in row),
        *_processes(home, tag, children),
        *(f"link {name}" for name in links if name in bridges or name.startswith(own_links)),
        # our own table, and rules that we put into tables of others
        *(f"nft {row.strip()}" for row in rules if re.search(f"(sampan_?|sv){tag}", row)),
        # in version 2's hierarchy, and in each of version 1
        *(f"cgroup {path}" for at in ("", "*/") for path in CGROUPS.glob(f"{at}sampan-{tag}")),
        *(f"loop {name}" for name in _list_loop_devices(home)),
    ]


def _list_loop_devices(home: Path) -> Iterator[str]:
    for device in Path("/sys/block").glob("loop*"):
        with suppress(OSError):  # it is unused, or another test is just detaching it
            if str(home) in (device / "loop/backing_file").read_text():
                yield device.name


def _processes(home: Path, tag: str, children: set[tuple]) -> Iterator[str]:
    """Find programs by command line, monitors and forks by open files, containers by cgroup."""
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                name = (entry / "comm").read_text().strip()
                command = (entry / "cmdline").read_bytes().decode(errors="replace")
                group = (entry / "cgroup").read_text()
                is_unnamed = name.startswith("sampan-") or "forks.py" in command
                ours = not _has_ended(entry) and (
                    str(home) in command
                    or f"/sampan-{tag}" in group
                    or (is_unnamed and _holds_files_below(entry, home))
                    or (name == "sampan-zygote" and identify(entry.name) in children)
                )
            except OSError:  # it has ended meanwhile
                continue
            if ours:
                yield f"process {entry.name} {command!r} in {group!r}: {name}"


def identify(pid: str) -> tuple:
    """Return what tells a process from a later one with its pid."""
    return pid, read_start_tick(int(pid))


def _has_ended(process: Path) -> bool:
    """A zombie is its parent's business: often process 1's, who takes its time."""
    return (process / "stat").read_text().rpartition(")")[2].split()[0] == "Z"


def _holds_files_below(process: Path, home: Path) -> bool:
    return any(str(home) in str(link.readlink()) for link in (process / "fd").iterdir())
