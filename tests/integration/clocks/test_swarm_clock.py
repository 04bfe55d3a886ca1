"""A real manager whose time of day steps, and whose machine is paused."""

import os
import signal
import time

from integration.clocks.stepped import SteppedClock
from integration.swarm.faults import Swarm, until
from integration.swarm.lab import Lab

DAY_S = 86400


def test_neither_a_clock_step_nor_a_pause_restarts_a_task():
    lab = Lab(1)
    (node,) = lab.nodes
    clock = SteppedClock(node.home)
    node.program = clock.program
    with lab:
        swarm = Swarm.form(lab, managers=1)
        swarm.set_heartbeat("1s")
        swarm.serve(node, "web", 2, "--restart-delay=100ms")
        swarm.until_running(node, "web", 2)
        swarm.wait_for_heartbeats()
        before = set(swarm.containers(node, "web"))
        clock.set_ahead(80 * DAY_S)
        until(lambda: "certificate renewed" in node.log.read_text())
        node.docker("kill", before.pop())
        until(lambda: len(swarm.containers(node, "web")) == 2)
        clock.set_ahead(0)
        for _ in range(2):  # the successors of a task that was made in the future
            victim = until(lambda: set(swarm.containers(node, "web")) - before)
            node.docker("kill", *victim)
        paused = until(
            lambda: len(containers := set(swarm.containers(node, "web"))) == 2 and containers
        )
        for number in (signal.SIGSTOP, signal.SIGCONT):
            os.kill(node.process.pid, number)
            time.sleep(4 if number == signal.SIGSTOP else 1.5)
        assert before < set(swarm.containers(node, "web")) == paused
        assert "heartbeat_failure" not in node.log.read_text()
