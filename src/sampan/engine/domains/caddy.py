"""Run Caddy: as `nobody`, outliving the daemon, and independent of the distribution's setup.

    <data-root>/domains/caddy/    its working directory, by which the next daemon finds it
        Caddyfile  own/           written by the engine; own/ has copies of custom certificates
        ways/  waiting.sock       the replicas (upstreams.py), and where requests wait (dispatch.py)
        entry.sock                challenges and health checks of a swarm (entry_server.py)
        reloading                 exists while a reload is prepared (reloads.py)
        account.new/              exists while an ACME account is created (accounts.py)
        storage/                  Caddy's: certificates, accounts and its own CA
        run/                      Caddy's: its admin socket and its logs

Caddy doesn't run as the user `caddy`: a second Caddy of the same user could silently share its
ports. All methods block.
"""

import logging
import os
import re
import select
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from sampan.engine.domains.caddyfile import ADMIN, HOME, STORAGE, CaddyProgram
from sampan.engine.domains.reloads import holding_connections
from sampan.engine.domains.targets import WEB_PORTS
from sampan.engine.domains.upstreams import RELOADING_LINK, make_readable_directory
from sampan.errors import Unavailable
from sampan.lib import dependencies
from sampan.lib.atomicfile import write_atomic
from sampan.lib.log import fields
from sampan.linux import libc
from sampan.network.ports.portmap import PortBindFailed, bind_port, find_listener

log = logging.getLogger(__name__)

NOBODY = 65534
CANDIDATE_FILE = "candidate"  # the file that Caddy validates
_AS_NOBODY = (
    *(f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", "--no-new-privs"),
    *("--inh-caps=-all,+net_bind_service", "--ambient-caps=+net_bind_service"),
)
_INHERITED_ENV_NAMES = (
    "PATH",
    "HTTPS_PROXY",
    "https_proxy",
    "NO_PROXY",
    "no_proxy",
    "SSL_CERT_FILE",
)
_COMMAND_TIMEOUT_S = 60
_STOP_TIMEOUT_S = 3
# Connections move between listeners at a reload, which the kernel does well only for plain TCP.
_CADDY_ENVIRONMENT = {"HOME": f"{HOME}/run", "GODEBUG": "multipathtcp=0"}
_PACKAGED_CADDYFILE = Path("/etc/caddy/Caddyfile")
_WELCOME_PAGE = ":80 { root * /usr/share/caddy file_server }"


class CaddyCommandError(Unavailable):
    """A Caddy command failed; the message is the error line of its output."""


class Caddy:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._versions: dict[str, tuple[int, ...]] = {}

    def find_pid(self) -> int:
        """Return the pid of this engine's Caddy, whichever daemon has started it; 0 for none."""
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # it has exited
                if (process / "cwd").readlink() == self.directory:
                    argv = (process / "cmdline").read_bytes().split(b"\0")
                    if f"{HOME}/Caddyfile".encode() in argv and {b"run", b"start"} & set(argv):
                        return int(process.name)
        return 0

    def inspect_program(self) -> CaddyProgram:
        """Return the installed Caddy's major and minor version, or (0,) if it can't be parsed.

        Cached by the program's path and mtime. Raises Unavailable.
        """
        program = _get_program(dependencies.CADDY)
        key = f"{program} {Path(program).stat().st_mtime_ns}"
        if key not in self._versions:
            match = re.match(r"v?(\d+)\.(\d+)", self._run("version"))
            self._versions[key] = (int(match[1]), int(match[2])) if match else (0,)
        return CaddyProgram(key, self._versions[key])

    def prepare(self) -> None:
        """Create Caddy's directories and chown its files, which a restore may have written.

        The files below `storage` and `run` become owned by `nobody`; symlinks are not followed.
        """
        make_caddy_directory(self.directory)
        make_readable_directory(self.directory / "own")
        for name in (STORAGE, "run"):
            (self.directory / name).mkdir(mode=0o700, exist_ok=True)
            for _, _, files, dir_fd in os.fwalk(self.directory / name):  # follows no symlink
                os.fchown(dir_fd, NOBODY, NOBODY)
                for file in files:
                    os.chown(file, NOBODY, NOBODY, dir_fd=dir_fd, follow_symlinks=False)

    def validate(self, text: str) -> None:
        """Write the configuration to the candidate file; raise CaddyCommandError if invalid."""
        self._run("validate", *self._write_config(CANDIDATE_FILE, text))

    def start(self, text: str) -> None:
        """Write the Caddyfile, start Caddy, and wait until it serves.

        First disables the distribution's caddy.service if that only serves its welcome page, and
        removes a stale admin socket and reload marker. Raises Unavailable (port taken, Caddy
        failed) and PortBindFailed.
        """
        _disable_welcome_page()
        for port in WEB_PORTS:
            _check_port_free(port)
        for name in ("run/admin.sock", RELOADING_LINK):
            (self.directory / name).unlink(missing_ok=True)
        self._run("start", *self._write_config("Caddyfile", text))
        log.info(fields("caddy.started"))

    def reload(self, text: str) -> None:
        """Write the Caddyfile and force a reload, which retries all certificate orders.

        New connections are held during the reload. Raises CaddyCommandError.
        """
        options = self._write_config("Caddyfile", text)
        with holding_connections(self.directory, NOBODY):
            self._run("reload", *options, "--address", ADMIN, "--force")
        log.info(fields("caddy.reloaded"))

    def stop(self) -> None:
        """Stop Caddy if it is running: SIGTERM, then SIGKILL after a few seconds."""
        if not (pid := self.find_pid()):
            return
        with suppress(ProcessLookupError), open(libc.pidfd_open(pid)) as process:  # noqa: PTH123
            poller = select.poll()
            poller.register(process, select.POLLIN)
            for signum in (signal.SIGTERM, signal.SIGKILL):
                libc.pidfd_send_signal(process.fileno(), signum)
                if poller.poll(_STOP_TIMEOUT_S * 1000):
                    break
        log.info(fields("caddy.stopped"))

    def _write_config(self, name: str, text: str) -> tuple[str, ...]:
        """Write a configuration, and return the options that name it."""
        write_atomic(self.directory / name, text.encode(), mode=0o644, durable=False)
        return "--config", f"{HOME}/{name}", "--adapter", "caddyfile"

    def _run(self, subcommand: str, *args: str) -> str:
        """Run a Caddy subcommand as `nobody`, with a minimal environment, and return its output.

        The output goes to start.log or command.log, which a started Caddy keeps open. Raises
        CaddyCommandError, or Unavailable on a timeout or a missing program.
        """
        program = [
            _get_program(dependencies.SETPRIV),
            *_AS_NOBODY,
            _get_program(dependencies.CADDY),
        ]
        environment = {
            name: os.environ[name] for name in _INHERITED_ENV_NAMES if name in os.environ
        }
        path = self.directory / ("start.log" if subcommand == "start" else "command.log")
        with path.open("wb") as output:
            try:
                status = subprocess.run(
                    [*program, subcommand, *args],
                    cwd=self.directory,
                    env=environment | _CADDY_ENVIRONMENT,
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    start_new_session=True,
                    timeout=_COMMAND_TIMEOUT_S,
                    check=False,
                ).returncode
            except subprocess.TimeoutExpired as error:
                raise Unavailable(
                    f"caddy {subcommand} took more than {_COMMAND_TIMEOUT_S} s"
                ) from error
        text = path.read_text(errors="replace")
        if status:
            raise CaddyCommandError(
                _find_reason(text) or f"caddy {subcommand} exited with status {status}"
            )
        return text


def make_caddy_directory(directory: Path) -> None:
    """Create Caddy's directory inside a parent that only root can enter."""
    directory.parent.mkdir(mode=0o700, exist_ok=True)
    directory.parent.chmod(0o700)
    make_readable_directory(directory)


def _find_reason(output: str) -> str:
    """Return the first line that is not a JSON log entry, or else the last, without "Error: "."""
    plain = (line for line in output.splitlines() if line and not line.startswith("{"))
    return next(plain, output.strip().rpartition("\n")[2]).removeprefix("Error: ")


def _get_program(dependency: dependencies.HostDependency) -> str:
    """Return the path of a required program. Raises Unavailable if it is missing."""
    if not (program := dependency.find()):
        raise Unavailable(f"{dependency.name} is missing", hint=dependency.hint())
    return program


def _check_port_free(port: int) -> None:
    """Raise Unavailable if a listener has the port, and PortBindFailed if binding it fails."""
    if owner := find_listener("tcp", port):
        hint = "systemctl disable --now caddy" if owner.startswith("caddy ") else ""
        raise Unavailable(f"port {port} is taken by {owner}", hint=hint)
    try:
        bind_port("tcp", "0.0.0.0", port).close()
    except OSError as error:
        raise PortBindFailed("tcp", "0.0.0.0", port, (error.strerror or "").lower()) from error


def _disable_welcome_page() -> None:
    """Disable the service that Caddy's package has started, if it only shows its welcome page.

    It is also stopped. Failures are ignored.
    """
    # `_check_port_free` then reports the conflict.
    with suppress(OSError, subprocess.SubprocessError):
        match = re.fullmatch(r"caddy \(pid (\d+)\)", find_listener("tcp", WEB_PORTS[0]))
        if not match or "/caddy.service\n" not in Path(f"/proc/{match[1]}/cgroup").read_text():
            return
        tokens = re.sub(r"#.*", "", _PACKAGED_CADDYFILE.read_text(errors="replace")).split()
        command = Path(f"/proc/{match[1]}/cmdline").read_bytes()
        if " ".join(tokens) == _WELCOME_PAGE and command.endswith(
            bytes(_PACKAGED_CADDYFILE) + b"\0"
        ):
            log.info(fields("caddy.disabling_welcome_page", unit="caddy.service"))
            argv = ["systemctl", "disable", "--now", "caddy.service"]
            subprocess.run(argv, check=True, capture_output=True, timeout=_COMMAND_TIMEOUT_S)
