"""`sampan compose config` against the real Docker Compose, on sixty-one varied projects.

The real program runs live: what it prints is what we print, and its configuration hashes are ours.
"""

import json

import pytest

from contract.compose.projects import CASES, CORPUS, Case
from sampan.compose.load.schema import COMPOSE_SCHEMA, load_schema
from sampan.compose.load.yamltree import read_documents

NEWER = {"pre_start", "pull_refresh_after", "umask"}  # keys that Docker Compose 2.40 doesn't know
FORMS = ["--format=json", "--format=yaml", "--hash=*"]


def read(outcome):
    """Return the output of a program that has succeeded, and its warnings, each once."""
    status, out, errors = outcome
    assert status == 0, errors
    warnings = [line for line in errors.splitlines() if "level=warning" in line]
    return out, {line.partition("msg=")[2] for line in warnings}


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("name", CASES)
def test_config_prints_what_docker_compose_prints(name, form, tmp_path):
    case = Case(name)
    hashes = "--hash" in form
    words = [*case.flags, "config", form, *([] if hashes else case.services)]
    if hashes and any("env_file" in path.read_text() for path in (CORPUS / name).rglob("*.y*ml")):
        # 2.40 leaves env files out of these hashes, but not out of the containers' labels.
        resolved, warnings = read(case.real(*case.flags, "config"))
        (tmp_path / "compose.yaml").write_text(resolved)
        expected = read(Case(tmp_path).real("--profile=*", "config", form))[0], warnings
    else:
        expected = read(case.real(*words))
    assert read(case.ours("compose", *words)) == expected


def used_service_keys():
    for path in CORPUS.rglob("*.y*ml"):
        for document in read_documents(path.read_text(), str(path)):
            tree = document.tree if isinstance(document.tree, dict) else {}
            for service in (tree.get("services") or {}).values():
                yield from service or {}


def test_every_service_key_of_the_schema_is_in_the_corpus():
    known = set(load_schema(COMPOSE_SCHEMA)["$defs"]["service"]["properties"])
    assert known - set(used_service_keys()) == NEWER


@pytest.mark.parametrize("kind", ["build", "deploy", "healthcheck"])
def test_every_key_of_larger_sections_is_in_the_corpus(kind):
    schema = load_schema(COMPOSE_SCHEMA)["$defs"]
    sections = {
        "build": schema["service"]["properties"]["build"]["oneOf"][1],
        "deploy": schema["deployment"],
        "healthcheck": schema["healthcheck"],
    }
    text = "\n".join(path.read_text() for path in CORPUS.rglob("*.y*ml"))
    missing = {key for key in sections[kind]["properties"] if f"{key}:" not in text}
    assert missing <= {"no_cache_filter"}  # newer than Docker Compose 2.40


LISTS = ["--services", "--images", "--volumes", "--networks", "--profiles", "--environment"]
RAW = ["--no-interpolate", "--no-path-resolution", "--variables --format json"]
LISTED = ["12-dot-env", "29-override-file", "35-extends-other-file"]


@pytest.mark.parametrize("flags", LISTS + RAW)
def test_listings_match_docker_compose(flags):
    """Go prints its maps in any order: the lines count."""
    for case in map(Case, LISTED):
        expected = read(case.real("config", *flags.split()))[0]
        out = read(case.ours("compose", "config", *flags.split()))[0]
        assert sorted(out.splitlines()) == sorted(expected.splitlines())


def test_printed_config_loads_as_the_same_project(tmp_path):
    first = read(Case("61-full-stack").ours("compose", "config"))[0]
    (tmp_path / "compose.yaml").write_text(first)
    assert read(Case(tmp_path).ours("compose", "config"))[0] == first
    assert json.loads(read(Case(tmp_path).ours("compose", "config", "--format=json"))[0])
