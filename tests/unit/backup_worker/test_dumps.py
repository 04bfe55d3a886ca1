"""The presets find the usual images' passwords, and never make one an argument."""

import os
import signal
import subprocess
import threading
from contextlib import suppress
from unittest.mock import Mock

import pytest

from sampan.backup_worker.dumps import DumpFailed, plan_ephemeral_dumps, read_dump, render_command
from sampan.engine.backups.sources import DataUser
from sampan.wire.extensions.labels import BACKUP, BACKUP_DUMP
from support.programs import write_script

SECRET = "s$e `c'r\"et\\"
TOLD = 'echo "$*"; printf %s "$MYSQL_PWD$PGPASSWORD"; cat'
ANN = {"MYSQL_USER": "a", "MYSQL_DATABASE": "shop"}
CASES = [
    ("mysql", "MYSQL_ROOT_PASSWORD", {}, "--user=root"),
    ("mysql", "MYSQL_PASSWORD", {"MYSQL_RANDOM_ROOT_PASSWORD": "1", **ANN}, "--user=a"),
    ("mariadb", "MARIADB_ROOT_PASSWORD", {"MARIADB_RANDOM_ROOT_PASSWORD": ""}, "--user=root"),
    ("postgres", "POSTGRES_PASSWORD", {"POSTGRES_USER": "ann"}, "--username=ann"),
    (
        "postgres",
        "POSTGRESQL_POSTGRES_PASSWORD",
        {"POSTGRESQL_USERNAME": "a"},
        "--username=postgres",
    ),
    ("mongodb", "MONGO_INITDB_ROOT_PASSWORD", {"MONGO_INITDB_ROOT_USERNAME": "a"}, "--username=a"),
    ("mongodb", "MONGODB_ROOT_PASSWORD", {}, "--username=root"),
]


@pytest.mark.parametrize(("preset", "name", "others", "argument"), CASES)
def test_a_password_is_passed_without_being_exposed(tmp_path, preset, name, others, argument):
    for program in ("mariadb-dump", "pg_dumpall", "mongodump"):
        write_script(tmp_path / program, TOLD)
    (tmp_path / "secret").write_text(f"{SECRET}\n")
    for given in ({name: SECRET}, {f"{name}_FILE": str(tmp_path / "secret")}):
        variables = {"PATH": f"{tmp_path}:/usr/bin:/bin", **others, **given}
        told = subprocess.check_output(
            ["sh", "-c", render_command(preset)], env=variables, input=b""
        )
        arguments, password = told.decode().splitlines()[-2:]
        assert (argument in arguments.split(), "password" in arguments) == (True, False)
        assert password == SECRET


@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize("status", [0, 3])
def test_a_pipe_fails_if_its_first_program_does(shell, status):
    command = render_command(f"(echo 'a row'; exit {status}) | cat")
    ended = subprocess.run([shell, "-c", command], capture_output=True, check=False)
    assert (ended.returncode, ended.stdout, ended.stderr) == (status, b"a row\n", b"")


@pytest.mark.parametrize("shell", ["sh", "bash", "busybox sh"])
@pytest.mark.parametrize(
    ("label", "status", "output"),
    [
        ("yes | head -n 2", 0, b"y\ny\n"),
        ("A=1 yes 'a|b&' 2>&1 | tr \"|\" \\; | head -n 1\n", 0, b"a;b&\n"),
        ("sh -c 'exit 3' | cat", 3, b""),
        ("yes | sh -c 'exit 3'", 3, b""),
        ("yes | sh -c 'kill -PIPE $$'", 141, b""),
        ("yes | head -n 1 && echo skipped", 141, b"y\n"),
    ],
)
def test_sigpipe_before_a_last_program_that_succeeds_is_no_failure(shell, label, status, output):
    words = [*shell.split(), "-c", render_command(label)]
    ended = subprocess.run(words, capture_output=True, check=False)
    assert (ended.returncode, ended.stdout) == (status, output)


@pytest.mark.parametrize("shell", ["sh", "bash", "busybox sh"])
@pytest.mark.parametrize(
    ("label", "status"),
    [
        ("echo a; (sleep 60; echo b) &", 1),
        ("sleep 60 | cat & echo a", 1),
        ("echo a & wait # for it", 0),
        ("sleep 60 >/dev/null & echo a", 0),
        ("echo a 2>&1 && (exit 3)", 3),
    ],
)
def test_a_writer_that_keeps_running_in_the_background_fails_the_dump(shell, label, status):
    words = [*shell.split(), "-c", render_command(label)]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(words, **pipes, start_new_session=True) as dump:
        dump.wait()
        with suppress(ProcessLookupError):
            os.killpg(dump.pid, signal.SIGKILL)
        output, said = dump.communicate()
    assert (dump.returncode, output, b"background" in said) == (status, b"a\n", status == 1)


@pytest.mark.parametrize(("labels", "dumped"), [({}, ["db"]), ({BACKUP: "false"}, [])])
def test_an_ephemeral_container_is_dumped_unless_it_is_excluded(labels, dumped):
    user = DataUser(
        "db", {BACKUP_DUMP: "postgres", **labels}, [], is_ephemeral=True, is_running=True
    )
    assert list(plan_ephemeral_dumps([user])) == dumped


def test_a_dump_that_starts_after_its_timeout_is_terminated(tmp_path):
    client = Mock()
    aborted = threading.Event()
    client.post.return_value = {"Id": "late"}
    client.hijack.return_value = Mock(early=b"", stream=Mock(abort=aborted.set, recv=lambda _: b""))
    with subprocess.Popen(["sleep", "20"]) as dump:
        pids = iter([0, 0, 0, dump.pid])
        client.get = lambda _: aborted.wait() and {"Pid": next(pids), "ProcessConfig": {}}
        with pytest.raises(DumpFailed, match="didn't finish within"):
            list(read_dump(client, "db", "postgres", tmp_path, "1ms"))
    assert dump.returncode == -signal.SIGKILL
