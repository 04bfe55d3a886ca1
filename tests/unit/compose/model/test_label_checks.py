"""Settings of ours in the wrong place of a Compose file count, or get a warning."""

import os

import pytest

from sampan.compose.load.load import LoadOptions, load_project
from sampan.compose.model.label_checks import list_deploy_warnings, make_misplaced_label
from sampan.compose.model.updates import read_update_settings
from sampan.daemon.internet.misplaced_labels import read_misplaced_label
from sampan.errors import InvalidArgument
from sampan.wire.extensions.labels import (
    CONTAINER,
    MISPLACED,
    SOCKET,
    check_labels,
    list_misspelled_socket_keys,
)


@pytest.fixture
def load(tmp_path):
    def write_and_load(*lines):
        service = "".join(f"    {line}\n" for line in ("image: web", *lines))
        (tmp_path / "compose.yaml").write_text(f"name: shop\nservices:\n  web:\n{service}")
        return load_project(LoadOptions(files=[str(tmp_path / "compose.yaml")]))

    return write_and_load


@pytest.mark.parametrize(
    ("lines", "settings"),
    [
        (
            ["labels: [org.sampan.update.order=Atomic]"],
            {"order": "rolling", "on-failure": "rollback"},
        ),
        (["x-sampan.update: rolling"], {"order": "rolling"}),
        (["x-sampan.update: {drain: 5s}"], {"drain": "5s"}),
        (["x-sampan: {update.snapshot: true}"], {"snapshot": "true"}),
        (
            ["x-sampan: {update: rolling}", "x-sampan.update.snapshot: no"],
            {"order": "rolling", "snapshot": "false"},
        ),
    ],
)
def test_a_dotted_path_written_as_one_key_is_recognized(load, lines, settings):
    project = load(*lines)
    assert read_update_settings(project, project.services["web"]) == settings
    assert not project.warnings


@pytest.mark.parametrize("key", ["x-sampan.updte", "x-sampan-update", "x-sampam.update"])
def test_a_typo_in_a_dotted_key_gets_a_warning(load, key):
    (warning,) = load(f"{key}: rolling").warnings
    assert "did you mean" in warning


def test_our_labels_under_deploy_get_a_warning(load):
    project = load("deploy: {labels: {org.sampan.domain: shop.test, traefik.enable: 'true'}}")
    (warning,) = list_deploy_warnings(project)
    assert "org.sampan.domain has no effect under deploy.labels" in warning
    assert make_misplaced_label(project, project.services["web"]) == {}


@pytest.mark.parametrize(
    ("line", "place"),
    [
        ("deploy: {labels: {org.sampan.socket: watch}}", "deploy.labels"),
        ("deploy: {labels: ['org.sampan.socket: watch']}", "deploy.labels"),
        ("x-sampan.socket: watch", "x-sampan"),
    ],
)
def test_the_client_and_the_engine_both_detect_a_misplaced_access_control_label(
    load, tmp_path, line, place
):
    project = load(line)
    assert make_misplaced_label(project, project.services["web"]) == {MISPLACED: place}
    assert read_misplaced_label([str(tmp_path / "compose.yaml")], "web", SOCKET) == place


def test_unreadable_files_and_a_reset_yield_no_misplaced_access_control_label(load, tmp_path):
    load("deploy: {labels: {org.sampan.socket: watch}}")
    (tmp_path / "reset").write_text("services: {web: {deploy: !reset null}}")
    (tmp_path / "broken").write_text("services: [")
    os.mkfifo(tmp_path / "pipe")
    names = ("compose.yaml", "reset", "broken", "pipe", "missing")
    assert read_misplaced_label([str(tmp_path / name) for name in names], "web", SOCKET) == ""


def test_access_control_labels_match_in_any_spelling_and_others_are_ignored():
    near = [
        *("org.sampan_socket", "org.sampan-socket", "orgsampan.socket", "org:sampan:socket"),
        *("org.sampan.socket: discover", "org.sampan.socket discover", '"org.sampan.socket'),
        *("org.sampan.docker-socket", "org.sampan.socket.level", "ogr_sampan_socket"),
    ]
    others = [
        *("org.sampan.socket", "ORG.SAMPAN.SOCKET", "org.sampan.domain", "com.company.socket"),
        *("traefik.http.routers.sampan-socket.rule", "com.sample.socket", "org.sampan.backup"),
    ]
    assert list_misspelled_socket_keys(dict.fromkeys([*near, *others], "")) == near


@pytest.mark.parametrize(
    "key",
    [
        *("org.sampan.domain.login", "org.sampan.domain.logn", "org.sampan.login"),
        *("org.sampan.domain.basic-auth", "org.sampan.domain.password", "org.sampan_domain_login"),
        "org.sampan.domain.login: ann:hunter2",
    ],
)
def test_an_ineffective_basic_auth_label_is_refused_without_showing_its_value(key):
    with pytest.raises(InvalidArgument, match="login") as refusal:
        check_labels({key: "ann:hunter2"}, CONTAINER)
    assert "hunter2" not in refusal.value.message


def test_a_misplaced_basic_auth_label_is_refused(load):
    project = load("deploy: {labels: {org.sampan.domain.login: 'ann:hunter2'}}")
    with pytest.raises(InvalidArgument, match=r"gives no protection under deploy\.labels"):
        make_misplaced_label(project, project.services["web"])


def test_an_empty_label_file_of_an_open_site_gets_a_warning(load, tmp_path):
    labels = tmp_path / "admin.labels"
    site = ("label_file: admin.labels", "labels: {org.sampan.domain: admin.example.com}")
    labels.touch()
    assert "is empty, so the site requires no password" in "".join(load(*site).warnings)
    assert not load("label_file: admin.labels").warnings
    labels.write_text("# open to all\n")
    assert not load(*site).warnings


def test_a_typo_in_a_domain_label_is_not_mistaken_for_basic_auth():
    for key in (
        "org.sampan.domains",
        "org.sampan.author",
        "org.sampan.domian",
        "org.sampan.domain: auth.example.com",
    ):
        (warning,) = check_labels({key: "shop.test"}, CONTAINER)
        assert "login" not in warning


@pytest.mark.parametrize("line", ["org.sampan.domain.login", "ann:$2a$10$" + "x" * 53, SOCKET])
def test_an_incomplete_access_control_label_in_a_label_file_is_refused(load, tmp_path, line):
    (tmp_path / "labels").write_text(f"# org.sampan.domain.login\nbare\n{line}\n")
    with pytest.raises(InvalidArgument, match="line 3 protects nothing"):
        load("label_file: labels", "labels: {org.sampan.domain: example.com}")
    load("label_file: labels", "labels: {org.sampan.socket: watch}")
