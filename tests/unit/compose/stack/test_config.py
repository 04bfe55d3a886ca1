"""`stack config`, whose output `stack deploy` reads."""

from sampan.compose.load.load import LoadOptions, load_project
from sampan.compose.stack.config import render_stack

TEXT = """
version: "3.8"
services:
  web:
    image: busybox
    ports: ["80:80"]
    secrets: [word]
    volumes: ["data:/data", "/srv:/srv", {type: tmpfs, target: /t, tmpfs: {size: 100}}]
    extra_hosts: ["a:1.2.3.4"]
    deploy: {resources: {limits: {cpus: "0.5"}}}
volumes: {data: {}, other: {external: true}}
secrets: {word: {file: /word}}
"""


def test_only_external_resources_have_a_name_and_output_uses_the_stack_file_format(tmp_path):
    file = tmp_path / "stack.yml"
    file.write_text(TEXT)
    options = LoadOptions(
        files=[str(file)], project_name="stack", normalise=False, all_resources=True
    )
    project = load_project(options)
    rendered = render_stack(project, project.version)
    assert list(rendered) == ["version", "services", "volumes", "secrets"]
    assert rendered["version"] == "3.8"
    assert rendered["volumes"] == {"data": {}, "other": {"name": "other", "external": True}}
    assert rendered["secrets"] == {"word": {"file": "/word"}}
    web = rendered["services"]["web"]
    assert web["ports"][0]["published"] == 80
    assert web["secrets"] == [{"source": "word"}]
    assert web["extra_hosts"] == ["a:1.2.3.4"]
    assert web["deploy"]["resources"]["limits"] == {"cpus": "0.5"}
    assert web["volumes"][1:] == [
        {"type": "bind", "source": "/srv", "target": "/srv"},
        {"type": "tmpfs", "target": "/t", "tmpfs": {"size": 100}},
    ]
