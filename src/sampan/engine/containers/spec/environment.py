"""The environment of a container's process. Pure.

Docker's order applies: DEFAULT_PATH, HOSTNAME, TERM, link variables, then the container's own
environment variables. Later entries override earlier ones, and a name without `=` unsets the
variable. If HOME is unset or empty, it is the user's home directory.
"""

from collections.abc import Sequence

from sampan.wire.containers import ContainerConfig

DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def build(config: ContainerConfig, *, links: Sequence[str], home: str) -> tuple[str, ...]:
    """Return the variables as `NAME=value`; `links` are those of linked containers."""
    base = [f"PATH={DEFAULT_PATH}", f"HOSTNAME={config.Hostname}"]
    if config.Tty:
        base.append("TERM=xterm")
    values: dict[str, str] = {}
    for entry in (*base, *links, *(config.Env or ())):
        name, equals, value = entry.partition("=")
        if equals:
            values[name] = value
        else:
            values.pop(name, None)
    values["HOME"] = values.get("HOME") or home
    return tuple(f"{name}={value}" for name, value in values.items())
