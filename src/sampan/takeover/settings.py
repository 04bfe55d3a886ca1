"""Convert dockerd's daemon.json to ours, omitting dockerd's own paths and storage settings.

A setting that the engine rejects is never dropped silently, because it may be a security control
such as `authorization-plugins`. The user must then write the file.
"""

import json
import subprocess
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.lib.atomicfile import write_atomic
from sampan.lib.text.textfile import decode_object

# Settings that two engines can't share, or that describe dockerd's own storage.
DOCKERD_ONLY_KEYS = frozenset(
    {
        "config-file",
        "containerd",
        "containerd-namespace",
        "containerd-plugin-namespace",
        "data-root",
        "exec-root",
        "graph",
        "group",
        "hosts",
        "pidfile",
        "storage-driver",
        "storage-opts",
        "userland-proxy-path",
    }
)
_VALIDATE_TIMEOUT_S = 60.0


class SettingsRejected(InvalidArgument):
    def __init__(self, source: Path, target: Path, reason: str) -> None:
        super().__init__(
            f"{source}: {reason}", hint=f"edit {target} as needed, then run this again"
        )


class PlannedDaemonConfig(Struct, frozen=True):
    """The planned daemon.json (`text`, empty for none), and a line about it for the user."""

    text: str
    summary: str


def plan_settings(
    source: Path,
    target: Path,
    program: list[str],
    bip: str = "",
    *,
    uses_systemd_cgroups: bool = False,
) -> PlannedDaemonConfig:
    """Plan our daemon.json from dockerd's, without writing it; plan none if `target` exists.

    Keeps Docker's default bridge address (`bip`) and its cgroup driver, so that monitoring finds
    the containers where they were. Raises SettingsRejected if `source` is malformed or the engine,
    `program`, refuses the file.
    """
    if target.exists():
        return PlannedDaemonConfig("", f"{target} already exists and is left unchanged")
    try:
        data = decode_object(source.read_bytes())
    except FileNotFoundError:
        data = {}
    except ValueError as error:
        raise SettingsRejected(source, target, str(error)) from error
    dropped_keys = sorted(DOCKERD_ONLY_KEYS & set(data))
    config = {key: value for key, value in data.items() if key not in DOCKERD_ONLY_KEYS}
    if bip and not config.get("bridge"):
        config.setdefault("bip", bip)
    if uses_systemd_cgroups:  # dockerd's default when nothing is configured
        config.setdefault("exec-opts", ["native.cgroupdriver=systemd"])
    if not config:
        return PlannedDaemonConfig("", "Docker has none except its data directories")
    text = json.dumps(config, indent=2) + "\n"
    if reason := _find_validation_error(text, program):
        raise SettingsRejected(source, target, reason)
    suffix = f", without {', '.join(dropped_keys)}" if dropped_keys else ""
    return PlannedDaemonConfig(text, f"{source} becomes {target}{suffix}")


def _find_validation_error(text: str, program: list[str]) -> str:
    """Return why `program` rejects the daemon.json `text`; "" if it is valid."""
    with tempfile.NamedTemporaryFile("w", suffix=".json") as temp_file:
        temp_file.write(text)
        temp_file.flush()
        result = subprocess.run(
            [*program, "daemon", "--validate", "--config-file", temp_file.name],
            check=False,
            capture_output=True,
            timeout=_VALIDATE_TIMEOUT_S,
        )
    stderr = result.stderr.decode(errors="replace").strip()
    return stderr.rpartition(f"{temp_file.name}: ")[2] if result.returncode else ""


def read_settings(path: Path) -> str:
    """Return the text of a settings file, empty if there is none."""
    return path.read_text() if path.exists() else ""


def write_settings(settings: PlannedDaemonConfig, target: Path) -> None:
    """Write the planned daemon.json atomically, unless it is empty."""
    if settings.text:
        target.parent.mkdir(parents=True, exist_ok=True)
        write_atomic(target, settings.text.encode(), mode=0o644)


def remove_written_settings(written: Mapping[str, str]) -> None:
    """Remove the settings files that the migration wrote, unless they were changed since.

    With Docker's bridge address, this engine would take the packets of Docker's containers.
    """
    for path, text in written.items():
        with suppress(FileNotFoundError):
            if Path(path).read_bytes() == text.encode():
                Path(path).unlink()
