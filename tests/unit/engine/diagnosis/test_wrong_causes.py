"""Each rule with its mistake, with a working container, and with an unrelated crash."""

import signal

import pytest
from msgspec.structs import replace

from sampan.engine.containers.record import (
    Container,
    Health,
    MountPoint,
    NetworkMembership,
    RunState,
)
from sampan.engine.containers.symptoms import Symptom, SymptomKind
from sampan.engine.diagnosis.environment import list_host_references
from sampan.engine.diagnosis.evidence import (
    ChangedCredential,
    CommandFile,
    ContainerEvidence,
    FileEvidence,
    ListeningPorts,
    PeerEvidence,
    PortHolder,
    UnwritableMount,
)
from sampan.engine.diagnosis.rules import RULES, apply_rules, list_notes
from sampan.linux.net.tcp_counters import TcpCounters
from sampan.wire.containers import ContainerConfig, EndpointSettings, HostSettings

NETWORKS = {"shop": NetworkMembership("1", EndpointSettings())}
WEB = Container(
    "1",
    "web",
    0,
    "sha256:1",
    None,
    ContainerConfig(),
    HostSettings(),
    ("/boot",),
    networks=NETWORKS,
)
DATABASE = replace(WEB, name="db", config=ContainerConfig(ExposedPorts={"5432/tcp": {}}))
PEER = PeerEvidence(name="db", container=DATABASE, is_looked_up=True)
MOUNT = MountPoint("bind", "/app", "/srv/app")
REFUSED = TcpCounters(attempted=1, failed=1)
EXITED = Symptom(SymptomKind.EXITED, 1)
NOT_FOUND = Symptom(SymptomKind.START_FAILED, 127)
RUNNING = Symptom(SymptomKind.NONE)


def make(symptom, **facts):
    return ContainerEvidence(container=WEB, symptom=symptom, uptime_s=60, **facts)


def make_launch(symptom, name="/boot", **command):
    return make(symptom, files=FileEvidence(command=CommandFile(name=name, **command)))


SCRIPT = {"path": "/boot", "is_executable": True}
MISTAKES = {
    "port-conflict": make(Symptom(SymptomKind.START_FAILED, 128), port_holder=PortHolder("a", 80)),
    "option-as-command": make_launch(NOT_FOUND, "-p"),
    "hidden-command": make_launch(NOT_FOUND, mount=MOUNT, hidden_path="/app/boot"),
    "no-shell": make_launch(NOT_FOUND, "bash"),
    "not-executable": make_launch(NOT_FOUND, path="/boot"),
    "crlf": make_launch(EXITED, **SCRIPT, interpreter="/bin/sh\r", is_interpreter_missing=True),
    "no-interpreter": make_launch(EXITED, **SCRIPT, missing_loader="/lib/ld.so"),
    "architecture": replace(
        make_launch(EXITED, **SCRIPT, is_foreign=True), unrunnable_platform="linux/s390x"
    ),
    "stop-signal": make(
        Symptom(SymptomKind.STOP_TIMED_OUT, stop_signal=signal.SIGTERM), ignores_stop_signal=True
    ),
    "loopback": make(
        RUNNING, published={80: 80}, listening=ListeningPorts(loopback_only=frozenset({80}))
    ),
    "swapped-ports": make(RUNNING, published={8000: 80}, listening=ListeningPorts(frozenset({80}))),
    "wrong-port": make(
        RUNNING,
        published={80: 80},
        listening=ListeningPorts(frozenset({5000})),
        counters=TcpCounters(resets_sent=1),
    ),
    "localhost": make(
        EXITED,
        local_references=list_host_references({"DB_HOST": "localhost"}),
        peers=[PEER],
        counters=REFUSED,
        final_message="Error: connect ECONNREFUSED 127.0.0.1:5432",
    ),
    "network": make(
        EXITED,
        peers=[replace(PEER, is_resolvable=False)],
        final_message="Error: getaddrinfo ENOTFOUND db",
    ),
    "credentials": make(
        EXITED,
        changed_credentials=[ChangedCredential("db", "POSTGRES_PASSWORD", "data")],
        resolved_names=["db"],
        final_message="FATAL: password authentication failed",
    ),
    "empty-mount": make(
        EXITED,
        files=FileEvidence(hiding_mounts=[MOUNT], hidden_names={MOUNT: ["main.py"]}),
        final_message="can't open file '/app/main.py': No such file or directory",
    ),
    "mount-owner": make(
        EXITED,
        files=FileEvidence(unwritable_mounts=[UnwritableMount(MOUNT, 1, 1)]),
        final_message="Permission denied: '/app/log'",
    ),
    "start-order": make(
        EXITED,
        peers=[replace(PEER, is_starting=True)],
        counters=REFUSED,
        final_message='connection to server at "db", port 5432 failed: Connection refused',
    ),
}
each_rule = pytest.mark.parametrize("rule", [rule.name for rule in RULES])


@each_rule
def test_mistake_is_the_cause(rule):
    assert apply_rules(MISTAKES[rule]).Rule == rule


@each_rule
def test_serving_container_has_no_cause(rule):
    evidence = MISTAKES[rule]
    listening = evidence.listening or ListeningPorts()
    serving = replace(
        evidence,
        symptom=RUNNING,
        final_message="",
        published={**evidence.published, 3000: 3000},
        listening=replace(listening, reachable=listening.reachable | {3000}),
    )
    assert apply_rules(serving) is None


@each_rule
def test_unrelated_crash_has_no_cause(rule):
    for message in (
        "ModuleNotFoundError: No module named 'db'",
        "Permission denied: '/var/app/log'",
        "No such file or directory: '/app/other.py'",
        "connection to db:5433 refused",
        "connect ECONNREFUSED 127.0.0.1:25",
        "getaddrinfo ENOTFOUND db.example.com",
    ):
        assert apply_rules(replace(MISTAKES[rule], symptom=EXITED, final_message=message)) is None


@pytest.mark.parametrize("rule", ["loopback", "swapped-ports", "wrong-port"])
def test_ports_are_not_blamed_for_a_failing_health_check(rule):
    unhealthy = replace(WEB, state=RunState(pid=1, health=Health("unhealthy")))
    assert apply_rules(replace(MISTAKES[rule], container=unhealthy)) is None


@pytest.mark.parametrize(
    "rule", ["wrong-port", "localhost", "network", "credentials", "start-order"]
)
def test_cause_needs_an_observed_attempt(rule):
    evidence = MISTAKES[rule]
    peers = [replace(peer, is_looked_up=False) for peer in evidence.peers]
    assert not apply_rules(
        replace(evidence, counters=TcpCounters(), resolved_names=(), peers=peers)
    )


@pytest.mark.parametrize(
    ("symptom", "failed", "has_note"), [(RUNNING, 2, False), (RUNNING, 3, True), (EXITED, 2, True)]
)
def test_refused_probes_are_not_attributed_to_the_application(symptom, failed, has_note):
    site = replace(WEB, config=ContainerConfig(Labels={"org.sampan.domain": "shop.localhost"}))
    counters = TcpCounters(attempted=9, failed=failed, resets_sent=2)
    notes = list_notes(ContainerEvidence(container=site, symptom=symptom, counters=counters))
    assert bool(notes) == has_note
    assert all("probes by the engine" in note.Text for note in notes)
