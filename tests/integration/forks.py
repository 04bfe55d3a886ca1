"""Start `sampan` quickly: most of a start is imports, which a fork of a loaded program saves.

As a program, this module loads the modules of one verb and answers each line of its input:
a command by the pid of a fork that runs it, a pid by that fork's exit status. A fork has the
caller's environment and folder, but the namespaces and limits that the first caller had. A daemon
of another machine enters that machine's namespaces.
"""

import atexit
import gc
import importlib
import io
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from contextlib import suppress
from functools import cache
from pathlib import Path
from tempfile import NamedTemporaryFile

from sampan.linux import libc

SAMPAN = Path(sys.executable).with_name("sampan")
_MODULES = {
    "daemon": ("sampan.daemon.main", "sampan.daemon.wiring", "sampan.daemon.lazy_wiring"),
    "hub": ("sampan.hub.main", "sampan.hub.wiring", "sampan.hub.extras"),
    "compose": (
        "sampan.cli.commands.compose.main",
        "sampan.cli.commands.compose.up",
        "sampan.compose.load.files",
        "sampan.compose.load.load",
    ),
    "build": ("sampan.cli.building.run",),
    "job": ("sampan.cli.commands.jobs",),
    "flags": (  # no verb: the commands that tests/contract/cli compares
        "ipaddress",
        "sampan.cli.commands.containers.run",
        "sampan.cli.commands.services.subcommands",
        "sampan.cli.runflags.body",
        "sampan.cli.serviceflags.creation",
        "sampan.cli.serviceflags.update",
        "sampan.lib.go.gotime",
    ),
}
_CLONE_NEWUTS = 0x4000000
_started = {"daemon", "hub"}  # their real starts have tests of their own
_asking = threading.Lock()


def launch(words, log, *, may_fork=True):
    """Start `sampan daemon` or `sampan hub`, with its output appended to the file `log`."""
    words = [str(word) for word in words]
    if _choose_fork(words) and may_fork:
        return Fork(words, [os.devnull, log, log], Path.cwd(), os.environ)
    with log.open("ab") as out:
        return subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=out, stderr=out)


def fork_elsewhere(words, log, namespaces, *, hostname="", **variables):
    """Fork `sampan daemon` into other namespaces; return None if it must be the real program."""
    words = [str(word) for word in words]
    if not _choose_fork(words):
        return None
    return Fork(words, [os.devnull, log, log], "/", os.environ | variables, (namespaces, hostname))


def run_client(words, environment, *, stdin=b"", folder=None, timeout=None):
    """Run any program to its end, and return its status and its output as text."""
    words = [str(word) for word in words]
    if not stdin and _choose_fork(words):
        done = _run_fork(words, environment, folder or Path.cwd(), timeout)
    else:
        options = {"env": environment, "input": stdin, "cwd": folder, "timeout": timeout}
        done = subprocess.run(words, check=False, capture_output=True, **options)
    done.stdout = done.stdout.decode(errors="replace")
    done.stderr = done.stderr.decode(errors="replace")
    return done


def _choose_fork(words):
    """Return whether a fork may run the command.

    The first of each client's verb is the real program, and so is all that a script starts.
    """
    verb = "".join(words[1:2])
    if words[0] != str(SAMPAN) or verb not in _MODULES or "PYTEST_CURRENT_TEST" not in os.environ:
        return False
    is_first = verb not in _started
    _started.add(verb)
    return not is_first


def _run_fork(words, environment, folder, timeout):
    with NamedTemporaryFile() as output, NamedTemporaryFile() as errors:
        fork = Fork(words, [os.devnull, output.name, errors.name], folder, environment)
        try:
            fork.wait(timeout)
        finally:
            fork.kill()
        return subprocess.CompletedProcess(words, fork.returncode, output.read(), errors.read())


class Fork:
    """A forked program, with the methods of a `Popen`."""

    def __init__(self, args, streams, folder, environment, machine=None, *, kind=""):
        self.args = args
        self.returncode = None
        self._kind = kind or args[1]
        self.pid = self._ask([args, streams, folder, dict(environment), machine])

    def _ask(self, request):
        with _asking:
            parent = _start_parent(self._kind)
            print(json.dumps(request, default=str), file=parent.stdin, flush=True)
            return int(parent.stdout.readline())

    def wait(self, timeout=None):
        if self.returncode is None:  # until its parent is asked, the pid stays the fork's
            with io.FileIO(libc.pidfd_open(self.pid)) as process, select.epoll() as ends:
                ends.register(process, select.EPOLLIN)
                if not ends.poll(timeout):
                    raise subprocess.TimeoutExpired(self.args, timeout)
            self.returncode = self._ask(self.pid)
        return self.returncode

    def poll(self):
        with suppress(subprocess.TimeoutExpired):
            return self.wait(0)
        return None

    def send_signal(self, number):
        if self.returncode is None:
            os.kill(self.pid, number)

    def terminate(self):
        self.send_signal(signal.SIGTERM)

    def kill(self):
        self.send_signal(signal.SIGKILL)


@cache
def _start_parent(kind):
    words = [sys.executable, "-P", __file__, kind]
    parent = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    atexit.register(parent.communicate)
    return parent


def _enter(namespaces, hostname):
    for path in namespaces:
        with Path(path).open("rb") as namespace:
            libc.setns(namespace.fileno(), 0)
    if hostname:
        libc.unshare(_CLONE_NEWUTS)
        socket.sethostname(hostname)


def _become(words, streams, folder, environment, machine):
    if machine:
        _enter(*machine)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for number, path in enumerate(streams):
        with Path(path).open("ab" if number else "rb") as file:
            os.dup2(file.fileno(), number)
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    time.tzset()
    sys.argv = words
    sys.exit(entry())


if __name__ == "__main__":
    from sampan.cli.main import entry

    signal.signal(signal.SIGINT, signal.SIG_IGN)  # interrupted tests still end their forks
    for name in _MODULES[sys.argv[1]]:
        importlib.import_module(name)
    gc.freeze()
    for request in map(json.loads, sys.stdin):
        if isinstance(request, int):
            answer = os.waitstatus_to_exitcode(os.waitpid(request, 0)[1])
        elif not (answer := os.fork()):
            _become(*request)
        os.write(1, b"%d\n" % answer)
