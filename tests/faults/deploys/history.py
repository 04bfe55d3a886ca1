"""Play one history on a server of its own."""

import shutil
import tempfile
from contextlib import ExitStack
from pathlib import Path

from faults.apps.server import RebootableServer
from faults.deploys.generation import Operation
from faults.deploys.invariants import Invariants
from faults.deploys.machine import Machine
from faults.deploys.operations import Operations
from faults.deploys.writer import Writer
from faults.outcome import Outcome, check_log
from integration.updates.test_other_writers import list_problems


def play_history(project, operations, log_path):
    """Perform the operations, which are by index, and return the Outcome."""
    outcome = Outcome()
    with ExitStack() as stack:
        directory = Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="sampan-deploys-")), "shop"
        )
        directory.mkdir()
        server = stack.enter_context(RebootableServer().running(busybox=False))
        stack.callback(shutil.copy, server.log, log_path.with_suffix(".daemon.log"))
        stack.enter_context(server.running_authority())
        machine = Machine(server, directory, stack.enter_context(log_path.open("w")))
        stack.callback(machine.kill_clients)
        writer = Writer(server)
        try:
            _play(project, operations, machine, writer)
        except AssertionError as error:
            machine.report("abandoned", error)
        check_log(server, outcome)
    return summarize(outcome, operations, machine, writer)


def summarize(outcome, operations, machine, writer):
    outcome.faults += machine.findings
    outcome.figures.update(
        {
            "operations": len(operations),
            "faults": machine.fault_count,
            "acknowledged writes": len(writer.acknowledged),
        }
    )
    return outcome


def perform_all(performer, operations, machine, writer):
    performer.perform(Operation("deploy_same"))
    assert not machine.findings, "the first deploy has failed"
    with writer.running():
        for index, operation in [*operations.items(), ("last", Operation("deploy_same"))]:
            machine.position = f"operation {index} ({operation})"
            machine.log(f"===== {machine.position}")
            performer.perform(operation)


def _play(project, operations, machine, writer):
    invariants = Invariants(machine, writer, is_plain=project.style == "plain")
    perform_all(Operations(project, machine, writer, invariants), operations, machine, writer)
    machine.run("compose", "-p", "shop", "down", "-v", "--remove-orphans")
    invariants.await_settled()
    server = machine.server
    networks = [
        network for network in server.call("GET", "/networks") if network["Name"].startswith("shop")
    ]
    if left := machine.list_containers() or networks or server.call("GET", "/volumes")["Volumes"]:
        machine.report("leftover", f"after down -v: {left}")
    if problems := [subject for subject in list_problems(server) if subject.endswith(" of shop")]:
        machine.report("status", f"after down: {problems}")
