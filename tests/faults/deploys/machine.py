"""Run commands on the server of one history, inject faults, and record findings."""

import json
import os
import signal
import subprocess
import tempfile
import time
from dataclasses import dataclass
from urllib.parse import urlencode

from faults.deploys.project import HANGING_HOOK
from integration.harness import PATIENCE, SAMPAN, busybox_rootfs, eventually
from integration.updates.test_docker_compose import COMPOSE_2

LIMIT_S = 150  # a command or a change that takes longer hangs
CRASHES = {"kill-client", "kill-daemon", "term-daemon", "reboot"}  # the engine finishes the change
HARMLESS_FAULTS = {"", "backup", "prune"}
STOPS = {"stop", "rm"}
USER_FAULTS = {*STOPS, "rollback", "rollback-now"}  # the user no longer wants the target


@dataclass
class CommandResult:
    status: int
    output: str
    fault: str = ""  # if it came before the command had ended

    @property
    def ending(self):
        return " / ".join(self.output.strip().splitlines()[-3:])


class Machine:
    def __init__(self, server, directory, log):
        self.server = server
        self.directory = directory
        self.findings = []
        self.position = "first up"
        self.fault_count = 0
        self._log = log
        self._outputs = {}  # by running client

    def log(self, text):
        print(time.strftime("%T"), text, file=self._log, flush=True)

    def report(self, invariant, text):
        self.findings.append(f"{self.position}: {invariant}: {text}")
        self.log(f"FINDING {invariant}: {text}")

    def write_project(self, project, name="compose.yaml"):
        """Write a Compose file, and import its missing images."""
        document = project.render()
        for image in {service["image"] for service in document["services"].values()}:
            if self.server.request("GET", f"/images/{image}/json")[0] != 200:
                query = urlencode({"fromSrc": "-", "repo": image, "changes": f"ENV BUILD={image}"})
                self.server.request("POST", f"/images/create?{query}", busybox_rootfs())
        (self.directory / name).write_text(json.dumps(document, indent=1))
        self.log(f"{name}: {project}")

    def spawn(self, *arguments, program=SAMPAN):
        output = tempfile.TemporaryFile("a+")  # noqa: SIM115 - `finish` closes it
        client = subprocess.Popen(
            ["env", "--default-signal=INT", program, *arguments],
            cwd=self.directory,
            env=os.environ | {"DOCKER_HOST": self.server.host, "HOME": str(self.directory)},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )
        self._outputs[client] = output
        return client

    def finish(self, client):
        command = " ".join(map(str, client.args[2:]))
        try:
            client.wait(LIMIT_S * PATIENCE)
        except subprocess.TimeoutExpired:
            client.kill()
            self.report("hang", command)
        with self._outputs.pop(client) as output:
            output.seek(0)
            result = CommandResult(client.wait(), output.read())
        self.log(f"$ {command}   [status {result.status}]\n{result.output}")
        if "Traceback" in result.output:
            self.report("crash", f"{command}: {result.ending}")
        return result

    def kill_clients(self):
        for client in list(self._outputs):
            client.kill()
            self.finish(client)

    def run(self, *arguments, program=SAMPAN):
        return self.finish(self.spawn(*arguments, program=program))

    def run_docker_compose(self, *arguments):
        return self.run(*arguments, program=COMPOSE_2)

    def find_running_change(self):
        return self.server.call("GET", "/sampan/projects/shop/changes")["Running"]

    def list_containers(self):
        return self.server.call("GET", "/containers/json?all=1")

    def has_hanging_hook(self):
        """Return whether the hook of the mode "hook" runs in a container, hidden or not."""
        for path in (self.server.home / "data/containers").iterdir():
            if (
                HANGING_HOOK.encode()
                in self.server.request("GET", f"/containers/{path.name}/top")[1]
            ):
                return True
        return False

    def back_up(self):
        result = self.run(
            "backup", "--to", self.directory.with_name("repository"), "--schedule", "off"
        )
        if result.status:
            self.report("exit", f"the backup fails: {result.ending}")

    def reboot(self):
        self.server.power_off()
        self.server.boot()

    def run_with_fault(self, operation, *arguments):
        """Run a command, and inject the operation's fault if the command lasts long enough."""
        client = self.spawn(*arguments)
        fault = operation.fault
        if fault:
            eventually(lambda: client.poll() is not None or self.find_running_change(), LIMIT_S)
            try:
                client.wait(operation.delay_s)
                fault = ""
            except subprocess.TimeoutExpired:
                self._inject(fault, client)
        result = self.finish(client)
        result.fault = fault
        return result

    def _inject(self, fault, client):
        self.log(f"FAULT {fault} during {self.find_running_change()}")
        self.fault_count += 1
        self.map_faults(client)[fault]()

    def map_faults(self, client):
        return {
            "ctrl-c": lambda: client.send_signal(signal.SIGINT),
            "kill-client": client.kill,
            "kill-daemon": self.server.restart,
            "term-daemon": lambda: self.server.restart(signal.SIGTERM),
            "reboot": self.reboot,
            "backup": self.back_up,
            "prune": lambda: self.run("system", "prune", "-f"),
            "rollback": lambda: self.run("compose", "rollback"),
            "rollback-now": lambda: self.run("compose", "rollback", "--now", "--yes"),
            "stop": lambda: self.run_docker_compose("stop"),
            "rm": lambda: self.run("rm", "-f", self.list_containers()[0]["Names"][0][1:]),
        }
