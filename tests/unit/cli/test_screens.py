"""What streamed progress and tables leave on a terminal, compared with their piped output."""

import json
import os
import threading

import pytest

from integration.forks import SAMPAN
from sampan.cli.screen.line_width import wrap_words
from sampan.wire.extensions.features import FEATURES, HEADER
from support.screens import WIDTHS, EmulatedTerminal

pytestmark = pytest.mark.timeout(180)

WARNING = "a warning that is longer than a narrow terminal is wide, and longer than a wide one too"
JSON = {"Content-Type": "application/json"}
LAYERS = [f"{number:012x}" for number in range(30)]  # more than the terminal has rows
TRANSFER = [
    {"id": "latest", "status": "Pulling from a/repository/with/a/rather/long/name"},
    *({"id": layer, "status": "Waiting"} for layer in LAYERS),
    {"id": LAYERS[-2], "status": "Mounted from a/repository/with/a/rather/long/name"},
    *({"id": layer, "status": "Pull complete"} for layer in LAYERS[:-2]),
    {"stream": f"{WARNING}\n"},
    {"id": LAYERS[-1], "status": "Loading", "progressDetail": {"current": 1, "total": 2}},
    {"id": LAYERS[-1], "status": "last message"},
]
BACKUP = [
    {"progress": "transient " * 12},
    {"warning": WARNING},
    {"progress": "transient " * 12},
    {"text": "last message"},
]
TRANSFER_ENDS = {"success": {"status": "Digest: sha256:" + "0" * 64}, "failure": {"error": "no"}}
COPY_ENDS = {**TRANSFER_ENDS, "success": {"aux": {"Name": "copy", "Warnings": ["it is in use"]}}}
BACKUP_ENDS = {
    "success": {"outcome": {"error": ""}},
    "failure": {"outcome": {"error": "the disk is full", "hint": "free some space"}},
}
STREAMS = {
    "pull app": ("/images/create", TRANSFER, TRANSFER_ENDS),
    "push app": ("/images/docker.io/library/app/push", TRANSFER, TRANSFER_ENDS),
    "load -i /dev/null": ("/images/load", TRANSFER, TRANSFER_ENDS),
    "import /dev/null": ("/images/create", TRANSFER, TRANSFER_ENDS),
    "volume clone data copy": ("/volumes/data/clone", TRANSFER, COPY_ENDS),
    "backup": ("/backups/save", BACKUP, BACKUP_ENDS),
}


@pytest.fixture(params=WIDTHS)
def columns(request):
    return request.param


@pytest.fixture
def open_terminal(engine, sampan, columns):
    engine.on("GET", "/_ping", b"OK", headers={HEADER: ",".join(FEATURES)})
    engine.on("GET", "/containers/json", [])
    environment = {**os.environ, "DOCKER_HOST": engine.address, "DOCKER_CONFIG": str(sampan.home)}
    return lambda command: EmulatedTerminal([SAMPAN, *command.split()], environment, columns)


def encode(messages):
    return "".join(json.dumps(message) + "\n" for message in messages).encode()


def list_results(piped):
    return [line for line in (piped.out + piped.err).splitlines() if "Waiting" not in line]


@pytest.mark.parametrize("command", STREAMS)
@pytest.mark.parametrize("ending", ["success", "failure"])
def test_every_piped_result_remains_on_the_screen(sampan, engine, open_terminal, command, ending):
    path, messages, ends = STREAMS[command]
    engine.on("POST", path, encode([*messages, ends[ending]]), headers=JSON)
    piped = sampan(command)
    with open_terminal(command) as terminal:
        assert terminal.wait() == piped.status == int(ending == "failure"), piped
        terminal.assert_shows(WARNING, *list_results(piped))
        assert not terminal.shows("transient")


@pytest.mark.parametrize("command", STREAMS)
def test_ctrl_c_leaves_the_messages_of_a_stream(engine, open_terminal, command):
    path, messages, _ = STREAMS[command]
    has_ended = threading.Event()
    engine.on("POST", path, encode(messages), headers=JSON, hold=has_ended)
    with open_terminal(command) as terminal:
        terminal.await_text("last message")
        terminal.press_ctrl_c()
        status = terminal.wait()
        has_ended.set()
        assert status == 130
        terminal.assert_shows(WARNING, "last message")


@pytest.mark.parametrize("ending", ["completed", "paused", "interrupted"])
def test_a_service_update_leaves_its_errors_and_its_result(engine, open_terminal, ending):
    error = "starting container failed: no such file or directory"
    spec = {"Name": "web", "Mode": {"Replicated": {"Replicas": 2}}, "TaskTemplate": {}}
    spec["UpdateConfig"] = {"Monitor": 1}
    service = {"ID": "web", "Version": {"Index": 1}, "Spec": spec}
    first = {"State": "running"} if ending == "completed" else {"State": "failed", "Err": error}
    tasks = [
        {"Slot": slot, "CreatedAt": "", "DesiredState": "running", "Status": status}
        for slot, status in ((1, first), (2, {"State": "running"}))
    ]
    engine.on("GET", "/services/web", service)
    engine.on("POST", "/services/web/update", {"Warnings": [WARNING]})
    engine.on("GET", "/tasks", tasks)
    engine.on("GET", "/nodes", [])
    with open_terminal("service scale web=2") as terminal:
        terminal.await_text("2/2: running")
        results = ["2 out of 2 tasks", "verify: Service web converged"]
        if ending == "paused":
            service["UpdateStatus"] = {"State": "paused", "Message": "a task failed"}
            results = [error, "service update paused: a task failed"]
        elif ending == "interrupted":
            terminal.press_ctrl_c()
            results = [error, "Operation continuing in background."]
        assert terminal.wait() == int(ending == "paused")
        terminal.assert_shows(WARNING, *results)


def test_a_table_of_our_own_fits_the_terminal_and_keeps_every_word(
    sampan, engine, open_terminal, columns
):
    domain = {
        "Name": "shop.example.com",
        "Targets": [{"Container": "shop-web-1", "Port": 8000}],
        "Issuer": "Caddy Local Authority - ECC Intermediate",
        "Expires": "2027-03-30",
        "Error": WARNING,
    }
    engine.on("GET", "/sampan/domains", [domain])
    _, row = sampan("domains").out.splitlines()
    with open_terminal("domains") as terminal:
        assert terminal.wait() == 0
        assert set(row.split()) <= set(terminal.text.split()), (columns, terminal.text)
        assert terminal.text.splitlines()[1].startswith("shop.example.com  shop-web-1:8000")
        terminal.assert_shows(f"Error: {WARNING}")


def test_wrapping_counts_wide_characters_and_drops_control_characters():
    assert wrap_words("one two three", 7, " ") == ["one two", " three"]
    assert wrap_words("日本語\x1b!\nab", 4) == ["日本", "語!", "ab"]
    assert wrap_words("abc", 1, "  ") == ["a", "  b", "  c"]
