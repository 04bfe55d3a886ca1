"""Projects on a real engine: converging, taking over, staying, and what is left after failures."""

import json
import signal

HEALTHY = """
services:
  db:
    image: busybox
    command: sh -c "touch /ready; sleep 300"
    healthcheck: {test: test -f /ready, interval: 200ms, retries: 50}
    stop_grace_period: 0s
  app:
    image: busybox
    command: sh -c "echo $$FROM_ENV $$(cat /run/secrets/word); sleep 300"
    environment: [FROM_ENV]
    secrets: [{source: word, mode: 0400}]
    depends_on: {db: {condition: service_healthy}}
    volumes: [/anonymous]
    stop_grace_period: 0s
secrets: {word: {environment: WORD}}
"""
VARIABLES = {"FROM_ENV": "seen", "WORD": "hush"}


def test_up_orders_by_health_injects_secrets_and_is_idempotent(project, lines):
    project.write(HEALTHY)
    foreseen = project.run("--dry-run", "up", "-d", status=2, **VARIABLES)
    assert "create   container proj-app-1: it doesn't exist" in foreseen.stdout
    assert project.ids() == []
    said = project.run("up", "-d", "--wait", **VARIABLES).stderr
    assert said.index("proj-db-1  Healthy") < said.index("proj-app-1  Starting")
    following = project.spawn("logs", "-f", "app")
    lines(following, "app-1  | seen hush")
    before = project.ids()
    assert "Container proj-app-1  Running" in project.run("up", "-d", **VARIABLES).stderr
    assert project.run("--dry-run", "up", "-d", **VARIABLES).returncode == 0
    assert project.ids() == before
    rows = map(json.loads, project.run("ps", "--format", "json", **VARIABLES).stdout.splitlines())
    assert {(row["Service"], row["State"], row["Health"]) for row in rows} == {
        ("app", "running", ""),
        ("db", "running", "healthy"),
    }
    said = project.run("down", **VARIABLES).stderr
    assert said.index("proj-app-1  Stopped") < said.index("proj-db-1  Stopping")


def test_sampan_and_docker_compose_adopt_each_others_projects(project):
    side = """
  side:
    image: busybox
    command: sleep 300
    network_mode: service:db
    volumes_from: ["db:ro"]
    volumes: ["named:/n"]
    stop_grace_period: 0s
volumes: {named: {labels: {l: v}}}
networks: {back: {internal: true}}
secrets:"""
    project.write(HEALTHY.replace("\nsecrets:", side).replace("environment: [FROM_ENV]", ""))
    project.environment.update(VARIABLES)
    project.real("up", "-d")
    made = project.ids()
    assert "Creat" not in project.run("up", "-d").stderr
    assert project.ids() == made
    project.run("up", "-d", "--force-recreate")
    ours = project.ids()
    assert set(ours).isdisjoint(made)
    assert "Creat" not in project.real("up", "-d").stderr
    assert project.ids() == ours
    project.real("down")


def test_recreation_keeps_anonymous_volumes_unless_they_are_renewed(project):
    project.define(one="volumes: [/data]")
    project.run("up", "-d")
    project.run("exec", "-T", "one", "touch", "/data/kept")
    first = project.ids()
    project.define(one="volumes: [/data], mac_address: nonsense")
    project.run("up", "-d", status=1)  # a replacement that can't be created leaves the old one
    assert (project.ids(), project.engine.read_state("proj-one-1")["Running"]) == (first, True)
    project.define(one="volumes: [/data], hostname: other")
    assert "proj-one-1  Recreated" in project.run("up", "-d").stderr
    assert project.ids() != first
    assert project.run("exec", "-T", "one", "ls", "/data").stdout == "kept\n"
    project.run("up", "-d", "-V")
    assert project.run("exec", "-T", "one", "ls", "/data").stdout == ""


def test_scaling_and_orphans(project):
    project.define(one="", two="")
    project.run("up", "-d", "--scale", "one=3")
    assert len(project.ids()) == 4
    project.define(one="")
    said = project.run("up", "-d").stderr
    assert "Found orphan containers ([proj-two-1])" in said
    project.run("up", "-d", "--remove-orphans")
    assert project.run("ps", "--format", "{{.Name}}").stdout == "proj-one-1\n"


def test_a_failed_dependency_fails_the_up(project):
    needs = "depends_on: {bad: {condition: service_completed_successfully, required: %s}}"
    project.define(bad="command: sh -c 'exit 4'", app=needs % "true", lax=needs % "false")
    said = project.run("up", "-d", "app", status=1).stderr
    assert 'service "bad" didn\'t complete successfully: exit 4' in said
    assert "optional dependency" in project.run("up", "-d", "lax").stderr
    assert "proj-bad-1 exited (4)" in project.run("up", "--wait", "bad", status=1).stderr


def test_down_leaves_services_whose_profile_is_off(project):
    project.define(one="", two="profiles: [more]")
    project.run("--profile", "more", "up", "-d")
    assert "Network proj_default  Resource is still in use" in project.run("down").stderr
    assert project.run("ps", "--services").stdout == "two\n"
    project.run("--profile", "more", "down")


def test_foreground_up_exits_with_the_status_of_the_named_service(project):
    project.define(t="command: sh -c 'echo testing; exit 9'", other="")
    done = project.run("up", "--exit-code-from", "t", status=9)
    assert "t-1      | testing" in done.stdout
    assert "t-1 exited with code 9" in done.stdout
    assert not project.engine.read_state("proj-other-1")["Running"]


def test_an_interrupt_stops_the_project(project, lines):
    project.define(one="command: sh -c 'echo up; sleep 300'")
    process = project.spawn("up")
    lines(process, "one-1  | up")
    process.send_signal(signal.SIGINT)
    rest, _ = process.communicate(timeout=30)
    assert "Gracefully Stopping" in rest
    assert process.returncode == 130
    assert not project.engine.read_state("proj-one-1")["Running"]


def test_logs_are_followed_over_a_restart(project, lines):
    project.define(one="command: sh -c 'echo round; sleep 300'")
    project.run("up", "-d")
    process = project.spawn("logs", "-f", "--no-log-prefix")
    lines(process, "round")
    project.run("restart", "-t", "0")
    lines(process, "round")
    project.run("kill")
    rest, _ = process.communicate(timeout=30)
    assert "round" not in rest
    assert process.returncode == 0


def test_run_starts_dependencies_and_like_exec_accepts_env_and_returns_the_status(project):
    project.define(db="", job="command: 'false', depends_on: [db], ports: ['1'], restart: always")
    project.write("FROM_FILE=file\n", ".env")
    words = ("-e", "FROM_FILE", "-e", "OURS", "-e", "G=given")
    script = "echo $FROM_FILE $OURS $G; nslookup db 127.0.0.11 > /dev/null || exit 1; exit 5"
    for verb in (("run", "--rm", *words, "job"), ("exec", *words, "db")):
        done = project.run(*verb, "sh", "-c", script, status=5, OURS="ours")
        assert done.stdout == "file ours given\n"
    assert project.run("ps", "-a", "--format", "{{.Service}}").stdout == "db\n"


def test_build_names_labels_and_runs_the_image(project):
    project.write("FROM busybox\nARG WHO\nENV W=$WHO\nCMD echo built for $W\n", "app/Dockerfile")
    project.write("services: {app: {build: {context: app, args: {WHO: me}}}}")
    done = project.run("up", "--abort-on-container-exit")
    assert "app-1  | built for me" in done.stdout
    labels = project.engine.call("GET", "/images/proj-app/json")["Config"]["Labels"]
    assert labels["com.docker.compose.service"] == "app"
    assert "Image proj-app:latest  Removed" in project.run("down", "--rmi", "local").stderr


def test_kill_and_exec_include_one_off_containers_but_rm_and_down_do_not(project):
    project.define(web="")
    project.run("up", "-d")
    project.run("run", "-d", "--name", "once", "web", "sleep", "300")
    assert project.run("ps", "--format", "{{.Name}}").stdout == "proj-web-1\n"
    assert project.run("rm", "-sf").stdout == "Going to remove proj-web-1\n"
    project.run("down")
    project.run("exec", "web", "true")
    project.engine.sampan("pause", "once")
    project.run("kill")
    assert project.engine.read_state("once")["Status"] == "exited"


def test_start_starts_dependencies_first_and_hooks_run_at_start_and_stop(project):
    hook = "[{command: sh -c 'echo %s >> /out/log'}]"
    hooks = f"post_start: {hook % 'started'}, pre_stop: {hook % 'stopping'}"
    project.define(db="", web="depends_on: [db]", other=f"volumes: ['./out:/out'], {hooks}")
    project.run("create")
    said = project.run("start", "web").stderr
    assert said.index("proj-db-1  Started") < said.index("proj-web-1  Starting")
    assert "proj-other-1" not in said
    project.run("up", "-d")
    project.run("stop")
    assert (project.folder / "out/log").read_text() == "started\nstopping\n"
    (project.folder / "compose.yaml").unlink()  # now the containers' labels say it
    assert "proj-db-1  Started" in project.run("start", "web").stderr
