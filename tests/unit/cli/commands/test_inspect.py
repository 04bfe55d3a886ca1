import pytest

CONTAINER = {
    "Id": "a" * 64,
    "Name": "/c1",
    "State": {"Status": "running"},
    "Config": {"Entrypoint": None, "Labels": {}, "Cmd": ["x"]},
    "HostConfig": {"NanoCpus": 5, "LogConfig": {"Type": "json-file", "Config": {"a": "b"}}},
    "Healthcheck": {"Retries": 2, "Test": ["CMD", "x"]},
    "ExecIDs": None,
    "Empty": [],
}


@pytest.fixture(autouse=True)
def _known(engine):
    engine.on("GET", "/containers/c1/json", CONTAINER)
    engine.on("GET", "/volumes/v", {"Name": "v", "Labels": None})


def test_prints_the_engines_json_indented(sampan):
    out = sampan("inspect", "c1").out
    assert out.startswith('[\n    {\n        "Id": "aaa')
    assert '        "Empty": []\n    }\n]\n' in out


def test_a_missing_object_prints_an_empty_list(sampan):
    assert sampan("inspect nope") == (1, "[]\n", "Error: No such object: nope\n")
    assert sampan("inspect", "-f", "{{.Id}}", "nope").out == "\n"


def test_an_empty_name_is_refused_before_it_means_something_else(sampan, engine):
    assert sampan("inspect", "").err == "invalid container name or ID: value is empty\n"
    assert sampan("volume", "rm", "").err == "invalid volume name or ID: value is empty\n"
    assert engine.requests == []


def test_an_unknown_type_lists_the_valid_types(sampan):
    outcome = sampan("inspect", "--type", "pod", "x")
    assert outcome.err.startswith('unknown type: "pod": must be one of "config", "container", ')


def test_existing_objects_of_any_type_are_still_printed(sampan):
    assert sampan("inspect -f {{.Name}} v") == (0, "v\n", "")
    assert sampan("inspect -f {{.Name}} c1 nope")[:2] == (1, "/c1\n")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("{{.Config.Entrypoint}} {{json .ExecIDs}}", "[] null"),
        ("{{.State.Health}} {{.SizeRw}}", "<nil> <nil>"),
        ("{{if .State.Health}}yes{{else}}no{{end}}", "no"),
        ("{{.ID}} {{.HostConfig.NanoCPUs}}", "a" * 64 + " 5"),
        ("{{.HostConfig.LogConfig}}", "{json-file map[a:b]}"),
        ("{{.Config.Labels.nope}}", "<no value>"),
        ("{{json .Healthcheck}}", '{"Test":["CMD","x"],"Retries":2}'),
        ("{{json .Config}}", '{"Entrypoint":null,"Labels":{},"Cmd":["x"]}'),
    ],
)
def test_templates_see_go_types(sampan, text, expected):
    assert sampan("inspect", "-f", text, "c1").out == expected + "\n"


def test_the_image_config_shows_only_fields_that_are_set(sampan, engine):
    config = {"Hostname": "", "Cmd": ["sh"], "Env": ["A=1"], "User": "", "Volumes": None}
    engine.on("GET", "/images/i/json", {"Id": "x", "RootFS": {}, "Config": config})
    text = "{{json .Config}} {{.Config.User}} {{.Config.Volumes}} {{.Config.Hostname}}"
    out = sampan("image", "inspect", "-f", text, "i").out
    assert out == '{"Env":["A=1"],"Cmd":["sh"]}  map[] \n'


def test_template_errors(sampan):
    said = sampan.refusal("inspect", "-f", "{{.NoSuch}}", "c1")
    assert "template parsing error: template: :1:2: executing" in said
    assert sampan("inspect", "-f", "{{", "c1").status == 64
