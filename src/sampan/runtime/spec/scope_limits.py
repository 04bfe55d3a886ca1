"""Send a running container's new limits to systemd, if systemd manages its cgroup."""

import subprocess
from collections.abc import Iterator

from sampan.errors import Internal
from sampan.linux import scopes
from sampan.linux.cgroups import CgroupLimits
from sampan.runtime.spec.scope_properties import list_properties

CALL_TIMEOUT_S = 20.0
_SYSTEMD_OBJECT = ("org.freedesktop.systemd1", "/org/freedesktop/systemd1")
_SET_PROPERTIES_METHOD = ("org.freedesktop.systemd1.Manager", "SetUnitProperties", "sba(sv)")
_RUNTIME_ONLY = "true"


def update_scope_limits(cgroup: str, limits: CgroupLimits) -> None:
    """Set the limits on the cgroup's systemd scope, if it has one. Blocks. Raises Internal."""
    properties = list_properties(limits) if scopes.is_scope(cgroup) else {}
    if not properties:
        return
    args = [arg for name, value in properties.items() for arg in _format_property(name, value)]
    unit = (scopes.get_unit_name(cgroup), _RUNTIME_ONLY, str(len(properties)))
    try:
        subprocess.run(
            ["busctl", "call", *_SYSTEMD_OBJECT, *_SET_PROPERTIES_METHOD, *unit, *args],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=CALL_TIMEOUT_S,
            check=True,
            text=True,
        )
    except subprocess.CalledProcessError as error:
        raise Internal(f"systemd: {error.stderr.strip()}") from error
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Internal(f"the request to systemd failed: {error}") from error


def _format_property(name: str, value: int | bytes) -> Iterator[str]:
    """Yield a property as busctl(1) takes it: name, type, an array's length, values."""
    if isinstance(value, int):
        yield from (name, "t", str(value))
    else:
        yield from (name, "ay", str(len(value)), *map(str, value))
