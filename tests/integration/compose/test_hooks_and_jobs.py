"""The keys and flags of Compose 5.3 to 5.8: `pre_start`, `jobs`, and the smaller ones."""

import json
import signal

HOOKS = """
services:
  web:
    image: busybox
    command: sh -c "cat /data/log; umask; sleep 300"
    environment: {WHO: web, WORD: kept}
    scale: 2
    umask: "0o27"
    ports: [80]
    volumes: [data:/data]
    stop_grace_period: 0s
    networks: {default: {use_service_name_alias: false, aliases: [other]}}
    pre_start:
      - command: sh -c "echo $$WHO $$WORD $$(ls /in | wc -l) >> /data/log"
        environment: [WHO=hook]
        volumes: [.:/in]
      - command: sh -c "echo last words; ${THEN:-true}"
volumes: {data: {}}
"""
JOBS = """
services:
  db: {image: busybox, command: sleep 300, stop_grace_period: 0s}
jobs:
  first:
    image: busybox
    command: echo first
    triggers: {manual: true}
  second:
    image: busybox
    command: sh -c "ping -c1 db >/dev/null && echo second; exit $${CODE:-0}"
    depends_on: [db, first]
    triggers: {manual: true}
  yearly:
    image: busybox
    command: sh -c "echo ${WORD:-old}; exit 3"
    triggers: {schedule: [{cron: "${CRON:-0 0 1 1 *}", timezone: "${ZONE:-UTC}"}]}
"""


def test_hooks_run_once_before_a_service_starts_and_a_failed_hook_is_retained(project):
    project.write(HOOKS)
    failed = project.run("up", "-d", status=1, THEN="exit 4").stderr
    assert "web pre_start[1] hook exited with status 4. Its last lines:\n  last words" in failed
    assert project.engine.read_state("proj-web-pre_start-1")["ExitCode"] == 4
    assert project.run("ps", "-a", "--format", "{{.State}}").stdout.split() == ["created"] * 2
    assert "orphan" not in project.run("up", "-d").stderr
    assert "pre_start" not in project.run("up", "-d", "--scale", "web=3").stderr
    said = project.run("exec", "web", "sh", "-c", "cat /data/log; umask").stdout
    assert said == "hook kept 1\n" * 2 + "0027\n"
    (network,) = project.engine.inspect("proj-web-1")["NetworkSettings"]["Networks"].values()
    assert {"web", "other"} & set(network["Aliases"]) == {"other"}
    assert project.run("port", "web").stdout.startswith("80/tcp -> 0.0.0.0:")
    words = ("stats", "--all-projects", "--aggregate", "--no-stream", "--format", "json")
    rows = {row["Name"]: row for row in map(json.loads, project.run(*words).stdout.splitlines())}
    assert int(rows["proj"]["PIDs"]) >= 3
    project.run("up", "-d", status=1, THEN="false")
    project.run("down")
    assert "proj-web" not in project.engine.sampan("ps", "-a").stdout


def test_hooks_run_before_a_rolling_update_and_a_failed_one_leaves_the_old_version(project):
    rolling = "x-sampan: {update: {monitor: 100ms}}"
    project.define(rolling, web="pre_start: [{command: 'true'}]")
    project.run("up", "-d")
    before = project.ids()
    project.define(rolling, web="pre_start: [{command: 'false'}]")
    project.run("up", "-d", status=1)
    assert (project.ids(), project.engine.read_state("proj-web-1")["Running"]) == (before, True)
    project.define(rolling, web="pre_start: [{command: echo}]")
    said = project.run("up", "-d").stderr
    assert said.index("pre_start-0  Exited") < said.index("proj-web-1  Replaced")


def test_run_may_keep_dependencies_and_push_may_skip_missing_images(project):
    project.define(db="", app="depends_on: [db], post_start: [{command: touch /hooked}]")
    project.run("up", "-d", "db")
    before = project.ids()
    project.write((project.folder / "compose.yaml").read_text().replace("300", "301"))
    script = "until [ -e /hooked ]; do sleep .1; done"
    project.run("run", "--rm", "--no-recreate", "app", "sh", "-c", script)
    assert project.ids() == before
    project.define(app="image: 127.0.0.1:1/never-built, build: .")
    assert "Image is missing" in project.run("push", "--ignore-missing").stderr


def test_an_interrupt_removes_the_running_hook(project, lines):
    project.write(HOOKS.replace("${THEN:-true}", "sleep 300"))
    process = project.spawn("up")
    lines(process, "| last words")
    process.send_signal(signal.SIGINT)
    assert process.wait(60) == 130
    assert "pre_start" not in project.engine.sampan("ps", "-a").stdout


def test_a_manual_job_runs_after_its_dependencies_and_is_retained_if_it_fails(project):
    project.write(JOBS)
    assert project.run("run", "second").stdout == "first\nsecond\n"
    assert len(project.ids()) == 1
    project.run("run", "-e", "CODE=5", "second", status=5)
    assert len(project.ids()) == 2
    assert "--detach" in project.run("run", "-d", "first", status=1).stderr


def test_scheduled_jobs_follow_the_file(project):
    def list_jobs():
        return project.engine.sampan("job", "ls").stdout

    project.write(JOBS)
    assert "run `up` first" in project.run("run", "yearly", status=1).stderr
    assert "job       proj.yearly: it doesn't" in project.run("--dry-run", "up", status=2).stdout
    assert "Job proj.yearly  Scheduled" in project.run("up", "-d").stderr
    assert "Remov" not in project.run("up", "-d").stderr
    assert project.run("run", "yearly", status=3).stdout == "old\n"
    assert "runs as defined" in project.run("run", "yearly", "true", status=1).stderr
    project.run("up", "-d", WORD="new")
    assert project.run("run", "yearly", status=3).stdout == "new\n"
    assert "| new" in project.run("logs", "yearly").stdout
    project.write(JOBS.replace("yearly", "annual"))
    assert 'job \\"yearly\\" is no longer' in project.run("up", "-d").stderr
    project.run("up", "-d", "--remove-orphans")
    assert ("proj.yearly" in list_jobs(), "proj.annual" in list_jobs()) == (False, True)
    project.run("down")
    assert "proj." not in list_jobs()
    assert "to schedule those of project proj again" in project.engine.sampan("undo").stderr
    project.run("down")


def test_an_invalid_schedule_keeps_the_existing_job(project):
    project.write(JOBS)
    project.run("up", "-d")
    assert "invalid schedule" in project.run("up", "--dry-run", status=1, CRON="0 25 * * *").stderr
    assert "unknown time zone" in project.run("up", "-d", status=1, ZONE="Europe/Bern").stderr
    assert "0 0 1 1 *" in project.engine.sampan("job", "ls").stdout
    project.run("down")


def test_the_kept_runs_of_a_job_are_neither_started_again_nor_awaited(project):
    project.write("x-sampan: {update: {order: rolling, monitor: 0s}}" + JOBS)
    project.run("up", "-d")
    project.run("run", "yearly", status=3)
    started = [project.run("-p", "proj", verb).stderr for verb in ("start", "restart")]
    project.run("up", "-d")
    assert "yearly" not in "".join(started)
    project.run("down")


def test_a_rollback_restores_the_image_of_a_job_whose_tag_has_moved(project):
    def run_job():
        return project.run("run", "yearly", RUN="", RELEASE="").stdout.strip()

    project.write("""
x-sampan: {update: {order: rolling, monitor: 0s}}
services:
  web:
    build: &build {dockerfile_inline: "FROM busybox\\nENV RELEASE=$RELEASE"}
    command: $RUN 300
    stop_signal: KILL
jobs:
  yearly: {build: *build, command: sh -c 'echo $$RELEASE', triggers: {schedule: ["0 0 1 1 *"]}}
""")
    project.run("up", "-d", RUN="sleep", RELEASE="1")
    failed = project.run("up", "-d", "--build", status=1, RUN="missing", RELEASE="2")
    assert "changed: job proj.yearly; unchanged: web" in failed.stderr
    project.run("up", "-d", "--atomic", status=1, RUN="missing", RELEASE="2")
    assert run_job() == "1"
    project.run("up", "-d", RUN="sleep", RELEASE="2")
    assert run_job() == "2"
    project.engine.sampan("image", "prune", "-f")
    for release in ("1", "2"):
        project.run("-p", "proj", "rollback")
        assert run_job() == release
    project.run("-p", "proj", "down")
    project.engine.sampan("rmi", "proj-web", "proj-yearly")
