"""Enumerate small projects, commands and faults, and run the real step logic on model containers.

Each step fails in turn. Ctrl-C, `stop` and a crash come before and after each step and each write,
and a second crash follows during the recovery. tests/integration/updates/crashes does the
same with a real daemon.
"""

import asyncio
import itertools
from collections import Counter

import msgspec
import pytest

from sampan.deploys.model import CancelMode, ChangeProgress
from sampan.deploys.references import map_units
from sampan.deploys.steps import MAX_ATTEMPTS, StepKind, plan_steps
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.deploys.model import ChangeIntent
from sampan.engine.deploys.outcome import (
    ReplicaStatus,
    explain_rollback_risk,
    finalize_entry,
    list_partially_applied,
    needs_rollback,
)
from sampan.errors import Conflict
from sampan.wire.containers import CreateRequest, HostSettings
from sampan.wire.projects.deploys import (
    ContainerTemplate,
    DeployTarget,
    ServiceHooks,
    TargetAction,
    TargetContainer,
    TargetDependency,
    TargetService,
)
from sampan.wire.projects.replacement import (
    ChangeState,
    DataRollbackRequest,
    JobVersion,
    ProjectChange,
    ReplacedContainer,
    RollbackRecord,
)

KINDS = ("plain", "volume", "replicas", "migration", "hook", "sharer", "job")
COMMANDS = ("up", "auto-update", "rollback", "rollback --with-data")


def define_service(name, action, needs=(), replicas=1, owner="", **settings):
    host = HostSettings(NetworkMode=owner and f"container:{owner}-0")
    config = CreateRequest(Labels={"com.docker.compose.service": name}, HostConfig=host)
    containers = [
        TargetContainer(
            Name=f"{name}-{number}",
            Id=f"old {name}-{number}",
            Action=action,
            Template=ContainerTemplate(Config=config),
        )
        for number in range(replicas)
    ]
    dependencies = [TargetDependency(Service=other) for other in needs]
    return TargetService(Name=name, Containers=containers, DependsOn=dependencies, **settings)


def define_change(kinds, command):
    """Return the change of a project in which each service depends on the one before it."""
    is_rollback = command.startswith("rollback")
    with_data = command.endswith("data")
    services = []
    for index, kind in enumerate(kind for kind in kinds if kind != "job"):
        action = TargetAction.RECREATE if with_data or kind == "migration" else TargetAction.REPLACE
        hooks = [TargetContainer(Name="hook", Action=TargetAction.CREATE)]
        service = define_service(
            f"{kind}{index}",
            action,
            needs=[earlier.Name for earlier in services[-1:]],
            replicas=2 if kind == "replicas" else 1,
            IsMigration=kind == "migration",
            IsChecked=command != "auto-update",
            WantsSnapshot=kind == "volume" and not is_rollback,
            Hooks=ServiceHooks(PreStart=hooks if kind == "hook" and command == "up" else []),
        )
        services.append(service)
        if kind == "sharer":
            services.append(define_service(f"side{index}", action, owner=service.Name))
    jobs = [JobVersion(Name="nightly")] if "job" in kinds else []
    target = DeployTarget(Services=services, Jobs=jobs, IsAtomic=not is_rollback)
    entry = ProjectChange(
        Number=2,
        Id="change",
        Time=0,
        Command=command.split()[0],
        Replaced=[
            ReplacedContainer(
                Id=member.Id, Name=member.Name, Images=[], Config=member.Template.Config
            )
            for member in target.containers
        ],
        Jobs=jobs,
        Rollback=RollbackRecord(Releases={}) if is_rollback else None,
    )
    return ChangeIntent(
        key="shop",
        entry=entry,
        target=target,
        can_roll_back=target.IsAtomic,
        data=DataRollbackRequest(Changes={}) if with_data else None,
        stop_first=tuple(
            service.Name for service in services if service.Name.startswith(("volume", "sharer"))
        ),
    )


class Model:
    """Containers and a disk. `events` maps the number of a point to "crash" or a CancelMode."""

    def __init__(self, intent, failing="", events=None):
        self.intent = intent
        self.failing = failing
        self.events = events or {}
        self.points = 0
        self.disk = msgspec.json.encode(ChangeProgress())
        self.succeeded = []
        self.migrations = Counter()
        self.replicas = {
            member.Name: ReplicaStatus(member.Id, not service.IsMigration, True)
            for service in intent.target.Services
            for member in service.Containers
        }

    async def finish(self):
        """Run the change, with a new daemon after each crash, and return its history entry."""
        self.has_crashed = True
        while self.has_crashed:
            self.has_crashed = False
            progress = msgspec.json.decode(self.disk, type=ChangeProgress)
            self.run = ChangeRun(self.intent, progress, self.save)
            self.daemon = asyncio.create_task(self.run.run_steps(self.perform))
            await asyncio.wait([self.daemon])
        self.daemon.result()
        return finalize_entry(self.run, self.intent.entry, self.replicas)

    async def pass_point(self):
        if not self.has_crashed:
            self.points += 1
            event = self.events.get(self.points)
            if event == "crash":
                self.has_crashed = True
                self.daemon.cancel()
            elif event:
                await self.run.cancel(event, "the user asked")
        if self.has_crashed:
            await asyncio.Future()

    async def save(self, run):
        await self.pass_point()
        self.disk = msgspec.json.encode(run.progress)
        await self.pass_point()

    async def perform(self, run, step):
        await self.pass_point()
        if step.id == self.failing:
            raise Conflict("it failed")
        if step.kind is StepKind.RESTORE_DATA:
            self.replicas = {
                name: ReplicaStatus(old.id, False, True) for name, old in self.replicas.items()
            }
        elif step.service:
            self.change_service(run, step, run.get_service(step.service))
        self.succeeded.append(step.id)
        await self.pass_point()

    def change_service(self, run, step, service):
        if step.kind is StepKind.PRE_START or (step.kind is StepKind.START and service.IsMigration):
            if not run.is_repeated(step):
                self.migrations[step.id] += 1
            elif not self.migrations[step.id]:
                raise Conflict("its result is unknown")
        members = list(service.Containers)
        if step.kind is StepKind.REPLACE:
            for sharer, owner in map_units(run.target).items():
                members += run.get_service(sharer).Containers if owner == service.Name else ()
            if service.Name in self.intent.stop_first:
                run.progress.stopped_first.add(members[0].Id)
                self.disk = msgspec.json.encode(run.progress)
        if step.kind in {StepKind.CREATE, StepKind.START, StepKind.REPLACE}:
            has_started = step.kind is not StepKind.CREATE
            for member in members:
                assert step.kind is not StepKind.START or self.replicas[member.Name].id == "new"
                self.replicas[member.Name] = ReplicaStatus(
                    "new", has_started and not service.IsMigration, has_started
                )


async def check(intent, failing="", events=None):
    """Run one case, check the invariants, and return the model."""
    model = Model(intent, failing, events)
    entry = await model.finish()
    case = (failing, events, model.succeeded, model.run.progress)
    assert set(model.run.progress.failures.values()) <= {"it failed", "its result is unknown"}, case
    new = {name for name, replica in model.replicas.items() if replica.id == "new"}
    lasting = [replica for name, replica in model.replicas.items() if "migration" not in name]
    is_at_target = new == model.replicas.keys() and all(replica.is_running for replica in lasting)
    is_at_target &= not intent.target.Jobs or StepKind.SWITCH_JOBS in model.succeeded
    is_reported = list_partially_applied([entry]) and (entry.Behind or entry.Unstarted)

    assert is_at_target or not (new or model.migrations) or is_reported, case
    assert is_at_target or entry.State is not ChangeState.DONE, case
    assert {former.Name for former in entry.Replaced} == new, case
    assert max(model.migrations.values(), default=0) <= (0 if intent.entry.Rollback else 1), case
    if needs_rollback(model.run, [entry]) and not explain_rollback_risk([entry]):
        assert not model.migrations, case
        assert not [name for name in new if name.startswith(("volume", "sharer", "side"))], case
    if not (model.run.progress.failures or model.run.progress.cancel):
        assert entry.State is ChangeState.DONE, case
    if StepKind.SNAPSHOT in model.run.steps and model.succeeded:
        assert model.succeeded[0] == StepKind.SNAPSHOT, case
    if intent.data and failing.startswith(("start", "check")):  # the other services start anyway
        down = {name.partition("-")[0] for name in entry.Unstarted} - {"job nightly"}
        assert down <= {failing.split()[1]}, case
    return model


async def check_all_faults(kinds, command):
    intent = define_change(kinds, command)
    clean = await check(intent)
    assert sorted(clean.succeeded) == sorted(plan_steps(intent))
    for step in plan_steps(intent):
        assert not (await check(intent, failing=step)).run.is_complete
    for point in range(1, clean.points + 1):
        for event in ("crash", CancelMode.INTERRUPT, CancelMode.ABORT):
            await check(intent, events={point: event})
        await check(intent, events={point: "crash", point + 2: "crash"})


@pytest.mark.timeout(600)
@pytest.mark.parametrize("size", [1, 2, pytest.param(3, marks=pytest.mark.slow)])
@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("first", KINDS)
async def test_the_invariants_hold_for_every_failure_at_every_point(first, command, size):
    for others in itertools.product(KINDS, repeat=size - 1):
        await check_all_faults([first, *others], command)


async def test_a_step_that_keeps_crashing_the_daemon_fails_the_change():
    model = Model(define_change(["plain"], "up"))
    model.disk = msgspec.json.encode(ChangeProgress(attempts={"replace plain0": MAX_ATTEMPTS}))
    assert "the engine stopped 3 times" in (await model.finish()).Error


@pytest.mark.parametrize(
    ("dependent", "waits"),
    [("plain", False), ("volume", True), ("migration", True), ("hook", True)],
)
def test_only_some_dependents_wait_until_the_old_container_is_gone(dependent, waits):
    steps = plan_steps(define_change(["plain", "plain", dependent], "up"))
    assert ("drain plain0" in steps[f"await {dependent}2"].after) == waits


def test_a_sidecar_that_needs_a_dependent_of_its_owner_is_replaced_separately():
    services = [
        define_service("vpn", TargetAction.REPLACE),
        define_service("agent", TargetAction.REPLACE, owner="vpn"),
        define_service("api", TargetAction.REPLACE, needs=["vpn"]),
        define_service("client", TargetAction.REPLACE, needs=["api"], owner="vpn"),
    ]
    assert map_units(DeployTarget(Services=services)) == {"agent": "vpn"}


def test_an_additional_replica_is_created_only_after_the_update():
    intent = define_change(["plain"], "up")
    intent.target.Services[0].Containers.append(
        TargetContainer(Name="extra", Action=TargetAction.CREATE)
    )
    steps = plan_steps(intent)
    assert "replace plain0" in steps["create plain0"].needs
    assert "create plain0" in steps["scale-up plain0"].needs
