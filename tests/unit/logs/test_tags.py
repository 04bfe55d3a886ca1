import pytest

from sampan.errors import InvalidArgument
from sampan.logs.tags import LogTagContext, build_attributes, render

FACTS = LogTagContext(
    id="0123456789abcdef",
    name="box",
    image_id="sha256:fedcba9876543210",
    image_name="busybox:1",
    command="sh -c true",
    labels={"a": "1", "com.x/y": "2"},
    env={"X1": "x", "Y": "y"},
    hostname="host",
    created="2026-01-02T03:04:05.6Z",
    argv=("sh", "-c", "true"),
)


@pytest.mark.parametrize(
    ("template", "expected"),
    [
        ("plain", "plain"),
        ("{{.Name}}/{{ .ID }}/{{.FullID}}", "box/0123456789ab/0123456789abcdef"),
        ("{{.ImageName}} {{.ImageID}}", "busybox:1 fedcba987654"),
        ("{{.ImageFullID}}", "sha256:fedcba9876543210"),
        ("{{.Command}}@{{.Hostname}} {{.DaemonName}}", "sh -c true@host docker"),
        ("{{upper .Name}} {{lower .Name}} {{json .Name}}", 'BOX box "box"'),
        ("{{truncate .FullID 4}}", "0123"),
        ('{{index .ContainerLabels "com.x/y"}}-{{.ContainerLabels.a}}', "2-1"),
        ("{{.ContainerEntrypoint}}{{.ContainerArgs}}", "sh[-c true]"),
        ("{{.ContainerCreated}}", "2026-01-02 03:04:05.6 +0000 UTC"),
        ("{{.ContainerLabels.nosuch}}", "<no value>"),
        ("{{if .Name}}{{slice .ID 0 4 | upper}}{{else}}-{{end}}", "0123"),
    ],
)
def test_templates_are_filled_in(template, expected):
    assert render(template, FACTS) == expected


@pytest.mark.parametrize("template", ["{{.Nosuch}}", "{{nosuch .Name}}", "{{.Name", "{{}}"])
def test_templates_that_go_refuses_are_refused(template):
    with pytest.raises(InvalidArgument) as failure:
        render(template, FACTS)
    assert "log-tag" in failure.value.message


def test_attributes_are_selected_labels_env_vars_and_a_tag():
    options = {"labels": "a,nosuch", "env-regex": "^X", "tag": "{{.Name}}/{{.ID}}"}
    assert build_attributes(options, FACTS) == {"a": "1", "X1": "x", "tag": "box/0123456789ab"}


def test_without_options_there_are_no_attributes():
    assert build_attributes({}, FACTS) == {}
