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
_PACKAGED = "/usr/bin/sampan"
_COMMAND_S = 300.0  # a slow machine compiles all of the program at its first start


@dataclass(frozen=True, slots=True)
class Init:
    """An init system: its files (name in the package, path, mode) and its commands."""

    name: str
    files: tuple[tuple[str, str, int], ...]
    after_writing: tuple[str, ...]
    enabling: tuple[tuple[str, ...], ...]


SYSTEMD = Init(
    "systemd",
    (
        ("sampan.service", "etc/systemd/system/sampan.service", 0o644),
        ("sampan.socket", "etc/systemd/system/sampan.socket", 0o644),
    ),
    ("systemctl", "daemon-reload"),
    (("systemctl", "enable", "--now", "sampan.socket", "sampan.service"),),
)
OPENRC = Init(
    "OpenRC",
    (("sampan.openrc", "etc/init.d/sampan", 0o755),),
    (),
    (("rc-update", "add", "sampan", "default"), ("rc-service", "sampan", "start")),
)

USER_SYSTEMD = Init(  # its file is below the user's configuration directory
    "systemd",
    (("sampan-rootless.service", "systemd/user/sampan.service", 0o644),),
    ("systemctl", "--user", "daemon-reload"),
    (("systemctl", "--user", "enable", "--now", "sampan.service"),),
)


class NoInit(Unsupported):
    def __init__(self) -> None:
        super().__init__(
            "neither systemd nor OpenRC is on this machine",
            hint="run `sampan daemon` from this machine's service manager",
        )


def detect(root: Path = Path("/")) -> tuple[Init, bool]:
    """Return the machine's init system, and whether it runs (not in a chroot or an image).

    Raises NoInit.
    """
    if (root / "run/systemd/system").is_dir():
        return SYSTEMD, True
    if (root / "run/openrc").is_dir():
        return OPENRC, True
    for init, program in ((SYSTEMD, "systemctl"), (OPENRC, "openrc-run")):
        if shutil.which(program):
            return init, False
    raise NoInit


def find_own_command(argument_zero: str, interpreter: str) -> list[str]:
    """Return the command that starts this program. Symlinks are kept: they outlast upgrades."""
    path = shutil.which(argument_zero)
    if path is None or argument_zero.endswith(".py"):
        return [interpreter, "-m", "sampan.cli"]
    return [str(Path(path).absolute())]


def render_file(name: str, command: Sequence[str]) -> str:
    """Return a packaged service file, with `command` instead of /usr/bin/sampan."""
    text = resources.files("sampan.setup").joinpath(f"units/{name}").read_text()
    program, *more = command
    if name.endswith(".openrc"):
        arguments = " ".join([*more, "daemon"])
        text = text.replace('command_args="daemon ', f'command_args="{arguments} ')
        return text.replace(f'"{_PACKAGED}"', f'"{program}"')
    return text.replace(f"{_PACKAGED} ", " ".join([*map(_quote, command), ""]))


def _quote(word: str) -> str:
    """Escape a word for systemd's ExecStart= (systemd.syntax(7))."""
    word = word.replace("%", "%%")
    return f'"{word}"' if " " in word else word


def write(init: Init, command: Sequence[str], root: Path = Path("/")) -> list[Path]:
    """Write the service's files that are missing or differ, and return their paths."""
    written = []
    for name, place, mode in init.files:
        path = root / place
        text = render_file(name, command)
        in_force = path if path.exists() else root / place.replace("etc/", "usr/lib/")  # the .deb's
        if in_force.exists() and in_force.read_text() == text:
            continue
        path.parent.mkdir(parents=True, exist_ok=True)
        write_atomic(path, text.encode(), mode=mode)
        written.append(path)
    return written


def ensure_group() -> bool:
    """Create the group whose members may use the socket; return whether it was missing."""
    try:
        grp.getgrnam(GROUP)
    except KeyError:
        adding = ["groupadd", "--system"] if shutil.which("groupadd") else ["addgroup", "-S"]
        run([*adding, GROUP])
        return True
    return False


def run(command: Sequence[str]) -> None:
    """Run a command. Raises Internal with its output if it fails."""
    try:
        done = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=_COMMAND_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Internal(f"{' '.join(command)}: {error}") from error
    if done.returncode:
        said = done.stdout.decode(errors="replace").strip()
        raise Internal(f"{' '.join(command)}: {said or done.returncode}")
