"""Every manager knows the swarm's problems, and each receiver gets them once."""

import pytest

from integration.harness import BUSYBOX, eventually
from integration.recorder.inbox import Inbox
from integration.swarm.faults import Swarm
from integration.swarm.lab import Lab

pytestmark = pytest.mark.timeout(300)


def test_the_leader_opens_and_resolves_swarm_problems():
    with Lab(2, "--recorder", "calm=4s") as lab:
        swarm = Swarm.form(lab, managers=1)
        (leader, worker) = lab.nodes
        swarm.set_heartbeat("1s")

        def find_problem(subject):
            problems = swarm.get(leader, "/sampan/status")["Problems"]
            return next(
                (problem["Text"] for problem in problems if problem["Subject"] == subject), ""
            )

        idle = ("--stop-grace-period=0s", "--no-resolve-image", BUSYBOX, "sleep", "600")
        there = ("--constraint=node.role==worker", "--update-monitor=20s")
        leader.docker("service", "create", "-d", "--name=web", *there, *idle)
        swarm.until_running(leader, "web")
        leader.docker(
            "service", "update", "-d", "--update-failure-action=rollback", "--args=false", "web"
        )
        eventually(lambda: "failed to update" in find_problem("web"))
        eventually(lambda: not find_problem("web"))

        worker.kill()
        assert "went down" in eventually(lambda: find_problem("node node2"))
        assert "0 of 1 running" in eventually(lambda: find_problem("web"))
        worker.start()
        eventually(lambda: not find_problem("node node2") and not find_problem("web"))
        assert "by the swarm" in worker.sampan("why", "web").stdout


def test_a_follower_reports_tasks_of_other_nodes_and_shares_a_receiver():
    with Lab(2, "--recorder", "calm=20s") as lab:
        swarm = Swarm.form(lab, managers=2)
        leader, follower = lab.nodes

        def find_problem(node, subject):
            problems = swarm.get(node, "/sampan/status")["Problems"]
            return "".join(fact["Text"] for fact in problems if fact["Subject"] == subject)

        def create(name, *flags):
            words = "service", "create", "-d", "--no-resolve-image", f"--name={name}", *flags
            leader.docker(*words, BUSYBOX, "false")

        def list_events(path):
            return [alert["event"] for alert in inbox.list_about("dump") if alert["path"] == path]

        def has_sent_all(node):
            return not any(receiver["Waiting"] for receiver in swarm.get(node, "/sampan/alerts"))

        with leader.call(lambda: Inbox(leader.address)) as inbox:
            for node in lab.nodes:
                node.sampan("alerts", "add", f"http://{inbox.host}/shared")
            follower.sampan("alerts", "add", f"http://{inbox.host}/own")
            on_leader = "--constraint=node.hostname==node1"
            create("dump", on_leader, "--mode=replicated-job", "--restart-condition=none")
            assert "on node1" in eventually(lambda: find_problem(follower, "dump"))
            assert "non-zero exit (1)" in follower.sampan("why", "dump").stdout
            assert "with status 1" in find_problem(leader, "dump")
            leader.docker("service", "update", "-d", "--args=true", "dump")
            eventually(lambda: not any(find_problem(node, "dump") for node in lab.nodes))
            inbox.await_one("dump", "resolved", after=1)
            eventually(lambda: all(map(has_sent_all, lab.nodes)))
            assert list_events("/shared") == list_events("/own") == ["problem", "resolved"]

        create("db", "--constraint=node.labels.db==true")
        eventually(lambda: any(task["Status"].get("Err") for task in swarm.tasks(follower, "db")))
        story = follower.sampan("why", "db").stdout
        assert "no node has the label db=true" in story
        assert "sampan node update --label-add db=true NODE" in story

        create("web", on_leader, "--restart-delay=100ms")
        eventually(lambda: "crash loop" in find_problem(follower, "web"))
