"""Commands for some of a project's services leave the other services as they are."""

import pytest

from integration.harness import eventually

VOLUMES = "volumes: {data: {}, cache: {}, notes: {}}\n"
NETWORKS = "networks: {back: {}}\n"
CHANGED_NETWORKS = "networks: {back: {labels: {changed: 'yes'}}}\n"


def list_names(project, kind):
    return sorted(item["Name"].removeprefix("proj_") for item in project.list(kind))


def list_states(project):
    containers = project.list("containers/json")
    return {item["Names"][0].removeprefix("/proj-"): item["State"] for item in containers}


def test_down_removes_only_the_volumes_and_networks_of_the_selected_services(project):
    services = {
        "db": "volumes: ['data:/data'], networks: [back]",
        "cache": "volumes: ['cache:/cache'], depends_on: [db]",
        "admin": "volumes: ['notes:/notes'], profiles: [tools], networks: [back]",
    }
    project.define(VOLUMES + NETWORKS, **services)
    project.run("--profile", "tools", "create")
    project.run("rm", "-f", "db", "admin")
    project.run("down", "-v", "cache")
    assert list_names(project, "volumes") == ["data", "notes"]
    assert list_names(project, "networks") == ["back"]

    project.run("create", "cache")
    project.run("rm", "-f", "db")
    project.run("-p", "proj", "down", "-v", "cache")  # without the file
    assert list_names(project, "volumes") == ["data", "notes"]

    project.define(VOLUMES.replace("data: {}", "data: {name: renamed}") + NETWORKS, **services)
    project.run("down", "-v")
    assert list_names(project, "volumes") == ["data", "notes"]
    project.run("down", "-v", "admin")
    assert list_names(project, "volumes") == ["data"]


def test_down_removes_only_the_images_of_the_selected_services(project, engine):
    for name in ("web", "admin"):
        engine.call("POST", f"/images/busybox/tag?repo=partial-{name}")
    project.define(web="image: partial-web", admin="image: partial-admin")
    project.run("down", "--rmi", "all", "web")
    assert engine.request("GET", "/images/partial-web/json")[0] == 404
    engine.call("DELETE", "/images/partial-admin")


def test_orphans_are_killed_but_not_removed_and_keep_their_anonymous_volumes(project, engine):
    project.define(web="", old="volumes: [/anonymous]", admin="profiles: [tools]")
    project.run("--profile", "tools", "up", "-d")
    [mount] = engine.inspect("proj-old-1")["Mounts"]
    project.define(web="", admin="profiles: [tools]")
    project.run("kill", "--remove-orphans")
    exited = dict.fromkeys(("web-1", "old-1", "admin-1"), "exited")
    eventually(lambda: list_states(project) == exited)
    project.run("down", "-v", "--remove-orphans", "web")
    assert list_states(project) == {"admin-1": "exited"}
    engine.call("DELETE", f"/volumes/{mount['Name']}")


def define_shared_network(project, networks, db=""):
    project.define(
        networks,
        db=f"networks: [back], {db}",
        web="networks: [back], depends_on: [db]",
        sidecar="network_mode: 'service:web'",
        admin="networks: [back], profiles: [tools]",
    )


@pytest.mark.parametrize("command", ["up -d db", "up -d --no-deps web", "run -T --rm admin true"])
def test_services_that_stop_for_a_changed_network_run_again(project, engine, command):
    define_shared_network(project, NETWORKS)
    project.run("up", "-d")
    project.run("run", "-d", "--rm", "--name", "proj-task", "db")
    before = project.ids()
    task_started_at = engine.read_state("proj-task")["StartedAt"]
    define_shared_network(project, CHANGED_NETWORKS)
    progress = project.run(*command.split()).stderr
    eventually(lambda: project.ids() == before)
    assert set(list_states(project).values()) == {"running"}
    assert progress.index("proj-db-1  Started") < progress.index("proj-web-1  Starting")
    assert engine.read_state("proj-task")["StartedAt"] == task_started_at
    project.run("exec", "-T", "sidecar", "ping", "-c", "1", "db")


def test_services_that_stop_for_a_changed_network_run_again_after_a_failure(project):
    define_shared_network(project, NETWORKS)
    project.run("up", "-d")
    define_shared_network(project, CHANGED_NETWORKS, db="command: /absent")
    project.run("up", "-d", "db", status=1)
    assert list_states(project) == {"db-1": "created", "web-1": "running", "sidecar-1": "running"}


def test_a_volume_that_an_unselected_service_uses_is_not_recreated(project):
    services = dict.fromkeys(("db", "backup"), "volumes: ['data:/data']")
    project.define(VOLUMES, **services)
    project.run("create")
    before = project.ids()
    project.define("volumes: {data: {labels: {changed: 'yes'}}}", **services)
    assert "service backup uses it" in project.run("create", "--yes", "db", status=1).stderr
    assert project.ids() == before


def test_naming_a_service_enables_its_profile_in_every_subcommand(project):
    project.define(web="", admin="profiles: [tools]")
    commands = "create start restart pause unpause ps logs top images volumes config stop up kill"
    for command in commands.split():
        project.run(command, *(["-d"] if command == "up" else []), "admin")
    project.run("wait", "admin", status=137)
    project.run("rm", "-f", "admin")
    assert list_states(project) == {}


def test_wait_reports_a_failure_whatever_the_names_of_the_services(project):
    project.define(a="command: 'true'", tests="command: sh -c 'exit 3'", z="command: 'true'")
    project.run("up", "-d")
    assert project.run("wait", "a", "tests", "z", status=3).stdout.count("exited with") == 3
