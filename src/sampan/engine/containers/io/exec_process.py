"""Builds the OCI process object of an exec from that of its container.

By default the exec has the same capabilities, limits and hardening, but its own arguments,
environment, user and terminal.
"""

import json
import os
from pathlib import Path
from typing import Any

from sampan.engine.containers.io.rootview import open_process_root
from sampan.engine.containers.live import NotRunning
from sampan.engine.containers.record import Container
from sampan.runtime.spec.apparmor import UNCONFINED
from sampan.runtime.spec.host_limits import HostLimits
from sampan.runtime.spec.users import ProcessUser, resolve_user
from sampan.runtime.task_spec import LaunchFailed
from sampan.wire.execs import ExecCreate


def make_process(
    bundle: Path, container: Container, request: ExecCreate, host_limits: HostLimits
) -> dict[str, Any]:
    """Build an exec's process object from the running container's bundle.

    Blocks. Another user also gets that user's HOME, unless HOME is set explicitly. A privileged
    exec gets all available capabilities and no AppArmor confinement. Raises InvalidArgument for an
    unknown user, LaunchFailed for a relative working directory.
    """
    process: dict[str, Any] = json.loads((bundle / "config.json").read_bytes())["process"]
    process["args"] = list(request.Cmd or [])
    process["terminal"] = request.Tty
    process["env"] = make_environment(process.get("env", []), container.config.Env or [], request)
    if request.WorkingDir and not request.WorkingDir.startswith("/"):
        raise LaunchFailed(
            "OCI runtime exec failed: exec failed: Cwd must be an absolute path: unknown", 128
        )
    if request.WorkingDir:
        process["cwd"] = request.WorkingDir
    if request.User:
        user = lookup_user(container, request.User)
        process["user"] |= {
            "uid": user.uid,
            "gid": user.gid,
            "additionalGids": list(user.additional_gids),
        }
        explicit_env = [*(container.config.Env or []), *(request.Env or [])]
        process["env"] = with_home(process["env"], user.home, explicit_env)
    if request.Privileged:
        capabilities = sorted(host_limits.capabilities)
        process["capabilities"] = dict.fromkeys(
            ("bounding", "effective", "permitted"), capabilities
        )
        if host_limits.apparmor:
            process["apparmorProfile"] = UNCONFINED
    process.pop("consoleSize", None)
    return process


def lookup_user(container: Container, user_spec: str) -> ProcessUser:
    """Look a user up in the running container's files, adding the groups of `GroupAdd`.

    Raises InvalidArgument for an unknown user, and NotRunning.
    """
    root_fd = open_process_root(container.state.pid)
    if root_fd is None:
        raise NotRunning(container.id)
    try:
        return resolve_user(
            Path(f"/proc/self/fd/{root_fd}"), user_spec, container.host.GroupAdd or []
        )
    finally:
        os.close(root_fd)


def make_environment(base: list[str], explicit_env: list[str], request: ExecCreate) -> list[str]:
    """Return the container's environment `base` overridden by the exec's variables.

    With a terminal, TERM defaults to xterm. Without one, TERM is dropped unless the image or user
    set it (`explicit_env`). An entry without `=` unsets the variable.
    """
    merged = {entry.partition("=")[0]: entry for entry in base}
    if request.Tty:
        merged.setdefault("TERM", "TERM=xterm")
    elif not any(entry.startswith("TERM=") for entry in explicit_env):
        merged.pop("TERM", None)
    for entry in request.Env or []:
        name, equals, _ = entry.partition("=")
        if equals:
            merged[name] = entry
        else:
            merged.pop(name, None)
    return list(merged.values())


def with_home(env: list[str], home: str, explicit_env: list[str]) -> list[str]:
    """Return `env` with HOME set to `home`, unless `explicit_env` sets HOME."""
    if any(entry.startswith("HOME=") for entry in explicit_env):
        return env
    return [entry for entry in env if not entry.startswith("HOME=")] + [f"HOME={home}"]
