"""Install the engine as a service: systemd's two units, or OpenRC's script.

    /etc/systemd/system/sampan.service   the daemon, on the socket that systemd hands over
    /etc/systemd/system/sampan.socket    /run/sampan.sock, for root and the group sampan
    /etc/init.d/sampan                   the same for OpenRC; the daemon makes its socket itself
    ~/.config/systemd/user/sampan.service   a rootless engine

The files come with the package (setup/units) and name /usr/bin/sampan; the written files name the
running program instead. Writing is idempotent and starts nothing.
"""

import grp
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from importlib import resources
from pathlib import Path

from sampan.errors import Internal, Unsupported
from sampan.lib.atomicfile import write_atomic

GROUP = "sampan"
_PACKAGED_PATH = "/usr/bin/sampan"
_COMMAND_TIMEOUT_S = 300.0  # a slow machine compiles all of the program at its first start


@dataclass(frozen=True, slots=True)
class InitSystem:
    """An init system: its files (name in the package, path, mode) and its commands."""

    name: str
    files: tuple[tuple[str, str, int], ...]
    reload_command: tuple[str, ...]
    enable_commands: tuple[tuple[str, ...], ...]


SYSTEMD = InitSystem(
    "systemd",
    (
        ("sampan.service", "etc/systemd/system/sampan.service", 0o644),
        ("sampan.socket", "etc/systemd/system/sampan.socket", 0o644),
    ),
    ("systemctl", "daemon-reload"),
    (("systemctl", "enable", "--now", "sampan.socket", "sampan.service"),),
)
OPENRC = InitSystem(
    "OpenRC",
    (("sampan.openrc", "etc/init.d/sampan", 0o755),),
    (),
    (("rc-update", "add", "sampan", "default"), ("rc-service", "sampan", "start")),
)

USER_SYSTEMD = InitSystem(  # its file is below the user's configuration directory
    "systemd",
    (("sampan-rootless.service", "systemd/user/sampan.service", 0o644),),
    ("systemctl", "--user", "daemon-reload"),
    (("systemctl", "--user", "enable", "--now", "sampan.service"),),
)


class NoInitSystem(Unsupported):
    def __init__(self) -> None:
        super().__init__(
            "neither systemd nor OpenRC is on this machine",
            hint="run `sampan daemon` from this machine's service manager",
        )


def detect_init(root: Path = Path("/")) -> tuple[InitSystem, bool]:
    """Return the machine's init system, and whether it runs (not in a chroot or an image).

    Raises NoInitSystem.
    """
    if (root / "run/systemd/system").is_dir():
        return SYSTEMD, True
    if (root / "run/openrc").is_dir():
        return OPENRC, True
    for init, program in ((SYSTEMD, "systemctl"), (OPENRC, "openrc-run")):
        if shutil.which(program):
            return init, False
    raise NoInitSystem


def find_own_command(argv0: str, interpreter: str) -> list[str]:
    """Return the command that starts this program: its absolute path, or `python -m sampan.cli`.

    Symlinks are kept: they outlast upgrades.
    """
    path = shutil.which(argv0)
    if path is None or argv0.endswith(".py"):
        return [interpreter, "-m", "sampan.cli"]
    return [str(Path(path).absolute())]


def render_file(name: str, command: Sequence[str]) -> str:
    """Return a packaged service file, with `command` instead of /usr/bin/sampan."""
    text = resources.files("sampan.setup").joinpath(f"units/{name}").read_text()
    program, *args = command
    if name.endswith(".openrc"):
        arguments = " ".join([*args, "daemon"])
        text = text.replace('command_args="daemon ', f'command_args="{arguments} ')
        return text.replace(f'"{_PACKAGED_PATH}"', f'"{program}"')
    return text.replace(f"{_PACKAGED_PATH} ", " ".join([*map(_quote, command), ""]))


def _quote(argument: str) -> str:
    """Escape a word for systemd's ExecStart= (systemd.syntax(7))."""
    argument = argument.replace("%", "%%")
    return f'"{argument}"' if " " in argument else argument


def write_service_files(
    init: InitSystem, command: Sequence[str], root: Path = Path("/")
) -> list[Path]:
    """Write the service's files that are missing or differ, and return their paths.

    A missing file isn't written if the package's unit in /usr/lib has the same text.
    """
    written = []
    for name, relative_path, mode in init.files:
        path = root / relative_path
        text = render_file(name, command)
        # The .deb installs its units in /usr/lib.
        effective = path if path.exists() else root / relative_path.replace("etc/", "usr/lib/")
        if effective.exists() and effective.read_text() == text:
            continue
        path.parent.mkdir(parents=True, exist_ok=True)
        write_atomic(path, text.encode(), mode=mode)
        written.append(path)
    return written


def ensure_group() -> bool:
    """Create the group whose members may use the socket; return whether it was missing.

    Raises Internal if the command fails.
    """
    try:
        grp.getgrnam(GROUP)
    except KeyError:
        command = ["groupadd", "--system"] if shutil.which("groupadd") else ["addgroup", "-S"]
        run_command([*command, GROUP])
        return True
    return False


def run_command(command: Sequence[str]) -> None:
    """Run a command. Raises Internal if it fails, can't be started or takes over five minutes."""
    try:
        result = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=_COMMAND_TIMEOUT_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Internal(f"{' '.join(command)}: {error}") from error
    if result.returncode:
        output = result.stdout.decode(errors="replace").strip()
        raise Internal(f"{' '.join(command)}: {output or result.returncode}")
