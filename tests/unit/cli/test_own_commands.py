"""The commands that Docker lacks agree on spellings, formats and times, and complete names."""

import json
import signal
import subprocess
import sys
import time

import pytest

from sampan.cli.commands import jobs
from sampan.cli.completion import sampan_sources
from sampan.lib.text.flags import parse
from sampan.wire.extensions.features import FEATURES, HEADER

CREATED = "2026-12-22T03:00:07Z"
BACKUP = {"ID": "0241f5c8", "Created": CREATED, "Engine": "e", "Test": "passed"}
BACKUP |= {"Volumes": 2, "Containers": 3, "Size": 2000, "Problems": 0}
CONTENT = [
    {"Name": "shop_data", "Size": 7, "Users": ["shop-db-1"], "Projects": ["shop"]},
    {"Name": "--dump shop-db-1", "Size": 9, "Users": ["shop-db-1"]},
]


def make_job_answer(listing):
    messages = [{"listing": listing}, {"outcome": {"error": ""}}]
    return "".join(json.dumps(message) + "\n" for message in messages).encode()


@pytest.fixture(autouse=True)
def _answers(engine, monkeypatch):
    engine.on("GET", "/_ping", b"OK", headers={HEADER: ",".join(FEATURES)})
    report = {"Backups": [BACKUP], "Next": 1797994800, "Failure": ""}
    engine.on("POST", "/backups/list", make_job_answer(report))
    engine.on("POST", "/backups/files", make_job_answer(CONTENT))
    engine.on("POST", "/backups/test", make_job_answer(None))
    domain = {"Name": "shop.example.com", "Targets": [], "Expires": "", "Error": ""}
    engine.on("GET", "/sampan/domains", [domain, {**domain, "Name": ""}])
    update = {"Name": "web", "Image": "nginx", "Rule": "patch", "Next": "", "Status": "up to date"}
    engine.on("GET", "/sampan/updates", [update])
    receiver = {"Id": "46979332", "Kind": "ntfy", "Address": "a", "Waiting": 0, "Error": ""}
    engine.on("GET", "/sampan/alerts", [receiver])
    engine.on("GET", "/sampan/sockets", [{"Name": "traefik", "Level": "discover", "Path": "/p"}])
    engine.on("GET", "/sampan/status", {"Problems": [{"Subject": "shop/web"}]})
    item = {"Id": "ab12", "Type": "volume", "Name": "old", "Removed": CREATED, "Size": 5}
    engine.on("GET", "/trash", {"Items": [item], "Warnings": []})
    snapshot = {"Name": "before", "CreatedAt": CREATED, "Size": 5}
    engine.on("POST", "/volumes/db/snapshots/list", [snapshot])
    labels = {"com.docker.compose.project": "blog"}
    engine.on("GET", "/containers/json", [{"Labels": labels}, {"Labels": None}])
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CET-1")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("group", "first"),
    [
        ("alerts", "46979332"),
        ("backup", "0241f5c8"),
        ("domains", "shop.example.com"),
        ("socket", "traefik"),
        ("trash", "ab12"),
        ("updates", "web"),
    ],
)
def test_each_list_has_ls_list_quiet_and_format(sampan, group, first):
    table = sampan(group, "ls")
    assert table.out.splitlines()[1].split()[0] == first
    assert sampan(group, "list") == sampan(group, "ls", "--format", "table") == table
    assert sampan(group, "ls", "-q") == (0, f"{first}\n", "")
    row = json.loads(sampan(group, "ls", "--format", "json").out.splitlines()[0])
    assert first in row.values()


@pytest.mark.parametrize(
    ("line", "template", "expected"),
    [
        ("backup ls", "{{.Status}} {{.Size}}", "complete 2kB\n"),
        ("backup files", "{{.Name}}", "shop_data\n--dump shop-db-1\n"),
        ("volume snapshot --list db", "{{.Name}}", "before\n"),
    ],
)
def test_templates(sampan, line, template, expected):
    assert sampan(line, "--format", template).out == expected


def test_old_spellings_still_work(sampan):
    assert json.loads(sampan("backup ls --json").out)["Backups"] == [BACKUP]
    assert sampan("domains") == sampan("domains ls")
    assert sampan("trash ls --format {{.Removed}}").out.endswith(" ago\n")


@pytest.mark.parametrize("line", ["backup ls", "trash ls", "volume snapshot --list db"])
def test_lists_show_local_dates(sampan, line):
    assert "  2026-12-22 04:00  " in sampan(line).out


def test_the_next_backup_time_shows_its_time_zone(sampan):
    assert sampan("backup ls").err == "Next backup: 2026-12-23 04:00 CET\n"


def test_a_first_backup_prints_its_schedule(sampan, engine):
    engine.on("POST", "/backups/save", make_job_answer(None))
    engine.on("GET", "/backups/status", {"due_ns": 1797994800 * 10**9})
    assert sampan("backup --to /mnt/b").out == "Next backup: 2026-12-23 04:00 CET\n"
    assert sampan("backup").out == ""


@pytest.mark.parametrize(
    ("text", "until"),
    [
        ("2026-12-22", "2026-12-23 00:00:00"),
        ("2026-12-22 04:00", "2026-12-22 04:01:00"),
        ("2026-12-22T04:00", "2026-12-22 04:01:00"),
        ("22 Dec 04:00:07", "2026-12-22 04:00:08"),
        ("22 Dec", "2026-12-23 00:00:00"),
        ("yesterday", "2026-12-26 00:00:00"),
        ("4 days ago", "2026-12-22 12:00:00"),
    ],
)
def test_a_backup_is_selected_by_the_time_formats_of_since(
    sampan, engine, monkeypatch, text, until
):
    now_s = time.mktime((2026, 12, 26, 12, 0, 0, 0, 0, -1))
    monkeypatch.setattr(time, "time", lambda: now_s)
    sampan("backup test --backup", text)
    assert time.strftime("%F %T", time.localtime(engine.sent["until_s"])) == until


@pytest.mark.parametrize("text", ["1234567d", "3d", "0", "tuesday"])
def test_an_id_is_never_parsed_as_a_duration(sampan, engine, text):
    sampan("backup test --backup", text)
    assert engine.sent["backup"] == text
    assert "until_s" not in engine.sent


@pytest.mark.parametrize(
    ("line", "mend"),
    [
        ("backup /mnt/b", "sampan backup --to /mnt/b"),
        ("backup s3:host/bucket", "sampan backup --to s3:host/bucket"),
        ("rollback", "Did you mean 'sampan compose rollback'?"),
        ("backup tset", "Did you mean 'sampan backup test'?"),
        ("backup restore", "see 'sampan restore --help'"),
        ("domains add shop.example.com", "org.sampan.domain=NAME"),
        ("updates rollbak web", "Did you mean 'sampan updates rollback'?"),
        ("trash rm old", "sampan trash empty NAME"),
        ("volume snapshot --format json db", "--format needs --list"),
    ],
)
def test_an_error_suggests_the_fix_without_contacting_the_engine(sampan, engine, line, mend):
    assert mend in sampan.refusal(line)
    assert engine.requests == []


def test_a_job_timeout_accepts_the_duration_formats_of_labels(sampan):
    flags, _ = parse(jobs.CREATE.flags, ["--timeout", "2 hours"])
    assert flags.get_int("timeout") == 7200 * 10**9
    assert "such as 30s" in sampan.refusal("job create --timeout 5 tidy busybox", status=125)


def test_logs_lists_the_accepted_time_formats(sampan, engine):
    engine.on("GET", "/containers/web/json", {"Id": "web"})
    assert "Hint: write 12h, 7 days" in sampan.refusal("logs --since soon web")


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("restore --backup ", "0241f5c8 latest"),
        ("backup files --backup=0", "--backup=0241f5c8"),
        ("restore --dump ", "shop-db-1"),
        ("restore --project ", "blog shop"),
        ("restore --from /mnt/other --backup ", ""),
        ("restore --from=/mnt/other --dump ", ""),
        ("compose -p ", "blog"),
        ("socket create --for ", "diagnose discover restart watch"),
        ("socket rm ", "traefik"),
        ("alerts rm ", "46979332"),
        ("alerts dismiss ", "shop/web"),
        ("trash restore ", "old"),
        ("domains l", "ls"),
    ],
)
def test_names_are_completed(sampan, line, expected):
    rows = sampan("__complete", *line.split(" ")).out.splitlines()
    assert [row.partition("\t")[0] for row in rows] == [*expected.split(), ":none"]


def test_an_unresponsive_repository_does_not_block_shell_completion(sampan, engine):
    timers = []

    def stay_silent(connection):
        timers.append(signal.getitimer(signal.ITIMER_REAL)[0])
        signal.setitimer(signal.ITIMER_REAL, 0.05)  # skips the rest of the wait
        connection.recv(1)

    engine.answers.clear()
    engine.on("POST", "/backups/list", hijack=stay_silent)
    assert sampan("__complete", "restore", "--backup", "") == (0, ":none\n", "")
    assert 0 < timers[0] <= sampan_sources.REPOSITORY_TIMEOUT_S


def test_top_level_help_begins_with_common_commands(sampan):
    common = sampan("--help").out.split("\n\n")[2]
    assert common.startswith("Common Commands:\n  compose ")
    assert all(f"\n  {word} " in common for word in ("status", "why", "backup", "domains", "ps"))


def test_a_command_group_lists_its_subcommands(sampan):
    assert "\nCommands:\n  files " in sampan("backup --help").out


def test_ps_and_run_load_no_help():
    code = (
        "import sys; from sampan.cli.main import load_command as load; load('ps'); load('run');"
        "print([name for name in sys.modules if name.endswith(('usage', 'lessons', 'examples'))])"
    )
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "[]\n"
