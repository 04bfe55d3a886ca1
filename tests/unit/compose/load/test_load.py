"""Loading from files: what can go wrong names file, line and key; what is right becomes records."""

import pytest

from sampan.compose.load.errors import ComposeError
from sampan.compose.load.load import LoadOptions, load_project
from sampan.compose.load.schema import COMPOSE_SCHEMA, load_schema
from sampan.compose.load.selection import NoSuchService
from sampan.compose.model import model
from sampan.compose.model.attributes import Deploy, Healthcheck, LifecycleHook
from sampan.compose.model.render import render_project
from sampan.errors import InvalidArgument, NotFound, Unsupported


@pytest.fixture
def load(tmp_path):
    folder = tmp_path / "proj"
    folder.mkdir()

    def run(text="", *, files=None, **options):
        for name, content in {"compose.yaml": text, **(files or {})}.items():
            if content is not None:
                (folder / name).parent.mkdir(parents=True, exist_ok=True)
                (folder / name).write_text(content)
        return load_project(LoadOptions(working_directory=folder, **options))

    run.folder = folder
    return run


WEB = "services:\n  web:\n    image: a\n    "
FAULTS = [  # a file, the line of its fault, and part of the message
    (WEB + "prots: []", 2, "services.web additional properties 'prots' not allowed"),
    (WEB + "ports: 80", 4, "services.web.ports must be a array"),
    (WEB + "deploy:\n      replicas: [1]", 5, "web.deploy.replicas must be a integer or string"),
    (WEB + "ports:\n      - '80'\n      - 'abc:80'", 6, "invalid hostPort: abc"),
    (WEB + "volumes: [vol:/d]", 4, '"web" refers to undefined volume vol: invalid compose project'),
    (WEB + "depends_on: [b]\n  b: {image: x, depends_on: [web]}", 4, "detected: b -> web -> b"),
    (WEB + "user: ${U:?who}", 4, "services.web.user: required variable U is missing a value: who"),
    (WEB + "user: ${U", 4, "invalid interpolation format for services.web.user."),
    (WEB + "stop_grace_period: 5 pc", 4, 'web.stop_grace_period: time: invalid duration "5 pc"'),
    (WEB + " ports:\n      - '5'", 4, "yaml: line 4, column 11: mapping values are not allowed"),
    (WEB + "extends: {file: no.yaml, service: x}", 4, "/no.yaml: no such file or directory"),
    (WEB + "env_file: no.env", 4, "/no.env: no such file or directory"),
    (WEB + "container_name: xx\n    scale: 2", 5, "container name must be unique: invalid compose"),
    (
        WEB + "cpus: 1\n    deploy: {resources: {limits: {cpus: 2}}}",
        4,
        "can't set distinct values on 'cpus' and 'deploy.resources.limits.cpus'",
    ),
    (
        WEB + "tmpfs: /x\n    volumes: [/x, ./y:/y]",
        5,
        "services.web.volumes[0]: target /x already mounted as services.web.tmpfs[0]",
    ),
    ("include:\n  - no.yaml", 2, "/no.yaml: no such file or directory"),
    ("services:\n  web:\n    command: x", 2, '"web" has neither an image nor a build context'),
    ("secrets:\n  s: {}", 2, "secrets.s: one of file|environment must be set"),
]


@pytest.mark.parametrize(("text", "line", "message"), FAULTS)
def test_errors_include_their_location(load, text, line, message):
    with pytest.raises(ComposeError) as caught:
        load(text)
    assert message in caught.value.message
    assert (caught.value.file, caught.value.line) == (str(load.folder / "compose.yaml"), line)
    assert f"line {line}" in caught.value.message
    assert str(load.folder) in caught.value.message


def test_an_error_in_the_second_file_names_the_second_file(load):
    files = {"compose.override.yaml": "services:\n\n  web: {ports: 80}\n"}
    with pytest.raises(ComposeError) as caught:
        load("services: {web: {image: a, ports: ['80']}}\n", files=files)
    assert caught.value.file.endswith("compose.override.yaml")


def test_circular_extends_are_reported_with_the_whole_chain(load):
    with pytest.raises(ComposeError) as caught:
        load("services:\n  a: {extends: b}\n  b: {extends: a}\n")
    file = load.folder / "compose.yaml"
    assert f"Circular reference:\n  a in {file}\n  extends b in {file}\n" in caught.value.message


@pytest.mark.parametrize(
    ("other", "fault"),
    [
        ("include: [compose.yaml]\nservices: {x: {image: a}}", "include cycle detected"),
        ("services: {web: {image: b}}", r"services\.web conflicts with imported resource"),
    ],
)
def test_invalid_includes_are_refused(load, other, fault):
    with pytest.raises(ComposeError, match=fault):
        load("include: [other.yaml]\nservices: {web: {image: a}}", files={"other.yaml": other})


def test_remote_files_are_refused(load):
    with pytest.raises(Unsupported, match="local files only"):
        load("include: ['https://example.com/x.git']\nservices: {}\n")


def test_no_file_anywhere(load):
    with pytest.raises(NotFound, match="no configuration file provided: not found"):
        load(files={"compose.yaml": None})


def test_a_wrong_project_name_is_refused(load):
    with pytest.raises(InvalidArgument, match='invalid project name "No"'):
        load("services: {}", project_name="No")


def test_variables_that_are_not_set_are_warned_of_once(load):
    project = load("services: {web: {image: 'a$X', command: '$X', hostname: '$Y'}}\n")
    assert project.warnings == tuple(
        f'The "{name}" variable is not set. Defaulting to a blank string.' for name in "XY"
    )


def test_an_error_hints_at_unset_variables_and_hundreds_do_not_bury_it(load):
    image = "".join(f"$V{number}" for number in range(100))
    with pytest.raises(ComposeError) as caught:
        load(f"services: {{web: {{image: x{image}, tty: $V0}}}}")
    assert caught.value.hint.startswith('The "V0" variable is not set.')
    assert caught.value.hint.endswith("\n... and 95 more warnings")


def test_profiles_and_service_names_select_services(load):
    text = """
services:
  web: {image: a, depends_on: [db]}
  db: {image: b, volumes: [data:/d]}
  tool: {image: c, profiles: [tools], volumes: [more:/m]}
volumes: {data: , more: }
"""
    assert sorted(load(text).services) == ["db", "web"]
    assert sorted(load(text).disabled_services) == ["tool"]
    assert sorted(load(text, profiles=["*"]).services) == ["db", "tool", "web"]
    chosen = load(text, services=["tool"])
    assert (sorted(chosen.services), sorted(chosen.volumes)) == (["tool"], ["more"])
    alone = load(text, services=["web"], dependencies=False)
    assert (sorted(alone.services), alone.services["web"].depends_on) == (["web"], {})
    assert sorted(load(text, all_resources=True).volumes) == ["data", "more"]
    with pytest.raises(NoSuchService, match="no such service: nobody"):
        load(text, services=["nobody"])


def test_secrets_and_configs_get_their_content_from_environment_variables(load):
    text = """
services: {web: {image: a, secrets: [s], configs: [c]}}
secrets: {s: {environment: S}}
configs: {c: {environment: C}}
"""
    project = load(text, environment={"S": "hidden", "C": "open"})
    assert project.secrets["s"].content == "hidden"
    assert project.configs["c"].content == "open"


def test_records_are_typed(load):
    project = load(
        "services: {web: {image: a, mem_limit: 1g, stop_grace_period: 1m, cpus: '0.5',"
        " command: run 'a b', scale: '2', tty: 'true'}}\n"
    )
    web = project.services["web"]
    assert (web.mem_limit, web.stop_grace_period, web.cpus) == (2**30, 60 * 10**9, 0.5)
    assert (web.command, web.entrypoint, web.replicas, web.tty) == (("run", "a b"), None, 2, True)


def test_keys_newer_than_docker_compose_2_40_are_known(load):
    project = load("""
services:
  web:
    build: {context: ., no_cache_filter: [final]}
    pull_policy: refresh
    pull_refresh_after: 1d
    pre_start: [{command: prepare it, image: tool, per_replica: true}]
""")
    web = project.services["web"]
    assert (web.build.no_cache_filter, web.pull_refresh_after) == (("final",), "1d")
    hook = web.pre_start[0]
    assert (hook.command, hook.image, hook.per_replica) == (("prepare", "it"), "tool", True)
    # Docker Compose 5.5's order, on which the hash depends
    assert hook.__fields__[1:4] == ("command", "image", "user")


def keys_of(schema, rule):
    """The properties that a schema's rule allows, through references and alternatives."""
    while "$ref" in rule:
        rule = schema["$defs"][rule["$ref"].rpartition("/")[2]]
    keys = set(rule.get("properties", {}))
    for branch in (*rule.get("oneOf", ()), *rule.get("anyOf", ())):
        keys |= keys_of(schema, branch)
    return keys


@pytest.mark.parametrize(
    ("rule", "record"),
    [
        ("service", model.ComposeService),
        ("network", model.ComposeNetwork),
        ("volume", model.ComposeVolume),
        ("secret", model.FileObject),
        ("config", model.FileObject),
        ("model", model.Model),
        ("deployment", Deploy),
        ("healthcheck", Healthcheck),
        ("service_hook", LifecycleHook),
    ],
)
def test_records_have_every_key_of_the_schema(rule, record):
    schema = load_schema(COMPOSE_SCHEMA)
    fields = set(record.__fields__)
    missing = keys_of(schema, schema["$defs"][rule]) - fields
    assert missing <= ({"extends"} if record is model.ComposeService else set())


def test_a_symlinked_directory_names_the_project_after_the_symlink(tmp_path, monkeypatch):
    (tmp_path / "2").mkdir()
    (tmp_path / "2/compose.yaml").write_text("services: {a: {image: x, volumes: [./data:/data]}}")
    (tmp_path / "current").symlink_to("2")
    monkeypatch.chdir(tmp_path / "current")
    monkeypatch.setenv("PWD", str(tmp_path / "current"))
    project = load_project(LoadOptions())
    assert project.name == "current"
    assert project.services["a"].volumes[0].source == str(tmp_path / "current" / "data")


def test_a_secret_of_an_included_file_uses_the_environment_of_that_file(load):
    files = {"sub/compose.yaml": "secrets: {inner: {environment: WORD}}", "sub/.env": "WORD=hush"}
    text = "include: [sub/compose.yaml]\nservices: {a: {image: x, secrets: [inner]}}"
    project = load(text, files=files)
    assert project.secrets["inner"].content == "hush"
    assert "WORD" not in project.environment


def test_ranges_of_ports_are_bounded_for_all_services_together(load):
    text = "services:\n  a: {image: a, ports: [1-20000]}\n  b: {image: a, ports: [1-20000/udp]}\n"
    with pytest.raises(ComposeError, match=r"services.b.ports.0: more than 32768 ports.*line 3"):
        load(text)


def test_jobs_are_loaded_like_services_and_printed_apart(load):
    project = load("""
services: {web: {image: a}}
jobs:
  dump: {image: a, volumes: [vol:/v], umask: 027, triggers: {schedule: ["0 3 * * *"]}}
  other: {image: a, profiles: [off], triggers: {manual: true}}
volumes: {vol: {}}
""")
    assert (list(project.services), list(project.volumes)) == (["web"], ["vol"])
    (shown,) = render_project(project)["jobs"].values()
    assert (shown["umask"], shown["networks"]) == (0o27, {"default": None})
    assert shown["triggers"] == {"schedule": [{"cron": "0 3 * * *"}]}


@pytest.mark.parametrize(
    ("service", "job", "fault"),
    [
        ("", "a: {image: a, triggers: {manual: true}}", "jobs.a has the name of a service"),
        ("", "j: {image: a}", "missing property 'triggers'"),
        ("", "j: {image: a, triggers: {}}", "needs either"),
        ("", "j: {image: a, triggers: {manual: true, schedule: [x]}}", "needs either"),
        ("", "j: {image: a, restart: always, triggers: {manual: true}}", "'restart' not allowed"),
        ("depends_on: [j]", "j: {image: a, triggers: {manual: true}}", "can't depend on job"),
        ("pre_start: [{ports: [80]}]", "", "'ports' not allowed"),
        ("pre_start: [{volumes: [vol:/v]}]", "", "undefined volume v"),
        ("umask: 777", "", "invalid umask"),
    ],
)
def test_invalid_jobs_and_hooks_are_refused(load, service, job, fault):
    with pytest.raises(ComposeError, match=fault):
        load(f"services: {{a: {{image: a, {service}}}}}\njobs: {{{job}}}")
