"""`up` that stays is about the services named, not about what they depend on."""

SUITE = """
services:
  db: {image: busybox, command: sleep 300, stop_grace_period: 0s}
  seed: {image: busybox, command: "true"}
  tests:
    image: busybox
    command: sh -c "sleep 0.3; exit 7"
    depends_on:
      db: {condition: service_started}
      seed: {condition: service_completed_successfully}
  helper: {image: busybox, command: sleep 300, attach: false, stop_grace_period: 0s}
"""


def test_an_exited_dependency_neither_aborts_nor_sets_the_exit_status(project):
    project.write(SUITE)
    done = project.run("up", "--abort-on-container-exit", "tests", status=7)
    assert "tests-1 exited with code 7" in done.stdout
    assert project.run("ps", "--services", "--status", "running").stdout == "db\n"
    # the same with the status of one service, which may fail without the others' helpers counting
    words = ("--abort-on-container-failure", "--exit-code-from", "tests", "tests")
    project.run("up", *words, status=7)


def test_up_exits_when_its_attached_services_exit(project):
    project.write(SUITE)
    project.run("up", "tests")
    project.run("up", "--no-attach", "db")  # helper isn't attached to by its own wish
    running = project.run("ps", "--services", "--status", "running").stdout.split()
    assert running == ["db", "helper"]


def test_streams_are_separate_and_hook_output_is_shown(project):
    hook = "post_start: [{command: sh -c 'echo migrating; touch /done'}]"
    wait = "until test -e /done; do sleep 0.05; done"
    project.define(web=f"command: sh -c 'echo out; echo err >&2; {wait}; sleep 1', {hook}")
    done = project.run("up", "--menu=false")
    assert "web-1  | out\n" in done.stdout
    assert "web-1 ->  | migrating\n" in done.stdout
    assert "web-1  | err\n" in done.stderr
    project.write("services: {web: {image: busybox, logging: {driver: none}, command: 'true'}}")
    project.run("up", "-d")
    assert "Can't retrieve logs" in project.run("logs").stderr


def test_old_spellings_of_flags(project):
    project.write("services: {a: {build: {dockerfile_inline: 'FROM busybox'}, command: 'true'}}")
    project.run("build", "--progress", "plain", "--provenance=false", "--sbom=false")
    done = project.run("run", "--rm", "--no-TTY", "--volumes", "/x", "--labels", "a=b", "a", "ls")
    assert "x\n" in done.stdout
    project.run("up", "-d", "--y")
    assert "proj-a-1" in project.run("down", "--dry-run", status=2).stdout
    project.run("down", "--volume", "--rmi", "local")
