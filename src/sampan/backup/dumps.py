"""Dump a database with the command in its container's label."""

import shlex
from collections.abc import Iterator
from contextlib import closing

from sampan.client.api import Client
from sampan.errors import Unavailable
from sampan.wire.stdcopy import Demultiplexer, Stream

# The official images take each password from NAME or from the file NAME_FILE.
_READ = 'get() { printenv "$1" || { file=$(printenv "$1_FILE") && cat "$file"; }; }; '
_MYSQL = (
    "MYSQL_PWD=$(get MYSQL_ROOT_PASSWORD || get MARIADB_ROOT_PASSWORD); export MYSQL_PWD; "
    'exec "$(command -v mariadb-dump || echo mysqldump)" '
    "--user=root --all-databases --single-transaction --routines --events"
)
_POSTGRES = (
    "PGPASSWORD=$(get POSTGRES_PASSWORD); export PGPASSWORD; "
    'exec pg_dumpall --username="$(get POSTGRES_USER || echo postgres)"'
)
_MONGODB = (
    'if user=$(get MONGO_INITDB_ROOT_USERNAME); then set -- --username="$user" '
    '--password="$(get MONGO_INITDB_ROOT_PASSWORD)" --authenticationDatabase=admin; fi; '
    'exec mongodump --archive "$@"'
)
_SQLITE = "exec sqlite3 -readonly -bail -cmd '.timeout 60000' {} .dump"
PRESETS = {
    "mysql": _MYSQL,
    "mariadb": _MYSQL,
    "postgres": _POSTGRES,
    "postgresql": _POSTGRES,
    "mongo": _MONGODB,
    "mongodb": _MONGODB,
}


class DumpFailed(Unavailable):
    def __init__(self, status: object, said: bytes) -> None:
        words = " ".join(said.decode(errors="replace").split())
        super().__init__(f"the dump ended with status {status}: {words}")


def render_command(label: str) -> str:
    """Return the shell command for a label: a preset, `sqlite:FILE`, or a command of its own."""
    if label.startswith("sqlite:"):
        return _SQLITE.format(shlex.quote(label.removeprefix("sqlite:")))
    return _READ + PRESETS[label] if label in PRESETS else label


def read_dump(client: Client, container: str, label: str) -> Iterator[bytes]:
    """Run the dump in the container and yield its output. Raises DumpFailed and EngineError."""
    command = ["sh", "-c", render_command(label)]
    wanted = {"Cmd": command, "AttachStdout": True, "AttachStderr": True}
    path = f"/exec/{client.post(f'/containers/{container}/exec', body=wanted)['Id']}"
    frames, said = Demultiplexer(), b""
    with closing(client.post_raw(f"{path}/start", body={})) as response:
        for chunk in response.chunks():
            for stream, payload in frames.feed(chunk):
                if stream == Stream.STDOUT:
                    yield payload
                else:
                    said = (said + payload)[-400:]
    if (status := client.get(f"{path}/json")["ExitCode"]) != 0:
        raise DumpFailed(status, said)
