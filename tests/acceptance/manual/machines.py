"""The machines on which a page's steps run: a server, a laptop beside it, and a new server.

Each server is a set of namespaces (machine.sh) with the usual paths, so that outputs are those of a
real one. They share /mnt/backups. Every name below example.com leads to the machine itself.
"""

import json
import os
import re
import shlex
import subprocess
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

import trustme

from integration.harness import PATIENCE, ROOT, SAMPAN, busybox_rootfs
from integration.leftovers import remains, tag_of
from support.programs import TOOLS, program, write_script

SERVICES = {  # a page that has the text gets the service
    "org.sampan.domain:": "authority",
    "mailtos://": "mail",
    "chat.example.com": "chat",
    "s3.example.com": "s3",
    "registry.example.com": "registry",
    "ssh://": "ssh",
    "sftp:": "ssh",
}
_HOSTS = "www shop staging admin smtp chat monitor hub s3 registry storage server"
_NAMES = ["example.com", *(f"{host}.example.com" for host in _HOSTS.split())]
_LAPTOP = "mount --rbind laptop /mnt; mount -t tmpfs tmpfs /run; export HOME=/mnt/ann"


class World:
    """Starts each machine when a step first needs it."""

    def __init__(self, folder, page, zone, ending):
        self._folder = folder
        self._services = {service for text, service in SERVICES.items() if text in page}
        self._ending = ending
        self._holders = {}
        self._write_outside()
        programs = (folder / "bin", SAMPAN.parent, TOOLS, os.environ["PATH"], "/usr/sbin")
        self._variables = {
            "PATH": ":".join(map(str, programs)),
            "CLONE": str(ROOT),
            "COMPOSE": program("docker-compose"),
            "CURL_CA_BUNDLE": str(folder / "trusted.pem"),
            "LANG": "C.UTF-8",
            "CURL_HOME": str(folder),
            "TZ": zone,
        }

    def _write_outside(self):
        folder = self._folder
        (folder / "backups").mkdir()
        (folder / ".curlrc").write_text("no-progress-meter\nmax-time = 30\n")  # as on a terminal
        (folder / "busybox.tar").write_bytes(busybox_rootfs())
        (folder / "hosts").write_text(f"127.0.0.1 localhost server {' '.join(_NAMES)}\n")
        write_script(folder / "bin/systemctl", '[ "$1" = reload ] && kill -HUP $(cat /run/$2.pid)')
        authority = trustme.CA()
        authority.cert_pem.write_to_path(folder / "trusted.pem")
        pem = str(folder / "outside.pem")
        authority.issue_cert("127.0.0.1", *_NAMES).private_key_and_cert_chain_pem.write_to_path(pem)
        pebble = {"certificate": pem, "privateKey": pem, "httpPort": 80, "tlsPort": 443}
        pebble |= {"listenAddress": ":14000", "managementListenAddress": ":15000"}
        pebble["certificateValidityPeriod"] = 90 * 86400
        (folder / "pebble.json").write_text(json.dumps({"pebble": pebble}))

    @contextmanager
    def _running(self, home):
        home.mkdir()
        words = ["unshare", "--mount-proc", "--net", "--uts", "--pid", "--kill-child", "bash"]
        with subprocess.Popen(
            [*words, Path(__file__).with_name("machine.sh"), *self._services],
            cwd=home,
            env=self._variables | {"HOME": str(home / "home")},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as holder:
            assert holder.stdout.readline(), (home / "machine.log").read_text()
            yield holder
        assert remains(home, tag_of(home / "data"), set(), set()) == []

    def start(self, step):
        """Start a step where the last one of its place has ended. Return it and its output file."""
        home = self._folder / ("new" if step.place == "new" else "server")
        if home not in self._holders:
            self._holders[home] = self._ending.enter_context(self._running(home))
        spaces = f"/proc/{self._holders[home].pid}/ns"
        words = ["nsenter", f"--pid={spaces}/pid_for_children", f"--mount={spaces}/mnt"]
        words += [f"--net={spaces}/net", f"--uts={spaces}/uts"]
        state = shlex.quote(str(self._folder / f"shell-{step.place}"))
        lines = [f"cd {shlex.quote(str(home))}", f"export OUTSIDE={shlex.quote(str(self._folder))}"]
        if step.place == "laptop":
            words += ["unshare", "--mount"]
            lines.append(_LAPTOP)
        lines += ["cd", f"[ ! -e {state} ] || . {state}", "set -o pipefail"]
        lines += [f"save() {{ export -p; printf 'cd %q' \"$PWD\"; }} >{state}", "trap save EXIT"]
        output = self._folder / ("endless" if step.is_endless else "output")
        with output.open("w") as file:
            process = subprocess.Popen(
                [*words, "bash", "-c", "\n".join([*lines, step.command])],
                env=self._variables | {"HOME": str(home / "home")},
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
            )
        return process, output


@contextmanager
def open_world(folder, page, zone="UTC"):
    """Yield a function that runs a step, and returns its exit status and its output."""
    started = []
    data_root = re.compile(rf"{re.escape(str(folder))}/\w+/data\b")  # where that link leads

    def run(step, patience_s):
        deadline = time.monotonic() + patience_s * PATIENCE
        process, output = world.start(step)
        started.append(process)
        while True:
            status = 0 if step.is_endless else process.wait(300 * PATIENCE)
            result = (status, data_root.sub("/var/lib/sampan", output.read_text()))
            may_change = step.is_endless or step.only_reads
            if step.fits(*result) or not may_change or time.monotonic() > deadline:
                return result
            time.sleep(0.3)
            if not step.is_endless:
                process, output = world.start(step)

    try:
        with ExitStack() as ending:
            world = World(folder, page, zone, ending)
            yield run
    finally:
        for process in started:  # they have ended with their machine
            process.wait()
