"""`sampan convert` over the corpus and the examples, against the official schemas.

Kubernetes: the API's own JSON schemas, strict (an unknown field is an error), and rules of the
API that no schema has: names, references, unique ports. ECS: the service's own model as boto3
carries it. The full stack is compared with a golden file, which
`SAMPAN_GOLDEN=1 pytest tests/contract/compose/test_convert.py` writes anew.
"""

import functools
import json
import os
import re
from unittest.mock import patch

import botocore.session
import pytest
import yaml
from botocore.validate import ParamValidator
from kubernetes_validate import utils

from contract.compose.projects import CASES, CORPUS, Case
from integration.harness import ROOT

GOLDEN = CORPUS.with_name("golden")
EXAMPLES = {str(path.parent) for path in (ROOT / "examples").rglob("*compose.y*ml")}
EACH = pytest.mark.parametrize("path", [*CASES, *sorted(EXAMPLES)], ids=os.path.basename)
LABEL = re.compile(r"[a-z]([-a-z0-9]{0,61}[a-z0-9])?")
KINDS = {"Deployment", "DaemonSet", "Job"}


class Loader(yaml.SafeLoader):
    """Takes `=` and `<<` as values for text, as Go's readers do."""


for tag in ("value", "merge"):
    Loader.add_constructor(f"tag:yaml.org,2002:{tag}", yaml.SafeLoader.construct_yaml_str)


def convert(path, *words):
    case = Case(path)
    return case.ours("convert", *words, *case.flags, *case.services)


# Else it reads its megabyte of definitions for each manifest.
utils.schema_contents = functools.cache(utils.schema_contents)
validate = functools.partial(utils.validate, desired_version=utils.latest_version(), strict=True)


@functools.cache
def task_shape():
    model = botocore.session.get_session().get_service_model("ecs")
    return model.operation_model("RegisterTaskDefinition").input_shape


def check_rules(manifests):
    """What the API server checks beyond the schemas."""
    there = {(manifest["kind"], manifest["metadata"]["name"]) for manifest in manifests}
    assert len(there) == len(manifests)
    for manifest in manifests:
        assert LABEL.fullmatch(manifest["metadata"]["name"])
        if manifest["kind"] == "Service":
            ports = manifest["spec"].get("ports", [])
            assert len({(p["port"], p["protocol"]) for p in ports}) == len(ports)
            assert all(len(p["name"]) <= 15 for p in ports)
        if manifest["kind"] in KINDS:
            check_pod(manifest, there)


def check_pod(workload, there):
    template = workload["spec"]["template"]
    if workload["kind"] != "Job":
        wanted = workload["spec"]["selector"]["matchLabels"].items()
        assert wanted <= template["metadata"]["labels"].items()
    pod = template["spec"]
    (container,) = pod["containers"]
    volumes = [volume["name"] for volume in pod.get("volumes", [])]
    assert len(set(volumes)) == len(volumes)
    mounts = container.get("volumeMounts", [])
    assert {mount["name"] for mount in mounts} == set(volumes)
    assert len({mount["mountPath"] for mount in mounts}) == len(mounts)
    assert all(re.fullmatch("/[^:]*", mount["mountPath"]) for mount in mounts)
    for source in container.get("envFrom", []):
        assert ("ConfigMap", source["configMapRef"]["name"]) in there
    for probe in ("livenessProbe", "readinessProbe", "startupProbe"):
        for name, value in container.get(probe, {}).items():
            assert name == "exec" or value >= 1


@EACH
def test_kubernetes_manifests_are_valid(path):
    status, out, errors = convert(path, "--to", "kubernetes")
    assert status == 0, errors
    manifests = list(yaml.load_all(out, Loader))
    assert KINDS & {manifest["kind"] for manifest in manifests} or "provider" in errors
    for manifest in manifests:
        validate(manifest)
    check_rules(manifests)


@EACH
def test_ecs_task_definitions_are_valid(path):
    status, out, errors = convert(path, "--to", "ecs")
    assert status == 0, errors
    task = json.loads(out)
    report = ParamValidator().validate(task, task_shape())
    assert not report.has_errors(), report.generate_report()
    names = [definition["name"] for definition in task["containerDefinitions"]]
    assert len(set(names)) == len(names)
    volumes = {volume["name"] for volume in task.get("volumes", [])}
    for definition in task["containerDefinitions"]:
        assert {point["sourceVolume"] for point in definition.get("mountPoints", [])} <= volumes
        assert {
            dependency["containerName"] for dependency in definition.get("dependsOn", [])
        } <= set(names)
        assert {link.partition(":")[0] for link in definition.get("links", [])} <= set(names)


@pytest.mark.parametrize("target", ["kubernetes", "ecs"])
def test_the_full_stack_matches_the_golden_files(target):
    words = ["--to", target, "--report", "json"]
    _, out, errors = convert("61-full-stack", *words)
    report = json.dumps(json.loads(errors), indent=2) + "\n"
    here = str(CORPUS / "61-full-stack")
    in_names = re.sub(r"[^-._a-zA-Z0-9]+", "-", here)  # of volumes
    suffix = "yaml" if target == "kubernetes" else "json"
    for name, text in ((f"{target}.{suffix}", out), (f"{target}-report.json", report)):
        text = text.replace(here, "/project").replace(in_names, "-project")
        if os.environ.get("SAMPAN_GOLDEN"):
            (GOLDEN / name).write_text(text)
        assert text == (GOLDEN / name).read_text()


def test_strict_mode_reports_through_the_exit_status():
    minimal = "01-minimal"
    stack = "61-full-stack"
    strict = ["--to", "kubernetes", "--strict"]
    assert convert(minimal, *strict)[0] == 0
    status, out, errors = convert(stack, *strict)
    assert status == 3
    assert "dropped: proxy: depends_on.api: " in errors
    assert "# dropped: proxy: depends_on.api: " in out
    assert out.count("apiVersion: ") > 5  # written all the same


def test_files_go_into_a_directory_and_secrets_are_for_their_owner_only(tmp_path):
    place = tmp_path / "new" / "place"
    words = ["--to", "kubernetes", "-o", str(place), "-p", "other"]
    status, out, _ = convert("61-full-stack", *words)
    assert status == 0
    files = sorted(place.iterdir())
    assert sorted(out.splitlines()) == [str(file) for file in files]
    for file in files:
        manifest = yaml.safe_load(file.read_text())
        assert manifest["metadata"]["labels"]["app.kubernetes.io/part-of"] == "other"
        validate(manifest)
    secret = place / "jwt-secret.yaml"
    assert secret.stat().st_mode & 0o777 == 0o600
    secret.chmod(0o644)
    assert convert("61-full-stack", *words)[0] == 0
    assert secret.stat().st_mode & 0o777 == 0o600
    with patch("pathlib.Path.chmod", side_effect=PermissionError):  # as on FAT
        assert convert("61-full-stack", *words)[0] == 0


def test_invalid_arguments_are_refused():
    for words, wanted, said in ((["--to", "nomad"], 125, "kubernetes, ecs"), ([], 1, "--to")):
        status, _, errors = convert("01-minimal", *words)
        assert (status, said in errors) == (wanted, True)
