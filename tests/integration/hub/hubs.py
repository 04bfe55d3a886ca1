"""A hub as a process of its own, that may be killed and started again with the same root."""

import json
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from programs import program
from unit.hub.running import PASSWORD, RegistryClient, wait_for_server

SAMPAN = Path(sys.executable).with_name("sampan")
POLICY = {"default": [{"type": "insecureAcceptAnything"}]}


class Hub(RegistryClient):
    """`address` stays over restarts."""

    def __init__(self, home: Path, *options: str) -> None:
        self.home = home
        self.root = home / "root"
        self.log = home / "hub.log"
        self._options = options or ("--without-accounts",)
        self.process: subprocess.Popen[bytes] | None = None
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            self.port = probe.getsockname()[1]
        self.address = f"127.0.0.1:{self.port}"
        self._policy = home / "policy.json"
        self._policy.write_text(json.dumps(POLICY))

    def start(self) -> None:
        words = [SAMPAN, "hub", "--root", self.root, "--listen", self.address, *self._options]
        with self.log.open("ab") as out:
            self.process = subprocess.Popen(list(map(str, words)), stdout=out, stderr=out)
        wait_for_server(self.process, self._answers, lambda: self.log.read_text()[-3000:])

    def _answers(self) -> bool:
        with suppress(OSError):
            return self.get("/v2/").status in {200, 401}
        return False

    def stop(self, number: signal.Signals = signal.SIGTERM) -> int:
        if self.process is None:
            return 0
        self.process.send_signal(number)
        status = self.process.wait(60)
        self.process = None
        return status

    def sampan(self, *words: object, stdin: str = "", timeout_s: float = 25):
        """Run `sampan hub WORDS --root ROOT`."""
        return _run(SAMPAN, "hub", *words, "--root", self.root, input=stdin, timeout=timeout_s)

    def add_user(self, *words: str) -> None:
        added = self.sampan("user", "add", "--password-stdin", *words, stdin=PASSWORD)
        assert added.returncode == 0, added.stderr

    def skopeo(self, *words: object, fails: bool = False) -> str:
        """Return skopeo's output, or its complaint if it `fails`."""
        done = _run(program("skopeo"), "--policy", self._policy, *words, timeout=25)
        assert bool(done.returncode) == fails, done.stderr
        return done.stderr if fails else done.stdout


def _run(*words: object, **more) -> subprocess.CompletedProcess[str]:
    command = list(map(str, words))
    return subprocess.run(command, capture_output=True, text=True, check=False, **more)


@contextmanager
def running_hub(home: Path, *options: str) -> Iterator[Hub]:
    """A test may kill it and start it again."""
    found = Hub(home, *options)
    try:
        found.start()
        yield found
    finally:
        found.stop()
