import os
import subprocess

import pytest

from sampan.engine.containers.views.top import list_processes, select_rows
from sampan.errors import InvalidArgument

OUTPUT = """UID          PID    PPID  C STIME TTY          TIME CMD
root           1       0  0 10:00 ?        00:00:01 /sbin/init splash
root          42       1  0 10:00 ?        00:00:00 sleep 100
"""


def test_rows_of_the_container_keep_the_blanks_of_their_command():
    table = select_rows(OUTPUT, {42})
    assert table.titles[:3] == ("UID", "PID", "PPID")
    assert table.rows == (("root", "42", "1", "0", "10:00", "?", "00:00:00", "sleep 100"),)


def test_output_without_a_pid_column_is_refused():
    with pytest.raises(InvalidArgument, match="PID"):
        select_rows("CMD\nsleep\n", {1})


def test_the_host_ps_is_used():
    table = list_processes("-o pid,comm", {os.getpid()})
    assert table.titles == ("PID", "COMMAND")
    assert table.rows[0][0] == str(os.getpid())


@pytest.mark.parametrize("words", ["-o pid", "o pid,user", "-x", "aux", ""])
def test_container_processes_are_shown_whatever_the_ps_arguments_select(words):
    with subprocess.Popen(["sleep", "60"], user=65534) as process:
        table = list_processes(words, {process.pid})
        process.kill()
    assert len(table.rows) == 1


def test_bad_ps_arguments_are_a_client_error():
    with pytest.raises(InvalidArgument) as failure:
        list_processes("--nosuchoption", {1})
    assert failure.value.message.startswith("ps: error: ")
    assert "\n" not in failure.value.message
