"""`sampan run` while it stays: signals, the detach keys, and a client that is killed."""

import os
import pty
import signal
import subprocess
import time
from contextlib import contextmanager

from integration.engine.scenes import list_states
from integration.harness import BUSYBOX, SAMPAN

TRAPPING = "trap 'exit 9' USR1; echo ready; while :; do sleep 0.1; done"


@contextmanager
def staying(engine, *words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE):
    argv = [SAMPAN, "-H", engine.host, "run", *words]
    with subprocess.Popen(argv, stdin=stdin, stdout=stdout, stderr=subprocess.STDOUT) as process:
        try:
            yield process
        finally:
            process.kill()


def test_signals_are_forwarded_to_the_container(engine):
    with staying(engine, "--rm", BUSYBOX, "sh", "-c", TRAPPING) as client:
        assert client.stdout.readline() == b"ready\n"
        client.send_signal(signal.SIGUSR1)
        assert client.wait(60) == 9
    assert engine.docker("ps", "-aq").stdout == ""


def test_a_killed_client_leaves_the_container_running(engine, cleaned):
    with staying(engine, "--name", "left", BUSYBOX, "sh", "-c", TRAPPING) as client:
        assert client.stdout.readline() == b"ready\n"
    time.sleep(0.2)
    assert engine.docker("ps", "--format", "{{.Names}}").stdout == "left\n"


def test_the_detach_keys_detach_from_a_terminal(engine, cleaned):
    ours, theirs = pty.openpty()
    with staying(engine, "-it", "--name", "term", BUSYBOX, stdin=theirs, stdout=theirs) as client:
        os.write(ours, b"echo $((40 + 2))\r")
        received = b""
        while b"42\r\n" not in received:
            received += os.read(ours, 1000)
        os.write(ours, b"\x10\x11")
        assert client.wait(60) == 0
    os.close(ours)
    os.close(theirs)
    assert list_states(engine) == {"term": "running"}
