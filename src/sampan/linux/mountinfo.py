"""Find the mount that a path lies on, and its propagation (proc(5), mountinfo)."""

import re
from pathlib import Path

from msgspec import Struct

_OCTAL = re.compile(r"\\([0-7]{3})")


class HostMount(Struct, frozen=True):
    mount_point: str
    shared: bool  # propagates mounts to and from its peer group
    slave: bool  # receives mounts from its master
    fstype: str = ""
    device: str = ""  # MAJOR:MINOR, which all mounts of a file system share


def find_mount(path: Path) -> HostMount:
    """Return the topmost mount that contains `path`, following symlinks."""
    resolved = str(path.resolve())
    best = HostMount("/", shared=False, slave=False)
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        fields = line.split(" ")
        mount_point = _OCTAL.sub(lambda match: chr(int(match[1], 8)), fields[4])
        contains_path = mount_point in {"/", resolved} or resolved.startswith(f"{mount_point}/")
        if contains_path and len(mount_point) >= len(best.mount_point):  # the last one is on top
            optional = fields[6 : fields.index("-", 6)]
            best = HostMount(
                mount_point,
                shared=any(field.startswith("shared:") for field in optional),
                slave=any(field.startswith("master:") for field in optional),
                fstype=fields[fields.index("-", 6) + 1],
                device=fields[2],
            )
    return best
