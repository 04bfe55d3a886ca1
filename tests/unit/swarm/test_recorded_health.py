"""The problems that the recorder finds in a simulated swarm."""

from asyncio import sleep
from types import SimpleNamespace

import pytest

from sampan.recorder.problems import Problems
from sampan.recorder.settings import parse_recorder_settings
from sampan.recorder.swarm import view as swarm_view
from sampan.recorder.swarm import watch as swarm_watch
from sampan.swarm.control.services import start_job
from sampan.swarm.states import NodeState, TaskState
from sampan.wire.recorder.records import SubjectTimeline
from simulation.objects import GLOBAL_JOB, change, job, spec
from simulation.virtual import NANOS

NO_RESTART = {"Condition": "none"}


class Manager:
    """The recorder's polling loop, in virtual time."""

    def __init__(self, swarm, monkeypatch):
        self.now = lambda: swarm.clock.now_ns() / NANOS
        clock = SimpleNamespace(time=self.now, monotonic=self.now, time_ns=swarm.clock.now_ns)
        monkeypatch.setattr(swarm_watch, "time", clock)
        monkeypatch.setattr(swarm_view, "time", clock)
        self.view = swarm_view.ReplicaView(swarm.store, None)
        self.problems = Problems(parse_recorder_settings({}))
        self.restart()

    def restart(self):
        self.watch = swarm_watch.SwarmWatch(parse_recorder_settings({}))
        self.watch.find_view = lambda: self.view

    async def collect_alerts(self, minutes):
        alerts = []
        for _ in range(minutes * 4):
            await sleep(15)
            self.watch.poll()
            for entry in self.watch.take_entries(self.problems.open):
                self.problems.apply(entry, self.now())
            held = self.watch.list_pinned(self.problems.open)
            alerts += self.problems.resolve_recovered(
                [], self.watch.map_outages(), self.now(), held
            )
            alerts += self.problems.resolve_succeeded(self.watch.list_successes())
            alerts += self.problems.announce_due(self.now())
        return [alert.What for alert in alerts]

    async def explain(self, name):
        await sleep(2)
        return self.view.extend_timeline(SubjectTimeline(Subject=self.view.find_subject(name)), 0)


@pytest.mark.parametrize("mode", [job(), job(1, 2), GLOBAL_JOB])
async def test_a_failed_job_is_a_problem_until_a_run_succeeds(swarm, monkeypatch, mode):
    manager = Manager(swarm, monkeypatch)
    swarm.behave(runs_for_s=1)
    dump = await swarm.create(2, Mode=mode, RestartPolicy=NO_RESTART)
    assert await manager.collect_alerts(30) == ["failed"]
    manager.restart()
    await swarm.new_leader()
    assert await manager.collect_alerts(10) == []
    swarm.behave(runs_for_s=900, ends=TaskState.COMPLETE)
    await dump.update(image="fixed")
    assert await manager.collect_alerts(14) == []
    assert await manager.collect_alerts(30) == ["succeeded"]


async def test_a_dismissed_job_is_reported_at_its_next_failure_until_removed(swarm, monkeypatch):
    manager = Manager(swarm, monkeypatch)
    swarm.behave(runs_for_s=1)
    dump = await swarm.create(1, replicas=0)
    hourly = spec(Mode=job(), RestartPolicy=NO_RESTART, Labels={"org.sampan.schedule": "5 * * * *"})
    await change(swarm.store, dump.record, spec=hourly, job=start_job(hourly, swarm.clock.now_ns()))
    assert await manager.collect_alerts(70) == ["failed"]
    manager.problems.dismiss("web", "root")
    manager.restart()
    assert await manager.collect_alerts(30) == []
    assert await manager.collect_alerts(30) == ["failed"]
    await dump.remove()
    assert await manager.collect_alerts(2) == ["was gone"]


async def test_a_slow_crash_loop_is_one_problem(swarm, monkeypatch):
    manager = Manager(swarm, monkeypatch)
    swarm.behave(runs_for_s=25)
    await swarm.create(1)
    assert await manager.collect_alerts(20) == ["failed in a crash loop"]
    swarm.behave()
    assert await manager.collect_alerts(7) == ["recovered"]
    manager.restart()
    assert await manager.collect_alerts(20) == []


async def test_one_failure_of_each_replica_is_only_shown_by_why(swarm, monkeypatch):
    manager = Manager(swarm, monkeypatch)
    swarm.behave(runs_for_s=25)
    await swarm.start(1, replicas=4)
    await sleep(27)
    swarm.behave()
    assert await manager.collect_alerts(5) == []
    story = await manager.explain("web")
    assert (story.Headline.What, story.Now) == ("failed", "4 of 4 running in the swarm")


async def test_a_silenced_job_raises_no_alert(swarm, monkeypatch):
    swarm.behave(runs_for_s=1)
    await swarm.create(1, Mode=job(), Labels={"org.sampan.alerts": "false"})
    assert await Manager(swarm, monkeypatch).collect_alerts(3) == []


def constrain(*rules):
    return {"Placement": {"Constraints": rules}}


def reserve(**amounts):
    return {"Resources": {"Reservations": amounts}}


@pytest.mark.parametrize(
    ("parts", "cause", "fix"),
    [
        (constrain("node.role==worker", "node.labels.db == true"), "label db=true", "add db=true"),
        (constrain("node.labels.db==true") | {"Mode": job()}, "label db=true", "add db=true"),
        (constrain("node.role==master"), "constraint node.role==master", "--constraint-rm"),
        (constrain("node.labels.ssd==1", "node.hostname==node-0"), "all of", "--constraint-rm"),
        (constrain("node.labels.ssd==1"), "drained", "--availability active node-1"),
        (reserve(MemoryBytes=10 << 30) | {"replicas": 2}, "more than 6 GB", "--reserve-memory"),
        (reserve(NanoCPUs=9 * NANOS), "reserves 9 CPUs", "--reserve-cpu"),
        (
            reserve(GenericResources=[{"DiscreteResourceSpec": {"Kind": "gpu", "Value": 1}}]),
            "reserves gpu=1",
            "--generic-resource-rm gpu",
        ),
        ({"Placement": {"MaxReplicas": 1}, "replicas": 2}, "max replicas per node", "service ps"),
    ],
)
async def test_why_explains_a_pending_task_immediately(swarm, monkeypatch, parts, cause, fix):
    await swarm.add_nodes(1)
    [drained] = await swarm.add_nodes(1, ssd="1")
    await swarm.change_node(drained, Availability="drain")
    await swarm.create(**parts)
    story = await Manager(swarm, monkeypatch).explain("web")
    assert cause in story.Headline.Text
    assert fix in story.Advice[0].Command


async def test_why_reports_a_node_that_is_down_immediately(swarm, monkeypatch):
    [node_id] = await swarm.add_nodes(1)
    await swarm.node_state(node_id, NodeState.DOWN)
    story = await Manager(swarm, monkeypatch).explain("node-0")
    assert (story.Headline.What, story.Now) == ("went down", "down, active")
