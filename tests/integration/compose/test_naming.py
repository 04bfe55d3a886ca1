"""Which project a command is about: by option, variable, or the folder's own name."""

WEB = "depends_on: {db: {condition: service_started, restart: true}}"


def test_a_named_project_is_found_by_its_labels_whatever_the_directory_has(project):
    project.define(db="", web=WEB)
    project.run("up", "-d")
    for other in ("services: {other: {image: busybox}}", "services: ["):
        project.write(other)
        said = project.run("-p", "PROJ", "restart", "db").stderr
        assert "proj-web-1  Started" in said  # which asked to be restarted with it
        project.run("-p", "Proj", "stop", "web")
        assert "proj-web-1  Started" in project.run("-p", "proj", "start", "web").stderr
    assert len(project.run("ps", "-q").stdout.split()) == 2  # the file is broken, the variable set
    project.run("-p", "proj", "down")
    assert project.run("ps", "-aq").stdout == ""


def test_a_missing_env_file_fails_only_commands_that_need_it(project):
    project.define(db="", web=f"{WEB}, env_file: web.env")
    project.run("up", "-d", "db")
    for words in (["ps"], ["logs"], ["restart"], ["stop", "db"], ["start"], ["run", "--rm", "db"]):
        project.run(*words, *(["true"] if "run" in words else []))
    assert project.run("config", "--hash", "db").stdout.startswith("db ")
    assert "web.env not found" in project.run("up", "-d", status=1).stderr
    project.run("down")
    assert project.run("ps", "-aq").stdout == ""


def test_a_renamed_service_keeps_its_container_name(project):
    box = "container_name: proj-box"
    project.define(db=box)
    project.run("up", "-d", "db")
    project.define(store=box)
    project.run("up", "-d", "--remove-orphans", "store")
    assert project.run("ps", "--services").stdout == "store\n"
    project.define(db=box, web=box)
    assert "already in use by service" in project.run("up", "-d", status=1).stderr


def test_a_network_change_preserves_container_data_and_aliases(project):
    project.define("networks: {default: {labels: {a: old}}}", db="", web=WEB)
    project.run("up", "-d")
    project.run("exec", "db", "touch", "/kept")
    project.define("networks: {default: {labels: {a: new}}}", db="", web=WEB)
    project.run("up", "-d")
    project.run("exec", "db", "test", "-e", "/kept")
    project.run("exec", "web", "ping", "-c1", "db")  # by its service's name


def test_an_image_without_a_name_of_its_own_is_built_and_not_pushed(project):
    project.write("services: {app: {build: {context: ., dockerfile_inline: FROM busybox}}}")
    assert "Built" in project.run("build", "--push").stderr
    project.run("down", "--rmi", "local")
    project.write("services: {app: {build: {context: ., dockerfile_inline: FOO}}}")
    assert project.run("build", status=1).stderr.splitlines()[-1].count("failed to solve") == 1
