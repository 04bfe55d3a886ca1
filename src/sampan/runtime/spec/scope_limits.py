"""Send a running container's new limits to systemd, if systemd manages its cgroup."""

import subprocess
from collections.abc import Iterator

from sampan.errors import Internal
from sampan.linux import scopes
from sampan.linux.cgroups import CgroupLimits
from sampan.runtime.spec.scope_properties import list_properties

CALL_S = 20.0
_MANAGER = ("org.freedesktop.systemd1", "/org/freedesktop/systemd1")
_CALL = ("org.freedesktop.systemd1.Manager", "SetUnitProperties", "sba(sv)")
_UNTIL_IT_ENDS = "true"


def tell_systemd(group: str, limits: CgroupLimits) -> None:
    """Set the limits on the cgroup's systemd scope, if it has one. Blocks. Raises Internal."""
    properties = list_properties(limits) if scopes.is_scope(group) else {}
    if not properties:
        return
    words = [word for name, value in properties.items() for word in _write(name, value)]
    unit = (scopes.get_unit_name(group), _UNTIL_IT_ENDS, str(len(properties)))
    try:
        subprocess.run(
            ["busctl", "call", *_MANAGER, *_CALL, *unit, *words],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=CALL_S,
            check=True,
            text=True,
        )
    except subprocess.CalledProcessError as error:
        raise Internal(f"systemd: {error.stderr.strip()}") from error
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Internal(f"the request to systemd failed: {error}") from error


def _write(name: str, value: int | bytes) -> Iterator[str]:
    """Yield a property as busctl(1) takes it: name, type, an array's length, values."""
    if isinstance(value, int):
        yield from (name, "t", str(value))
    else:
        yield from (name, "ay", str(len(value)), *map(str, value))
