"""`sampan hub user|org|gc` as a user types them."""

import errno
import io
import json
import os
import socket
from unittest.mock import Mock

import pytest

from sampan.cli.main import main
from sampan.hub.commands.completion import list_flags
from sampan.hub.config import make_hub_parser
from sampan.hub.db.schema import manifests
from unit.hub.running import CHEAP, PASSWORD, RunningRegistry


@pytest.fixture
def hub(tmp_path, monkeypatch, capsys):
    """`hub("user", "list")`: status, output, errors; the root holds one account."""

    os.umask(0o022)
    monkeypatch.setattr("sampan.hub.accounts.passwords.PasswordHasher", lambda: CHEAP)

    def run(*words, root=tmp_path, stdin="correct horse 5\n"):
        monkeypatch.setattr("sys.stdin", io.StringIO(stdin))
        status = main(["hub", *words, "--root", str(root)], {})
        return status, *capsys.readouterr()

    begun = run("user", "add", "--admin", "--email=c@ship.example", "--password-stdin", "captain")
    assert begun == (0, "captain\n", f"no hub found in {tmp_path}: creating a new one\n")
    return run


def test_accounts_are_listed_like_everything_else(hub):
    assert hub("user", "add", "--password-stdin", "mate") == (0, "mate\n", "")
    status, text, _ = hub("user", "list")
    assert status == 0
    assert text.splitlines() == [
        "NAME      EMAIL            ROLE      STATUS",
        "captain   c@ship.example   admin     active",
        "mate                       user      active",
    ]
    assert hub("user", "list", "-q") == (0, "captain\nmate\n", "")
    assert hub("user", "list", "--format", "{{.Name}}={{.Role}}")[1] == "captain=admin\nmate=user\n"
    rows = map(json.loads, hub("user", "list", "--format", "json")[1].splitlines())
    assert [row["Name"] for row in rows] == ["captain", "mate"]


def test_a_first_account_without_admin_causes_a_warning(hub, tmp_path):
    status, _, errors = hub("user", "add", "--password-stdin", "ann", root=tmp_path / "other")
    assert status == 0
    assert "this hub has no administrator" in errors


def test_removing_the_last_administrator_causes_a_warning(hub):
    hub("user", "add", "--password-stdin", "--admin", "ann")
    hub("user", "add", "--password-stdin", "mate")
    assert "administrator" not in hub("user", "remove", "ann")[2]
    assert "this hub has no administrator" in hub("user", "remove", "captain")[2]
    assert "whoever signs up first" in hub("user", "remove", "mate")[2]


def test_organisations_and_their_members_are_added_and_removed(hub):
    add = ("user", "add", "--password-stdin")
    assert hub(*add, "captain") == (1, "", "the name captain is taken\n")
    assert "at least 8 characters" in hub(*add, "mate", stdin="short\n")[2]
    assert hub("user", "add", "mate")[0] == 125, "no terminal, no --password-stdin"
    assert hub(*add, "mate")[0] == 0
    assert hub("org", "add", "--owner", "captain", "crew") == (0, "crew\n", "")
    assert hub("org", "member", "--role", "editor", "crew", "mate")[0] == 0
    assert hub("org", "list")[1] == "NAME      MEMBERS\ncrew      captain=owner,mate=editor\n"
    assert "last owner" in hub("org", "member", "--role", "none", "crew", "captain")[2]
    assert hub("user", "remove", "captain")[0] == 1
    assert hub("org", "remove", "crew")[0] == hub("user", "remove", "mate")[0] == 0


def test_a_password_is_set_while_the_hub_is_running(hub, harbour):
    words = ("user", "passwd", "--password-stdin", "bob")
    assert hub(*words, root=harbour.root, stdin="other-Pass-9\n")[0] == 0
    assert [harbour.knock("bob", password).status for password in (PASSWORD, "other-Pass-9")] == [
        401,
        200,
    ]


def test_a_mistyped_root_does_not_create_a_new_hub(hub, tmp_path):
    typo = tmp_path / "typo"
    for words in (("user", "list"), ("org", "list"), ("gc",)):
        assert hub(*words, root=typo) == (1, "", f"no hub in {typo}\n")
    assert not typo.exists()


def test_a_command_creates_the_database_with_private_permissions(hub, tmp_path):
    modes = {path.name: path.stat().st_mode & 0o777 for path in tmp_path.glob("hub.db*")}
    assert modes == {"hub.db": 0o600}


def test_gc_reports_that_it_does_not_apply_retention_rules(hub, harbour):
    for tag in "12":
        harbour.push("alice/ruled", tag, who="alice")
    hub("rules", "retention", "--newest=1", "alice/ruled", root=harbour.root)
    assert "tags that no rule keeps: 1; this command" in hub("gc", root=harbour.root)[2]


def test_gc_uses_the_lifetimes_of_the_hub_by_default(hub, tmp_path_factory):
    root = tmp_path_factory.mktemp("hub")
    with RunningRegistry(root, untagged_age_s=0) as running:
        running.push_image("1", b"old layer")
        running.push_image("1", b"new layer")
        running.execute(manifests.update().values(touched_ns=1))
    assert " 0 manifests" in hub("gc", root=root)[1]
    assert " 1 manifests" in hub("gc", "--untagged-age=30d", root=root)[1]


def test_gc_deletes_nothing_by_lifetimes_that_a_full_disk_left_outdated(
    hub, tmp_path_factory, monkeypatch
):
    root = tmp_path_factory.mktemp("hub")
    with RunningRegistry(root):
        full = OSError(errno.ENOSPC, "No space left on device")
        monkeypatch.setattr("sampan.hub.gc_settings.write_atomic", Mock(side_effect=full))
    with RunningRegistry(root):  # the same settings need no room
        assert hub("gc", root=root)[0] == 0
    with RunningRegistry(root, untagged_age_s=0):
        status, output, errors = hub("gc", root=root)
    assert (status, output) == (1, "")
    assert "restart the hub" in errors


def test_gc_and_bad_command_lines(hub, harbour):
    harbour.push("alice/gc", "1", who="alice")
    assert hub("gc", "--dry-run", root=harbour.root)[1].startswith("would remove: 0 blobs")
    assert hub("--nonsense")[0] == hub("gc", "--lease", "1s")[0] == 125
    status, page, _ = hub("gc", "--help")
    assert (status, page.split()[:4]) == (0, ["Usage:", "sampan", "hub", "gc"])


def test_ls_is_list(hub):
    assert "captain" in hub("user", "ls")[1]
    assert hub("user", "ls") == hub("user", "list")


def test_a_port_in_use_is_reported_once(tmp_path, capsys):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        assert main(["hub", "--root", str(tmp_path), "--listen", address], {}) == 1
    said = capsys.readouterr().err
    assert f"can't listen on {address}: Address already in use" in said
    assert said.count("127.0.0.1") == 1


def test_users_are_invited_and_recovered_through_the_cli(hub):
    assert hub("org", "add", "--owner", "captain", "crew")[0] == 0
    url = ("--public-url", "https://hub.example")
    status, text, _ = hub("user", "invite", "--org", "crew", *url, "a@b.c", "d@e.f")
    assert status == 0
    starts = [line.partition("/invitation/")[0] for line in text.splitlines()]
    assert starts == ["a@b.c\thttps://hub.example", "d@e.f\thttps://hub.example"]
    assert hub("user", "invite", "nonsense") == (1, "", "invalid email address\n")
    assert hub("user", "codes-off", "captain") == (
        1,
        "",
        "captain doesn't have two-factor authentication enabled\n",
    )
    assert hub("org", "codes", "crew", "needed") == (0, "crew\n", "")


def test_help_lists_commands_first_and_explains_only_relevant_flags():
    lines = make_hub_parser().format_help().splitlines()
    assert lines[4:6] == ["Commands:", "  user     Manage accounts"]
    assert dict(list_flags(["copy", "log"]))["--lease"] == ""
    assert "blobs" in dict(list_flags(["gc"]))["--lease"]
