"""Stacks: what is made of their files, and what a dry run foresees."""

import base64

import pytest

from unit.cli.commands.service import DIGEST, SERVICE

LABELS = {"com.docker.stack.namespace": "st"}
STACK = """
services:
  web:
    image: nginx
    secrets: [tok]
    deploy: {replicas: 2}
secrets: {tok: {file: ./tok}}
"""


@pytest.fixture
def stack(engine, write):
    engine.on("GET", "/info", {"Swarm": {"ControlAvailable": True}})
    write("stack.yml", STACK)
    write("tok", "token")


def test_stack_deploy_creates_missing_objects(sampan, engine, registry, stack):
    for kind in ("networks", "services"):
        engine.on("GET", f"/{kind}", [])
    engine.on("POST", "/networks/create", {"Id": "net"}, 201)
    engine.on("GET", "/secrets/st_tok", {"message": "secret st_tok not found"}, 404)
    engine.on("GET", "/secrets/st_tok", {"ID": "sec1", "Version": {"Index": 1}})
    engine.on("POST", "/secrets/create", {"ID": "sec1"}, 201)
    outcome = sampan("stack", "deploy", "-c", "stack.yml", "st")
    assert outcome.out.splitlines() == [
        "Creating network st_default",
        "Creating secret st_tok",
        "Creating service st_web",
    ]
    bodies = {request.path: request.json for request in engine.requests if request.body}
    assert bodies["/networks/create"]["Labels"] == LABELS
    assert bodies["/secrets/create"]["Data"] == base64.b64encode(b"token").decode()
    service = bodies["/services/create"]
    assert service["Name"] == "st_web"
    assert service["Labels"] == {**LABELS, "com.docker.stack.image": "nginx"}
    assert service["Mode"] == {"Replicated": {"Replicas": 2}}
    assert service["TaskTemplate"]["Networks"] == [{"Target": "st_default", "Aliases": ["web"]}]
    container = service["TaskTemplate"]["ContainerSpec"]
    assert container["Image"] == "nginx:latest@" + DIGEST
    assert container["Secrets"][0]["SecretID"] == "sec1"


def test_stack_deploy_refuses_with_file_and_line(sampan, engine, stack, tmp_path):
    text = STACK.replace("    image: nginx\n", "    image: nginx\n    network_mode: host\n")
    (tmp_path / "stack.yml").write_text(text)
    said = sampan.refusal("stack", "deploy", "-c", "stack.yml", "st")
    assert said.splitlines()[0] == (
        "services.web.network_mode isn't supported by swarm services "
        f"({tmp_path}/stack.yml, line 5)"
    )
    assert engine.paths() == ["GET /info"]


def test_stack_ls_counts_services(sampan, engine):
    engine.on("GET", "/services", [{"Spec": {"Labels": LABELS}}] * 2)
    assert sampan("stack", "ls").out == "NAME      SERVICES\nst        2\n"
    assert sampan("stack", "ls", "--format", "json").out == '{"Name":"st","Services":"2"}\n'


def test_stack_deploy_dry_run_previews_and_changes_nothing(sampan, engine, registry, stack):
    engine.on("GET", "/networks", [{"Id": "n", "Name": "st_default", "Scope": "swarm"}])
    held = SERVICE["Spec"] | {"Name": "st_gone", "Labels": LABELS}
    engine.on("GET", "/services", [SERVICE | {"Spec": held}])
    existing = {"ID": "sec1", "Spec": {"Labels": LABELS}}
    engine.on("GET", "/secrets/st_tok", existing)
    engine.on("POST", "/secrets/sec1/update", {"message": "only updates to Labels"}, 400)
    outcome = sampan("stack", "deploy", "--dry-run", "-c", "stack.yml", "st")
    assert outcome.out.splitlines() == [
        "keep     service   st_gone: it is no longer in the Compose files; --prune removes it",
        "update   secret    st_tok: its content changed; that needs org.sampan.on-update",
        "create   service   st_web: it doesn't exist",
    ]
    assert outcome.status == 2
    assert [path for path in engine.paths() if path[:3] != "GET"] == ["POST /secrets/sec1/update"]


def test_a_later_file_takes_a_published_port_over(sampan, write):
    write("a.yml", "services: {web: {image: nginx, ports: ['80:3000', '80:53/udp', '71', '72']}}")
    write("b.yml", "services: {web: {ports: ['80:8080']}}")
    lines = sampan("stack", "config", "-c", "a.yml", "-c", "b.yml").out.splitlines()
    assert {line.split()[-1] for line in lines if "target:" in line} == {"8080", "53", "71", "72"}


@pytest.mark.parametrize(
    ("entry", "is_warned"),
    [
        ("a.env", True),
        ("{path: a.env, format: raw}", False),
        ("{path: a.env, format: .env}", False),
    ],
)
def test_variables_that_docker_reads_differently_are_reported(sampan, write, entry, is_warned):
    write("a.env", "PLAIN=x\nCUT=hush #1\nQUOTED='hush'\nOWN='x'\n")
    write("a.yml", f"services:\n  web: {{image: nginx, environment: [OWN=y], env_file: [{entry}]}}")
    said = sampan("stack", "config", "-c", "a.yml").err
    assert bool(said) == is_warned
    assert ("gives CUT, QUOTED different values" in said) == is_warned
    assert "hush" not in said
