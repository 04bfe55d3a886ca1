"""`convert`: which words are files and which services."""

from functools import partial

import pytest


@pytest.fixture
def convert(sampan, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "boat.yaml").write_text("services: {web: {image: web}, cache: {image: cache}}\n")
    return partial(sampan, "convert", "--to", PWD=str(tmp_path))


def test_a_file_may_stand_without_its_flag(convert):
    done = convert("kubernetes", "boat.yaml", "web")
    assert (done.status, "image: web" in done.out, "image: cache" in done.out) == (0, True, False)


def test_another_word_is_a_service(convert):
    done = convert("ecs", "-f", "boat.yaml", "absent.yaml")
    assert (done.status, "no such service: absent.yaml" in done.err) == (1, True)


def test_a_project_without_services_is_no_manifest(convert, tmp_path):
    (tmp_path / "boat.yaml").write_text("services: {web: {image: web, profiles: [later]}}\n")
    done = convert("kubernetes", "boat.yaml")
    assert (done.status, done.out, done.err) == (1, "", "no service selected\n")
