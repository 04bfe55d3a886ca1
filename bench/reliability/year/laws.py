"""The laws, which are checked after each step, once the engine is at rest.

Each law yields what is wrong, as `the law: the facts`.
"""

import re
import time
from collections import Counter, defaultdict
from contextlib import suppress
from datetime import UTC, datetime
from http.client import HTTPException
from pathlib import Path

from bench.reliability.outcome import eventually
from bench.reliability.year.data_rules import BACKUP, JOB, RESTORE_TEST
from bench.reliability.year.model import ABSENT, RUNNING, STOPPED, Content, State
from bench.reliability.year.server import read_records
from bench.reliability.year.services import (
    CONTAINERS,
    DB,
    DOMAINS,
    LEVELS,
    NOTES,
    PORTS,
    SOCKET,
    STORES,
    SUBJECTS,
    WEB,
)
from bench.reliability.year.turn import Alerts
from integration.harness import PATIENCE
from integration.internet.test_sockets import ask, read_level

LIMIT_S = 20  # for all that the engine does by itself


class Sight:
    """A service as it really is. `folder` has its data, `found` is the answer of `inspect`."""

    def __init__(self, year, service):
        server, self.service = year.server, service
        self.found = found = server.find(f"/containers/{CONTAINERS[service]}/json")
        self.container, self.folder = found["Id"][:12] if found else "", None
        if service == DB and (volume := server.find("/volumes/shop_data")):
            self.folder = Path(volume["Mountpoint"])
        elif service == NOTES and (server.files / "appdata/notes").exists():
            self.folder = server.files / "appdata/notes"
        self.records = read_records(self.folder) if self.folder else frozenset()
        self.state = State(
            (RUNNING if found["State"]["Running"] else STOPPED) if found else ABSENT,
            server.registry.versions[found["Image"]] if found else None,
            Content(self.records) if self.folder else None,
        )

    @property
    def should_answer(self):
        return self.state.phase == RUNNING and not self.state.version.is_broken

    def matches(self, state, first):
        """Tell whether this is the model's state; `first` is the step's first record."""
        if state.data is None or self.folder is None:
            is_unmade = self.service == NOTES and not (state.data and state.data.needed)
            has_data = (state.data is None and self.folder is None) or is_unmade
        else:
            has_data = state.data.admits(self.records, first)
        is_version = self.state.version in {None, state.version}
        return has_data and is_version and state.phase == self.state.phase


def describe_unrest(year):
    """Return what the engine is still busy with; "" if it is at rest."""
    server = year.server
    if server.count_hidden():
        return "an update has a hidden container"
    for one in server.call("GET", "/containers/json?all=1"):
        name, version = one["Names"][0][1:], server.registry.versions[one["ImageID"]]
        if name.startswith("job-") and one["State"] != "running":
            continue
        if name not in CONTAINERS.values():
            return f"there is a container {name}"
        if one["State"] not in {"running", "exited", "created"} and not version.is_broken:
            return f"{name} is {one['State']}"
    if awaited := year.list_awaited():
        return f"sampan updates says {awaited}"
    return "an update has a hidden container" * bool(server.count_hidden())


def check_states(step):
    """No confirmed record is lost unless a command was asked to drop it, and commands' statuses
    tell the truth: each service is in a state that the model finds possible.
    """
    for service, sight in step.sights.items():
        possible = step.possible[service]
        if any(sight.matches(one, step.first) for one in possible):
            continue
        is_loss = possible and not any(
            one.data is None or one.data.needed <= sight.records for one in possible
        )
        law = "no confirmed record is lost" if is_loss else "a command's status tells the truth"
        yield f"{law}: {service} is {sight.state}, but may be {sorted(possible, key=str)}"


def check_new_records(step):
    """The records that were confirmed during the step are live. Those that a command was asked to
    drop, or that a version took whose update was then undone, must at least be kept.
    """
    copies = {folder: read_records(folder) for folder in step.copies}
    for store in STORES:
        sight, memory = step.sights[store], step.year.memory[store]
        ends_s = [one.ended_s for one in step.turns if store in one.drops]
        for record in step.year.customers.written[store]:
            places = [str(folder) for folder, some in copies.items() if record.number in some]
            is_undone = record.container not in {memory.container, sight.container}
            is_kept = any("/replaced-" in one for one in places) and is_undone
            # Of two rollbacks, only the second one's replaced content stays.
            is_kept |= (bool(places) or len(ends_s) > 1) and record.sent_s < max(ends_s, default=0)
            if record.number not in sight.records and not is_kept:
                yield f"no confirmed record is lost: {store} lacks {record}, which is in {places}"
                break
    lines = (step.year.server.files / "ledger/records").read_text() if step.year.ledger else ""
    numbers = list(map(int, lines.split()))
    if step.year.ledger - set(numbers) or len(set(numbers)) < len(numbers):
        yield f"each run of a job counts once: {numbers}, but {step.year.ledger} were confirmed"


def check_writers(step):
    """At most one version writes to a volume, and a failed update undoes what it wrote."""
    for folder in step.copies:
        if (folder / "clash").exists():
            yield f"at most one version writes to a volume: {folder / 'clash'}"
    for store in STORES:
        sight, memory = step.sights[store], step.year.memory[store]
        marks = {one.name for one in sight.folder.glob("spoilt-*")} if sight.folder else set()
        if any(one.version.is_broken for one in step.seen[store]):
            memory.spoilt |= marks
        if marks - memory.spoilt:
            yield f"a failed update undoes what it wrote: {store} has {marks - memory.spoilt}"


def check_answers(step):
    """What should run answers with its version and its config: at its port, and by its domain."""
    server = step.year.server
    for service, sight in step.sights.items():
        if not sight.should_answer:
            continue
        page = f"{sight.state.version} {sight.state.version}" + " inline" * (service == WEB)
        ways = {"its port": lambda service=service: server.fetch(PORTS[service])}
        if service in DOMAINS:
            ways["its domain"] = lambda service=service: _try(server.fetch_site, service)
        for way, fetch in ways.items():
            if not eventually(lambda fetch=fetch, page=page: fetch() == page, LIMIT_S):
                yield f"what should run answers: {service} says {fetch()!r} at {way}, not {page!r}"
                break
    is_steady = all(one.phase == RUNNING and not one.version.is_broken for one in step.seen[WEB])
    is_steady &= not any(one.words[:2] == ("crash", WEB) for one in step.turns)
    if is_steady and step.year.customers.failures:
        yield f"the shop loses no request: {step.year.customers.failures[:3]}"


def _try(fetch, *arguments):
    try:
        return fetch(*arguments)
    except (OSError, HTTPException) as error:
        return repr(error)


def check_releases(step):
    """A running service has the newest release of its line, unless that is broken or banned."""
    for service, sight in step.sights.items():
        if sight.should_answer:
            newest = step.year.server.registry.list_line(service, sight.state.version.line)[-1]
            excused = {sight.state.version, *step.year.memory[service].excused}
            if not newest.is_broken and newest not in excused:
                rows = step.year.server.call("GET", "/sampan/updates")
                yield f"a good release is installed: {service} lacks {newest}: {rows}"


def check_schedule(step):
    """A daily job is due within a day: soon after a clock step, and at once after a start."""
    year = step.year
    if year.clock_set_s and time.monotonic() - year.clock_set_s < 70 * PATIENCE:
        return
    if year.clock_set_s == year.clock_checked_s:
        return
    year.clock_checked_s = year.clock_set_s
    said = year.server.run("sampan", "job", "inspect", "nightly")[1]
    found = re.search(r'"next_?fire_?at\w*": "?([^",\n]+)', said, re.IGNORECASE)
    due = found[1] if found else ""
    due_s = int(due) / 1e9 if due.isdigit() else datetime.fromisoformat(due).timestamp()
    if due_s - year.server.clock.now_ns() / 1e9 > 86400:
        yield f"jobs follow a corrected clock: the next run is {datetime.fromtimestamp(due_s, UTC)}"


def check_log(step):
    text = step.year.server.log.read_text(errors="replace")
    for start in {text.find("Traceback"), text.find("ERROR asyncio")} - {-1}:
        yield f"the daemon has no error of its own making: {text[start - 300 : start + 5000]}"


def check_sockets(step):
    """A restricted socket answers what its level allows, and refuses the rest."""
    paths = {step.year.host_socket: "watch"}
    for service, level in LEVELS.items():
        if (sight := step.sights[service]).should_answer:
            paths[f"/proc/{sight.found['State']['Pid']}/root{SOCKET}"] = level
    for path, level in paths.items():
        if not eventually(lambda path=path, level=level: read_level(path) == level, LIMIT_S):
            yield f"a restricted socket keeps its level: {path} is {read_level(path)!r}"
            continue
        requests = ("GET /containers/json", "POST /containers/create", "POST /containers/x/stop")
        statuses = [ask(path, one)[0] for one in requests]
        if statuses != [200, 403, 404 if level == "restart" else 403]:
            yield f"a restricted socket keeps its level: {level} answers {statuses}"


def check_firewall(step):
    """A port that the firewall closes never answers, and one that it allows does."""
    year, server = step.year, step.year.server
    is_changed = any(one.words[0] == "firewall" for one in step.turns)
    if not year.is_port_allowed:
        if (year.customers.intrusions and not is_changed) or (is_changed and server.is_port_open()):
            yield f"a closed port stays closed: it answered at {year.customers.intrusions}"
    elif step.sights[WEB].should_answer and not eventually(server.is_port_open, LIMIT_S):
        yield "an open port answers: it doesn't"


def check_alerts(step):
    """Each problem gives one alert and one message at its end, and ordinary work none. `status`
    shows exactly the open problems, and `why` names the cause.
    """
    year, server = step.year, step.year.server
    expected = defaultdict(Alerts)
    for subject, alerts in (item for one in step.turns for item in one.alerts.items()):
        expected[subject] = expected[subject].add(alerts)
    for service in step.sights:
        expected[SUBJECTS[service]] = expected[SUBJECTS[service]].add(step.expect_alerts(service))
    may_be_open = {}
    for subject in (BACKUP, RESTORE_TEST, JOB):
        said = [one.lasting[subject] for one in step.turns if subject in one.lasting]
        may_be_open[subject] = set().union(*said) or {subject in year.open_problems}
    broken = {SUBJECTS[one.service] for one in step.sights.values() if _is_broken(one)}

    def find_fault():
        status = server.call("GET", "/sampan/status")
        shown = {one["Subject"] for one in status["Problems"] if year.heeds(one["Subject"])}
        problems, resolved = year.read_inbox()
        told = {subject for subject in problems if len(problems[subject]) > resolved[subject]}
        for subject in {*shown, *told, *expected, *may_be_open, *problems} - broken:
            new = problems[subject][year.alerted[subject] :]
            if not expected[subject].least <= len(new) <= expected[subject].most:
                return f"one alert for each problem: {subject} had {new}, not {expected[subject]}"
            if (subject in shown) not in may_be_open.get(subject, {False}):
                return f"status shows the open problems: {subject}: {status['Problems']}"
            if len(problems[subject]) - resolved[subject] != (subject in shown):
                return f"an alert has one end: {subject} had {problems[subject]}, {resolved}"
        year.open_problems = shown
        return ""

    if not eventually(lambda: not find_fault() or time.sleep(0.2), LIMIT_S):
        yield find_fault() or "alerts come in time"
        return
    problems, _ = year.read_inbox()
    year.alerted |= Counter({key: len(some) for key, some in problems.items() if key not in broken})
    for subject, alerts in expected.items():
        if alerts.cause and alerts.least == alerts.most and not step.has_rule("clock"):
            said = server.run("sampan", "why", subject)[1]
            if not re.search(alerts.cause, said.partition("\n")[0]):
                yield f"why names the cause: {alerts.cause!r} isn't the headline of\n{said}"
    if any(one.most for one in expected.values()) and not (broken or year.is_aged):
        status, said = server.run("sampan", "status")
        if status != bool(year.open_problems):
            yield f"status fails while a problem is open: it has {status} for\n{said}"


def _is_broken(sight):
    return sight.state.phase != ABSENT and sight.state.version.is_broken


def list_faults(step):
    """Return what is wrong by the first law that is broken."""
    laws = [check_log, check_writers, check_states, check_new_records, check_answers]
    laws += [check_releases, check_schedule]
    laws += [] if step.year.server.is_old else [check_sockets, check_firewall, check_alerts]
    with suppress(StopIteration):
        return next(found for law in laws if (found := list(law(step))))
    return []
