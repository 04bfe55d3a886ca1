"""A project directory whose compose.yaml runs under Compose, and then as an atomic stack."""

import json
import os
import shlex
import subprocess
import sys
import threading
from contextlib import contextmanager
from itertools import count

from integration.harness import SAMPAN
from integration.swarm.faults import until


class StackProject:
    def __init__(self, node, directory):
        self.directory = directory
        self.name = directory.name
        self.environment = {**os.environ, "DOCKER_HOST": node.host}
        self.deploy_words = ("stack", "deploy", "--atomic", "-c", "compose.yaml", self.name)

    def start(self, *words):
        return subprocess.Popen(
            [SAMPAN, *words],
            cwd=self.directory,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def run(self, *words, status=0):
        """Run `sampan`, check its exit status, and return all of its output."""
        with self.start(*words) as process:
            try:
                output = process.communicate()[0]
            finally:
                process.kill()
        sys.stdout.write(f"$ sampan {shlex.join(words)}\n{output}")  # shown if the test fails
        assert process.returncode == status, output
        return output

    def deploy(self, *flags, status=0):
        return self.run(*self.deploy_words, *flags, status=status)

    def list_releases(self):
        """Return the history, newest first."""
        output = self.run("stack", "history", "--format", "json", self.name)
        return [json.loads(line) for line in output.splitlines() if line.startswith("{")]

    def write(self, name, text):
        (self.directory / name).write_text(text)


@contextmanager
def writing(write, interval_s=0.3):
    """Call `write(name)` throughout the block, and yield the acknowledged names. None may fail."""
    acknowledged = []
    failures = []
    stopped = threading.Event()

    def run():
        for number in count():
            name = f"write{number}"
            try:
                write(name)
                acknowledged.append(name)
            except Exception as error:  # noqa: BLE001 - reported after the block
                failures.append(f"{name}: {error!r}")
            if stopped.wait(interval_s):
                return

    thread = threading.Thread(target=run)
    thread.start()
    try:
        until(lambda: acknowledged or failures)
        yield acknowledged
    finally:
        stopped.set()
        thread.join()
    sys.stdout.write(f"{len(acknowledged)} writes were acknowledged\n")
    assert not failures
