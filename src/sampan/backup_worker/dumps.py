"""Dump a database with the command in its container's label, within a time limit.

The dump's PID is recorded in the work directory, so that cleanup can kill the dump even after the
job itself was killed.
"""

import os
import re
import shlex
import signal
import threading
import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from sampan.client.api import Client
from sampan.engine.backups.model import read_record, write_record
from sampan.engine.backups.sources import DataUser
from sampan.engine.containers.kinds import AUTO_REMOVE, TASK, choose_kind
from sampan.errors import Unavailable
from sampan.lib.go.goduration import parse_duration_ns
from sampan.linux.pidfd import read_start_tick
from sampan.wire.execs import ExecInspect
from sampan.wire.extensions.labels import BACKUP, BACKUP_DUMP, TASK_LABEL
from sampan.wire.stdcopy import Demultiplexer, Stream

_PID_FILE = "dump.json"
_SLOT_PATTERN = r"(\d+|[0-9a-z]{25})"  # a global service's slot is the node ID
_LATE_START_GRACE_S = 10  # a dump that starts this long after its timeout is still found and killed
_KILL_ROUNDS = 20  # rounds of killing a dump's leaf processes, before its main process

# `get` sets `value` to the first of the variables that is set, or to the file that NAME_FILE names.
# The names are those of the official images and of Bitnami's. No password may become an argument.
_GET_ENV_FUNCTION = r"""get() {
  for name; do
    eval "value=\$$name file=\$${name}_FILE"
    [ -n "$value" ] || [ -z "$file" ] || value=$(cat "$file")
    [ -z "$value" ] || return 0
  done
  return 1
}"""
# For a non-root user, mysqldump 9 finds nothing with --all-databases and can't read tablespaces.
# A dump that sets GTIDs can't be loaded into its own server.
# MariaDB's image keeps a random password for its `healthcheck` accounts in the data directory. So
# the accounts table comes first, between statements that keep the loading server's own accounts.
_MYSQL = """
if get MARIADB_RANDOM_ROOT_PASSWORD MYSQL_RANDOM_ROOT_PASSWORD MARIADB_ROOT_PASSWORD_HASH; then
  get MARIADB_USER MYSQL_USER && user=$value && get MARIADB_DATABASE MYSQL_DATABASE ||
    { echo the password of root is unknown: set MYSQL_USER and MYSQL_DATABASE >&2; exit 1; }
  set -- --user="$user" --no-tablespaces --databases "$value"
  get MARIADB_PASSWORD MYSQL_PASSWORD
else
  set -- --user=root --all-databases --flush-privileges
  get MARIADB_ROOT_PASSWORD MYSQL_ROOT_PASSWORD
  if accounts=$(MYSQL_PWD=$value mariadb-dump --user=root mysql global_priv 2>/dev/null); then
    echo "USE mysql;
CREATE TEMPORARY TABLE own_healthcheck AS SELECT * FROM global_priv
  WHERE User = 'healthcheck' AND Host IN ('localhost', '127.0.0.1', '::1');"
    printf '%s\\n' "$accounts" 'REPLACE INTO global_priv SELECT * FROM own_healthcheck;'
    set -- "$@" --ignore-table=mysql.global_priv
  fi
fi
MYSQL_PWD=$value exec "$(command -v mariadb-dump || echo mysqldump)" \
  --single-transaction --routines --events --loose-set-gtid-purged=OFF "$@" """
# A database with clients can't be dropped, and psql would continue and duplicate each row.
_POSTGRES = r"""
cat <<'END'
\set ON_ERROR_STOP on
DO $$ BEGIN IF EXISTS (SELECT 1 FROM pg_stat_activity WHERE client_port IS NOT NULL
  AND datname IS NOT NULL AND pid <> pg_backend_pid() AND backend_start < now() - interval '2 s')
THEN RAISE 'nothing was loaded: stop the other clients of this server first'; END IF; END $$;
\set ON_ERROR_STOP off
END
get POSTGRESQL_POSTGRES_PASSWORD && user= || {
  get POSTGRES_USER POSTGRESQL_USERNAME; user=$value; get POSTGRES_PASSWORD POSTGRESQL_PASSWORD; }
PGPASSWORD=$value exec pg_dumpall --clean --if-exists --username="${user:-postgres}" """
_MONGODB = """
get MONGO_INITDB_ROOT_USERNAME MONGODB_ROOT_USER; user=${value:-root}
get MONGO_INITDB_ROOT_PASSWORD MONGODB_ROOT_PASSWORD &&
  set -- --username="$user" --authenticationDatabase=admin
exec mongodump --archive "$@" <<END  # with a user but no password, it reads one
$value
END"""
_SQLITE = "exec sqlite3 -readonly -bail -cmd '.timeout 60000' {} .dump"
# Without pipefail, `pg_dump | gzip` succeeds whenever gzip does. Debian 12's sh lacks the option.
_PIPEFAIL_WRAPPER = """script={}
if (set -o pipefail) 2>/dev/null; then set -o pipefail
elif command -v bash >/dev/null; then exec bash --posix -O xpg_echo -o pipefail -c "$script"; fi
eval "$script" """
# A shell command without lists, groups, substitutions, comments or here-documents.
_SIMPLE_COMMAND = r"""(?:\\.|'[^']*'|"(?:\\.|[^"\\`(])*"|>&|>(?![|&])|[^|&;>(){}`#'"\\\n])+"""
_SIGPIPE_STATUS = 128 + signal.SIGPIPE
_SIGPIPE_HINT = (
    "a program wrote to a pipe whose reader had exited (SIGPIPE). "
    "If that is expected, write `(PROGRAM || true) | ...` in the label"
)
# An exec's output ends with its first process. A new child needs a moment to redirect its own.
_BACKGROUND_CHECK = """
status=$?
set +u
writes() { [ -n "$!" ] && [ "/proc/$!/fd/1" -ef "/proc/$$/fd/1" ]; }
if writes && { sleep 1; writes; }; then
  echo 'a program in the background may still write: add "wait", or redirect its output' >&2
  exit 1
fi
exit $status"""
PRESETS = {"mysql": _MYSQL, "mariadb": _MYSQL, "postgres": _POSTGRES, "mongodb": _MONGODB}


class DumpFailed(Unavailable):
    """The dump command failed or timed out."""


class PlannedDump(msgspec.Struct, frozen=True):
    """The container in which a dump runs, and the value of its dump label."""

    container: str
    label: str


def plan_ephemeral_dumps(users: list[DataUser]) -> dict[str, PlannedDump]:
    """Return by name the dumps of tasks and `--rm` containers, whose definitions aren't saved.

    Skips containers that aren't running, have no dump label or opt out of backups. A task's dump is
    named SERVICE.SLOT, so that it keeps its name when the task is replaced.
    """
    dumps = {}
    for user in users:
        label = user.labels.get(BACKUP_DUMP)
        if not label or not user.is_running or user.labels.get(BACKUP) == "false":
            continue
        kind = choose_kind(user.labels, auto_remove=user.is_ephemeral)
        if kind is TASK:
            name = user.name.removesuffix(f".{user.labels[TASK_LABEL]}")
            dumps[name] = PlannedDump(user.name, label)
        elif kind is AUTO_REMOVE:
            dumps[user.name] = PlannedDump(user.name, label)
    return dumps


def find_service_dump(names: Collection[str], service: str) -> str | None:
    """Return the name of a swarm service's dump, or None unless it has exactly one."""
    matches = [
        name for name in names if re.fullmatch(rf"{re.escape(service)}\.{_SLOT_PATTERN}", name)
    ]
    return matches[0] if len(matches) == 1 else None


def render_command(label: str) -> str:
    """Return the shell command for a label: a preset, `sqlite:FILE`, or a custom command.

    A custom pipeline runs with `pipefail`. A custom command with `&` fails if its background
    process can still write to the dump.
    """
    if label.startswith("sqlite:"):
        return _SQLITE.format(shlex.quote(label.removeprefix("sqlite:")))
    if label in PRESETS:
        return _GET_ENV_FUNCTION + PRESETS[label]
    is_forking = re.search(r"(?<![&<>])&(?!&)", label)
    script = _allow_sigpipe(label)
    if is_forking:
        script = f"eval {shlex.quote(script)}{_BACKGROUND_CHECK}"
    return _PIPEFAIL_WRAPPER.format(shlex.quote(script)) if "|" in label else script


def _allow_sigpipe(script: str) -> str:
    """Rewrite a plain pipeline so that SIGPIPE is a failure only in its last command.

    In `yes | tool export`, `yes` normally exits on SIGPIPE. Any other script is returned unchanged.
    """
    if not re.fullmatch(rf"{_SIMPLE_COMMAND}(?:\|{_SIMPLE_COMMAND})+", script.strip()):
        return script
    *writers, last = re.findall(_SIMPLE_COMMAND, script.strip())
    check = f"status=$?; [ $status = {_SIGPIPE_STATUS} ] || exit $status"
    return "|".join([*(f"( ( {writer} ); {check} )" for writer in writers), last])


def read_dump(
    client: Client, container: str, label: str, work_dir: Path, limit: str
) -> Iterator[bytes]:
    """Run the label's dump command in the container and yield its stdout.

    Records the PID in `work_dir`, and kills the dump when the generator is closed. Raises
    DumpFailed on a nonzero exit status or after the duration `limit`, and EngineError.
    """
    command = ["sh", "-c", render_command(label)]
    exec_config = {"Cmd": command, "AttachStdout": True, "AttachStderr": True}
    path = f"/exec/{client.post(f'/containers/{container}/exec', body=exec_config)['Id']}"

    def inspect() -> ExecInspect:
        return msgspec.convert(client.get(f"{path}/json"), ExecInspect)

    raw = client.hijack(f"{path}/start", body={})
    frames = Demultiplexer()
    stderr_tail = b""
    limit_s = parse_duration_ns(limit) / 1e9
    timer = threading.Timer(limit_s, raw.stream.abort)
    deadline = time.monotonic() + limit_s
    timer.start()
    try:
        start_deadline = deadline + _LATE_START_GRACE_S
        while (
            not (exec_state := inspect()).Pid
            and exec_state.ExitCode is None
            and time.monotonic() < start_deadline
        ):
            time.sleep(0.01)  # the engine responds before the process exists
        if start_tick := exec_state.Pid and read_start_tick(exec_state.Pid):
            write_record(work_dir / _PID_FILE, [exec_state.Pid, start_tick])
        chunk = raw.early or raw.stream.recv(1 << 16)
        while chunk:
            for stream, payload in frames.feed(chunk):
                if stream == Stream.STDOUT:
                    yield payload
                else:
                    stderr_tail = (stderr_tail + payload)[-400:]
            chunk = raw.stream.recv(1 << 16)
        if time.monotonic() >= deadline:
            raise DumpFailed(f"the dump didn't finish within {limit} (--max-dump)")
        if (status := inspect().ExitCode) != 0:
            detail = " ".join(stderr_tail.decode(errors="replace").split())
            if status == _SIGPIPE_STATUS:
                detail = f"{_SIGPIPE_HINT}. {detail}".strip()
            raise DumpFailed(f"the dump exited with status {status}: {detail}")
    finally:
        timer.cancel()
        raw.stream.close()
        kill_dump(work_dir)


def kill_dump(work_dir: Path) -> None:
    """Kill the recorded dump if it is still running, and delete the record.

    Children are killed before their parents: as PID 1, PostgreSQL treats a killed orphan as a
    crash.
    """
    pid, start_tick = read_record(work_dir / _PID_FILE, list[int]) or (0, 0)
    for rounds_left in range(_KILL_ROUNDS, -1, -1):
        if not pid or read_start_tick(pid) != start_tick:
            break
        for leaf in _list_leaf_processes(pid) if rounds_left else [pid]:
            with suppress(ProcessLookupError):
                os.kill(leaf, signal.SIGKILL)
        time.sleep(0.05)
    (work_dir / _PID_FILE).unlink(missing_ok=True)


def _list_leaf_processes(pid: int) -> list[int]:
    """Return the process's descendants that have no children; the process itself if it has none."""
    children = []
    with suppress(FileNotFoundError, ProcessLookupError):
        for path in Path(f"/proc/{pid}/task").glob("*/children"):
            children += path.read_text().split()
    return [leaf for child in children for leaf in _list_leaf_processes(int(child))] or [pid]
