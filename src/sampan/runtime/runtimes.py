"""OCI runtimes: which are configured, which is used, and the few calls that the daemon makes.

Normally only monitors call a runtime. The daemon does it for containers whose monitor was killed,
and to learn versions.

`crun`, `runc` and containerd's names for runc are always accepted, because commands and settings
written for Docker use them. If the named runtime is not installed, an installed runtime is used
instead.
"""

import json
import logging
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import InvalidArgument, Unavailable
from sampan.lib import dependencies
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.linux import scopes

CALL_TIMEOUT_S = 20.0
CONTAINERD_NAMES = ("io.containerd.runc.v2", "io.containerd.runtime.v1.linux")
BUILT_IN_RUNTIMES = ("crun", "runc", *CONTAINERD_NAMES)  # these need no configuration

log = logging.getLogger(__name__)


class OciRuntime(Struct, frozen=True):
    """One configured runtime."""

    name: str
    path: str
    args: tuple[str, ...] = ()


class UnknownRuntime(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(f"unknown or invalid runtime name: {name}")


class Runtimes:
    """The runtimes of one daemon: built-in ones that are installed, and those of its config."""

    def __init__(self, configured: Mapping[str, OciRuntime], *, default: str = "") -> None:
        self._crun_failure_reason = ""
        self.configure(configured, default)

    def configure(self, configured: Mapping[str, OciRuntime], default: str) -> None:
        """Replace the runtimes by the installed and the configured ones, and set the default.

        An empty `default` means the preferred installed runtime. An earlier `fall_back_from_crun`
        is applied again. Raises Unavailable if there is no runtime, and UnknownRuntime for an
        unknown default.
        """
        available = {
            name: OciRuntime(name, path)
            for name in dependencies.RUNTIME.programs  # the first is preferred
            if (path := dependencies.find_program(name)) is not None
        }
        runtimes = {
            **available,
            **{name: _resolve_path(runtime) for name, runtime in configured.items()},
        }
        if not runtimes:
            raise Unavailable("no OCI runtime found", hint=dependencies.RUNTIME.hint())
        preferred = next(iter(runtimes.values()))
        runc = runtimes.get("runc", preferred)
        aliases = {"crun": preferred, "runc": preferred, **dict.fromkeys(CONTAINERD_NAMES, runc)}
        default_runtime = runtimes.get(default or preferred.name) or aliases.get(default)
        if default_runtime is None:
            raise UnknownRuntime(default)
        self._runtimes = runtimes
        self._aliases = aliases
        self.default = default_runtime.name
        self.fallback_notice = ""
        if self._crun_failure_reason:
            self.fall_back_from_crun(self._crun_failure_reason)

    def get(self, name: str) -> OciRuntime:
        """Return the runtime of this name, or the default for "". Raises UnknownRuntime."""
        runtime = self._runtimes.get(name or self.default) or self._aliases.get(name)
        if runtime is None:
            raise UnknownRuntime(name)
        return runtime

    def list(self) -> dict[str, OciRuntime]:
        """Return the runtimes by `--runtime` name, omitting the obsolete containerd v1 alias."""
        current = {name: self._aliases[name] for name in ("runc", CONTAINERD_NAMES[0])}
        return {**current, **self._runtimes}

    def fall_back_from_crun(self, reason: str) -> None:
        """Record why crun can't run here; if it is the default, switch to runc if installed.

        A switch is logged, and described in `fallback_notice` for `info`.
        """
        self._crun_failure_reason = reason
        if self.default == "crun" and "runc" in self._runtimes:
            self.default = "runc"
            self.fallback_notice = f"runc is used instead of crun: {reason}"
            log.warning(fields("default runtime changed", to="runc", why=reason))


def _resolve_path(runtime: OciRuntime) -> OciRuntime:
    """Return the runtime with its program looked up in PATH, as dockerd does."""
    return replace(runtime, path=shutil.which(runtime.path) or runtime.path)


class RuntimeProgram:
    """A runtime with the state directory of this daemon."""

    def __init__(
        self, path: str, args: tuple[str, ...], root: Path, workers: Workers, *, cgroup: str = ""
    ) -> None:
        """Build the command line; the container's `cgroup` may need the systemd driver."""
        self.name = Path(path).name
        systemd_flags = [scopes.RUNTIME_FLAG] if scopes.is_scope(cgroup) else []
        self.argv = [path, *args, *systemd_flags, "--root", str(root / self.name)]
        self._workers = workers

    async def delete(self, container_id: str, timeout_s: float = CALL_TIMEOUT_S) -> None:
        """Run `delete --force` for the container, logging a failure. Idempotent.

        Raises subprocess.TimeoutExpired.
        """
        await self._workers.run(self._delete, container_id, timeout_s)

    def _delete(self, container_id: str, timeout_s: float) -> None:
        """Run `delete --force`, only logging a failure. Raises subprocess.TimeoutExpired."""
        result = subprocess.run(
            [*self.argv, "delete", "--force", container_id],
            env={"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=timeout_s,
            check=False,
        )
        if result.returncode:
            text = result.stderr.decode(errors="replace").strip()
            log.info(fields("runtime delete", id=container_id, why=text))


def read_version(path: str) -> str:
    """Return the version that the program reports, e.g. "1.8.1"; "" if it doesn't run."""
    tokens = _query_runtime(path, "--version").split()
    return tokens[2] if len(tokens) > 2 and tokens[1] == "version" else ""


def uses_host_kernel(path: str) -> bool:
    """Return whether the runtime is or wraps crun or runc, unlike gVisor and Kata."""
    name = Path(path).name
    if name in {"crun", "runc", "krun"}:  # crun starts a virtual machine if it is named krun
        return name != "krun"
    lines = _query_runtime(path, "--version").splitlines()
    return any(line.startswith(("crun version", "runc version")) for line in lines)


def has_systemd_support(path: str) -> bool:
    """Return whether the runtime has the systemd cgroup driver; crun may be built without."""
    output = _query_runtime(path, "--version")
    return not output.startswith("crun ") or "+SYSTEMD" in output.split()


def read_features(path: str) -> dict[str, Any]:
    """Return the Linux part of a runtime's features; {} if it is too old to list them.

    For crun, "time" is added to the namespaces.
    """
    try:
        features = json.loads(_query_runtime(path, "features"))
        if "run.oci.crun.version" in features.get("annotations", ()):  # crun omits "time"
            features["linux"]["namespaces"].append("time")
        return dict(features["linux"])
    except (ValueError, KeyError, TypeError, AttributeError):
        return {}


def _query_runtime(path: str, argument: str) -> str:
    """Run the runtime with one argument; return its stdout, or "" if it cannot run in time."""
    try:
        result = subprocess.run(
            [path, argument],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=CALL_TIMEOUT_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return result.stdout.decode(errors="replace")
