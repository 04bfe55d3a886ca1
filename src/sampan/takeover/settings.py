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
OWN = frozenset(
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
_VALIDATE_S = 60.0


class RefusedSettings(InvalidArgument):
    def __init__(self, source: Path, target: Path, why: str) -> None:
        super().__init__(f"{source}: {why}", hint=f"edit {target} as needed, then run this again")


class Settings(Struct, frozen=True):
    """The planned daemon.json (`text`, empty for none), and a line about it for the user."""

    text: str
    about: str


def plan_settings(
    source: Path, target: Path, program: list[str], bip: str = "", *, by_systemd: bool = False
) -> Settings:
    """Plan our daemon.json from dockerd's, without writing it.

    Keeps Docker's default bridge address (`bip`) and its cgroup driver, so that monitoring finds
    the containers where they were. Raises RefusedSettings if the engine, `program`, refuses the
    file.
    """
    if target.exists():
        return Settings("", f"{target} already exists and is left unchanged")
    try:
        data = decode_object(source.read_bytes())
    except FileNotFoundError:
        data = {}
    except ValueError as error:
        raise RefusedSettings(source, target, str(error)) from error
    own = sorted(OWN & set(data))
    kept = {key: value for key, value in data.items() if key not in OWN}
    if bip and not kept.get("bridge"):
        kept.setdefault("bip", bip)
    if by_systemd:  # dockerd's default when nothing is configured
        kept.setdefault("exec-opts", ["native.cgroupdriver=systemd"])
    if not kept:
        return Settings("", "Docker has none except its data directories")
    text = json.dumps(kept, indent=2) + "\n"
    if why := _find_refusal(text, program):
        raise RefusedSettings(source, target, why)
    left = f", without {', '.join(own)}" if own else ""
    return Settings(text, f"{source} becomes {target}{left}")


def _find_refusal(text: str, program: list[str]) -> str:
    """Return why `program` rejects the daemon.json `text`; "" if it is valid."""
    with tempfile.NamedTemporaryFile("w", suffix=".json") as trial:
        trial.write(text)
        trial.flush()
        done = subprocess.run(
            [*program, "daemon", "--validate", "--config-file", trial.name],
            check=False,
            capture_output=True,
            timeout=_VALIDATE_S,
        )
    said = done.stderr.decode(errors="replace").strip()
    return said.rpartition(f"{trial.name}: ")[2] if done.returncode else ""


def read_settings(path: Path) -> str:
    """Return the text of a settings file, empty if there is none."""
    return path.read_text() if path.exists() else ""


def write_settings(settings: Settings, target: Path) -> None:
    """Write the planned daemon.json atomically, unless it is empty."""
    if settings.text:
        target.parent.mkdir(parents=True, exist_ok=True)
        write_atomic(target, settings.text.encode(), mode=0o644)


def withdraw_settings(written: Mapping[str, str]) -> None:
    """Remove the settings files that the migration wrote, unless they were changed since.

    With Docker's bridge address, this engine would take the packets of Docker's containers.
    """
    for path, text in written.items():
        with suppress(FileNotFoundError):
            if Path(path).read_bytes() == text.encode():
                Path(path).unlink()
