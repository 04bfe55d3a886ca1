"""Containers are labelled with the files that define them, for backups."""

import json

from sampan.compose.apply.translate import CreateInputs, make_create_body
from sampan.compose.load.load import LoadOptions, load_project
from sampan.compose.model.labels import SOURCE_FILES

MAIN = """
include: [../db/compose.yaml]
services:
  web:
    extends: {file: base.yaml, service: base}
    env_file: [my web.env, {path: absent.env, required: false}]
    label_file: labels
    secrets: [key, word]
secrets: {key: {file: key.pem}, word: {environment: WORD}}
"""
FILES = {
    "app/compose.yaml": MAIN,
    "app/base.yaml": "services: {base: {image: busybox}}",
    "db/compose.yaml": "services: {db: {image: busybox}}",
    **dict.fromkeys(("app/.env", "app/my web.env", "app/labels", "app/key.pem", "db/.env"), ""),
}


def test_each_file_that_the_loader_reads_is_in_the_label(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    project = load_project(LoadOptions(working_directory=tmp_path / "app"))
    labels = make_create_body(project, project.services["web"], CreateInputs())["Labels"]
    assert json.loads(labels[SOURCE_FILES]) == [str(tmp_path / name) for name in sorted(FILES)]
