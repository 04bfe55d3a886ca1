"""Runs one etcd member as a child process of the daemon.

etcd dies with the daemon (PDEATHSIG through setpriv(1)) and is restarted when it exits. Clients
connect on loopback only, and peers at `peer_listen`. `data_dir/member/` exists once the member has
been in a cluster.

With `tls`, all connections use mutual TLS with the cluster's CA. Peer certificates must also name
`swarm-manager`, because workers share the CA. etcd 3.4 cannot require that of clients without
breaking its JSON gateway, but clients are local and only root has the key. etcd reloads its
certificate and key for each connection, and the CA only at startup (`restart`).

The timeouts assume a latency of a few milliseconds between managers. A single member ticks more
slowly, and is restarted before a second member joins (`switch_to_cluster_timing`).
"""

import asyncio
import logging
import re
import socket
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from sampan.errors import Unsupported
from sampan.lib.dependencies import ETCD, SETPRIV, HostDependency
from sampan.lib.log import fields

log = logging.getLogger(__name__)

HEARTBEAT_MS = 50
ELECTION_MS = 300
SINGLE_MEMBER_HEARTBEAT_MS = 150
SINGLE_MEMBER_ELECTION_MS = 750
SINGLE_MEMBER_TIMER_SLACK_NS = 10_000_000
MAX_TXN_OPS = 4096
MAX_REQUEST_BYTES = 16 << 20
QUOTA_BYTES = 2 << 30
MIN_BACKOFF_S = 0.1
MAX_BACKOFF_S = 3.0
STABLE_AFTER_S = 3.0  # an etcd that cannot start exits sooner than this
STOP_TIMEOUT_S = 5.0
LEADER_CHANGE_WINDOW_S = 1.0  # the status may still change this long after etcd logs about a leader
OLDEST_VERSION = (3, 4)
NEWEST_VERSION = (99, 0)
ROLE_NAME = "swarm-manager"  # a DNS name in every manager's certificate
_NON_ERROR_LINE = re.compile(r'\{"level":"(info|warn)"')


class EtcdMissing(Unsupported):
    def __init__(self, dependency: HostDependency = ETCD) -> None:
        super().__init__(
            f"swarm managers need the program {dependency.name}, which isn't installed",
            hint=dependency.hint(),
        )


class NodeTlsFiles(Struct, frozen=True):
    certificate: Path
    key: Path
    ca: Path


class MemberSettings(Struct, frozen=True):
    """The settings of one etcd member.

    `initial_cluster` (name to peer URL) is for its first start.
    """

    name: str
    data_dir: Path
    client_port: int
    peer_listen: str  # host:port, IPv6 in brackets
    peer_advertise: str
    initial_cluster: Mapping[str, str] = field(default_factory=dict)
    joins: bool = False  # joins an existing cluster
    token: str = "sampan"  # noqa: S105 - keeps clusters apart, no secret
    tls: NodeTlsFiles | None = None
    is_alone: bool = False  # the only member when it starts

    @property
    def scheme(self) -> str:
        return "https" if self.tls else "http"

    @property
    def endpoint(self) -> str:
        return f"{self.scheme}://127.0.0.1:{self.client_port}"

    @property
    def peer_url(self) -> str:
        return f"{self.scheme}://{self.peer_advertise}"

    @property
    def has_been_member(self) -> bool:
        """Return whether the data directory holds member state from an earlier run."""
        return (self.data_dir / "member").is_dir()


def find_programs() -> tuple[str, str]:
    """Return the paths of etcd and setpriv. Raises EtcdMissing."""
    for dependency in (ETCD, SETPRIV):
        if not dependency.find():
            raise EtcdMissing(dependency)
    return ETCD.find(), SETPRIV.find()


def find_free_port() -> int:
    """Return a loopback TCP port that is unused at this moment."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return int(probe.getsockname()[1])


async def read_version(program: str) -> tuple[int, int]:
    """Return etcd's major and minor version; NEWEST_VERSION if it can't be read."""
    process = await asyncio.create_subprocess_exec(
        program,
        "--version",
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.DEVNULL,
    )
    try:
        async with asyncio.timeout(STOP_TIMEOUT_S):
            output, _ = await process.communicate()
    except TimeoutError:
        output = b""
    finally:
        await _terminate(process)
    match = re.search(rb"etcd Version: (\d+)\.(\d+)", output)
    return (int(match[1]), int(match[2])) if match else NEWEST_VERSION


def make_arguments(
    settings: MemberSettings,
    *,
    force_new_cluster: bool = False,
    version: tuple[int, int] = OLDEST_VERSION,
) -> list[str]:
    """Build the command-line flags for an etcd of this version.

    A single member gets slower heartbeats and elections. Without `initial_cluster`, the cluster is
    this member alone. TLS flags are added only with `settings.tls`.
    """
    initial = settings.initial_cluster or {settings.name: settings.peer_url}
    options = {
        "name": settings.name,
        "data-dir": settings.data_dir,
        "listen-client-urls": settings.endpoint,
        "advertise-client-urls": settings.endpoint,
        "listen-peer-urls": f"{settings.scheme}://{settings.peer_listen}",
        "initial-advertise-peer-urls": settings.peer_url,
        "initial-cluster": ",".join(f"{name}={url}" for name, url in initial.items()),
        "initial-cluster-state": "existing" if settings.joins else "new",
        "initial-cluster-token": settings.token,
        "heartbeat-interval": SINGLE_MEMBER_HEARTBEAT_MS if settings.is_alone else HEARTBEAT_MS,
        "election-timeout": SINGLE_MEMBER_ELECTION_MS if settings.is_alone else ELECTION_MS,
        "pre-vote": "true",  # a member back from a partition doesn't disturb the leader
        "max-txn-ops": MAX_TXN_OPS,
        "max-request-bytes": MAX_REQUEST_BYTES,
        "quota-backend-bytes": QUOTA_BYTES,
        "auto-compaction-mode": "periodic",
        "auto-compaction-retention": "10m",
        "snapshot-count": 10_000,
        "logger": "zap",
        "log-level": "info",  # elections are logged at this level
        "backend-batch-interval": "1s",  # wakes it less often; its WAL makes writes durable
    }
    args = [f"--{name}={value}" for name, value in options.items()]
    if force_new_cluster:
        args.append("--force-new-cluster")
    return args + (_make_tls_arguments(settings.tls, version) if settings.tls else [])


def _make_tls_arguments(tls: NodeTlsFiles, version: tuple[int, int]) -> list[str]:
    """Return the flags for mutual TLS with clients and peers, as this etcd version names them.

    Peers are verified by the role name `ROLE_NAME`, not by their address.
    """
    # etcd exits on unknown flags. 3.6 added the new name, and 3.7 removed the old name.
    experimental = "" if version >= (3, 6) else "experimental-"
    return [
        f"--cert-file={tls.certificate}",
        f"--key-file={tls.key}",
        f"--trusted-ca-file={tls.ca}",
        "--client-cert-auth",
        f"--peer-cert-file={tls.certificate}",
        f"--peer-key-file={tls.key}",
        f"--peer-trusted-ca-file={tls.ca}",
        "--peer-client-cert-auth",
        f"--peer-cert-allowed-hostname={ROLE_NAME}",
        # Peers are identified by role name, because NAT may change their addresses.
        f"--{experimental}peer-skip-client-san-verification",
    ]


class EtcdProcess:
    """The etcd process of this manager."""

    def __init__(self, settings: MemberSettings) -> None:
        self.settings = settings
        self._process: asyncio.subprocess.Process | None = None
        self._error_lines: deque[str] = deque(maxlen=20)
        self._exit_reason = ""  # output of the last unexpected exit
        self._started_at = self._leader_event_at = 0.0
        self._leader_event = asyncio.Event()

    async def run(self, *, force_new_cluster: bool = False) -> None:
        """Run etcd and restart it with backoff whenever it exits, until cancelled.

        Logs each exit. `force_new_cluster` applies only to the first start. Raises EtcdMissing.
        """
        backoff_s = MIN_BACKOFF_S
        loop = asyncio.get_running_loop()
        while True:
            self._started_at = started_at = loop.time()
            code = await self._run_once(force_new_cluster=force_new_cluster)
            force_new_cluster = False
            self._exit_reason = self.error_output if code > 0 else ""  # not by a signal
            log.warning(fields("etcd ended", status=code, output=self.error_output))
            backoff_s = MIN_BACKOFF_S if loop.time() - started_at > MAX_BACKOFF_S else backoff_s * 2
            await asyncio.sleep(min(backoff_s, MAX_BACKOFF_S))

    @property
    def pid(self) -> int | None:
        """The PID of the etcd process; None while it isn't running."""
        running = self._process is not None and self._process.returncode is None
        return self._process.pid if running and self._process else None

    @property
    def error_output(self) -> str:
        """Return the last lines of etcd's error output, joined into one."""
        return " | ".join(self._error_lines)

    @property
    def failure_reason(self) -> str:
        """Return the error output of etcd's last exit; "" once it has run for `STABLE_AFTER_S`.

        An exit by a signal, or with status 0, has no reason either.
        """
        is_stable = (
            self.pid and asyncio.get_running_loop().time() > self._started_at + STABLE_AFTER_S
        )
        return "" if is_stable else self._exit_reason

    async def wait_for_leader_event(self, timeout_s: float) -> None:
        """Wait up to `timeout_s` until etcd logs about a leader or exits, unless it just did."""
        if asyncio.get_running_loop().time() > self._leader_event_at + LEADER_CHANGE_WINDOW_S:
            self._leader_event.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._leader_event.wait()

    def _record_leader_event(self) -> None:
        """Record a possible leader change, and wake `wait_for_leader_event`."""
        self._leader_event_at = asyncio.get_running_loop().time()
        self._leader_event.set()

    def switch_to_cluster_timing(self) -> bool:
        """Restart etcd with faster timeouts if it ran as a single member; return whether it did."""
        was_alone = self.settings.is_alone
        self.settings = replace(self.settings, is_alone=False)
        if was_alone:
            self.restart()
        return was_alone

    def restart(self) -> None:
        """Terminate etcd; `run` starts it again."""
        if self._process is not None:
            with suppress(ProcessLookupError):
                self._process.terminate()

    async def _run_once(self, *, force_new_cluster: bool) -> int:
        """Run etcd and return its exit status.

        Cancellation terminates the process. Creates the data directory if needed. Raises
        EtcdMissing.
        """
        program, setpriv = find_programs()
        self.settings.data_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
        version = await read_version(program) if self.settings.tls else OLDEST_VERSION
        args = make_arguments(self.settings, force_new_cluster=force_new_cluster, version=version)
        process = self._process = await asyncio.create_subprocess_exec(
            *(setpriv, "--pdeathsig", "KILL", program, *args),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
            # With GOMAXPROCS=1, Go does not wake a second thread on each tick.
            env={
                "PATH": "/usr/bin:/bin",
                **({"GOMAXPROCS": "1"} if self.settings.is_alone else {}),
            },
        )
        log.info(fields("etcd started", pid=process.pid, member=self.settings.name))
        try:
            await self._read_stderr(process)
            return await process.wait()
        finally:
            await _terminate(process)

    async def _read_stderr(self, process: asyncio.subprocess.Process) -> None:
        """Keep etcd's last 20 lines that aren't info or warnings, until its standard error closes.

        Wakes `wait_for_leader_event` when the output mentions a leader, and at EOF.
        """
        assert process.stderr is not None
        self._error_lines.clear()
        while chunk := await process.stderr.read(1 << 16):
            lines = chunk.decode(errors="replace").splitlines()
            self._error_lines.extend(
                _parse_log_line(line) for line in lines if not _NON_ERROR_LINE.match(line)
            )
            if b"leader" in chunk:
                if self.settings.is_alone:
                    _coalesce_timers(process.pid)
                self._record_leader_event()
        self._record_leader_event()


def _coalesce_timers(pid: int) -> None:
    """Let the kernel merge the timers of a process's threads, if it allows that.

    After each of etcd's ticks, Go's runtime takes several naps of 20 µs, each with its own wakeup.
    """
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            Path(f"/proc/{thread.name}/timerslack_ns").write_text(str(SINGLE_MEMBER_TIMER_SLACK_NS))


def _parse_log_line(line: str) -> str:
    """Return "message: error" for a JSON line of etcd's log; any other line is unchanged."""
    try:
        entry = msgspec.json.decode(line, type=dict[str, object])
    except msgspec.DecodeError:
        return line
    return ": ".join(str(entry[part]) for part in ("msg", "error") if part in entry)


async def _terminate(process: asyncio.subprocess.Process) -> None:
    """Terminate the process, and kill it if it doesn't exit in time."""
    if process.returncode is not None:
        return
    with suppress(ProcessLookupError):
        process.terminate()
    exited = asyncio.create_task(process.wait())
    await asyncio.wait([exited], timeout=STOP_TIMEOUT_S)
    with suppress(ProcessLookupError):  # it exited in time
        process.kill()
    await exited
