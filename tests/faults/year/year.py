"""One engine's life from its first `up` to its end, step by step, beside the model."""

import threading
import traceback
from collections import Counter, defaultdict

from faults.outcome import Outcome, check_whole
from faults.year import laws, outsider_rules, release_rules  # noqa: F401 - they enter their rules
from faults.year.data_rules import create_jobs, lose_machine
from faults.year.model import (
    ABSENT,
    RUNNING,
    Content,
    Memory,
    State,
    explore,
)
from faults.year.services import (
    ALIASES,
    CONTAINERS,
    DATA_SUBJECTS,
    DB,
    GUARDED_PORT,
    NOTES,
    SERVICES,
    WEB,
    Customers,
    Version,
    asks_for_set_back,
)
from faults.year.step import Step, let_meet
from faults.year.turn import Alerts, Turn, await_calmly
from sampan.recorder.disks import DATA_DISK
from sampan.recorder.machine import MACHINE_SUBJECT, MEMORY_SUBJECT


class Year:
    """The model of one engine. `lines` tell its steps; `faults` are those of the last one."""

    def __init__(self, server):
        self.server = server
        self.customers = Customers(server)
        self.lines = []
        self.faults = []
        self.commands = []  # of the last step
        self.turns = []  # of the present step
        self.meetings = Counter()  # of two rules, by stopping point
        self.memory = {service: Memory(State(ABSENT, Version(1))) for service in SERVICES}
        self.named_lines = defaultdict(set)  # by service: those that this step has asked for
        self.snapshots = {}
        self.saved = None  # the last complete backup
        self.ledger = set()
        self.open_problems = set()
        self.data_problems = {}  # the command for each store, after the last step
        self.alerted = Counter()
        self.is_port_allowed = False
        self.is_undo_due = False
        self.is_testable = False
        self.has_begun_deaf = False  # a problem may have begun before the receiver was restored
        self.is_aged = False  # the clock was far ahead, so lifetimes may have ended
        self.has_broken_off_rollback = False  # it may have left a service stopped
        self.has_failed_deploy = False
        self.clock_set_s = 0
        self.clock_checked_s = 0
        self.writing = threading.Lock()
        self.restarting = threading.Lock()
        self.job_turn = threading.Lock()
        self.host_socket = ""
        self._steps_down = 0

    def begin(self):
        self.server.prepare()
        self.server.shell(f"ufw delete allow {GUARDED_PORT}/tcp")
        for service in (*SERVICES, "job"):
            self.server.registry.publish(service)
        self.furnish()
        self._take(Step(("up", "shop"), ("up", NOTES)), "# ")

    def furnish(self, *, is_new=True):
        """Make the jobs, the receiver of alerts and the host's socket, unless a backup had them."""
        server = self.server
        if is_new:
            create_jobs(server, server.registry.name_image("job", 1))
        if is_new and not server.is_old:
            server.run("sampan", "alerts", "add", server.inbox.url)
            server.run("sampan", "socket", "create", "agent", "--for", "watch")
            self.host_socket = server.run("sampan", "socket", "ls")[1].split()[-1]

    def end(self):
        """Check that records, disk and kernel agree, and that nothing is left of the engine."""
        outcome = Outcome()
        if not (self.faults or self.server.is_old):
            check_whole(self.server, outcome, "records, disk and kernel agree")
        outcome.faults += [
            f"nothing is left in the kernel: {leftover}" for leftover in self.server.wipe()
        ]
        self.faults = self.faults or outcome.faults

    def take(self, step):
        """Take a step. The owner then mends what has failed, and in time starts what is down."""
        self._take(step)
        for store in list(self.data_problems) * 2:  # the first may let a broken release try again
            if store in self.data_problems:
                self._take(Step(("set-back", store)), "# ")
        for service, memory in self.memory.items():
            if memory.state.version.is_broken and memory.state.phase != ABSENT:
                self._take(Step(("update", service, "good")), "# ")
        down = [key for key, remembered in self.memory.items() if remembered.state.phase != RUNNING]
        self._steps_down = self._steps_down + 1 if down else 0
        if self._steps_down > 2 - len(self.lines) % 2:
            for target in {NOTES if service == NOTES else "shop" for service in down}:
                self._take(Step(("up", target)), "# ")

    def _take(self, step, mark=""):
        if self.faults:
            return
        self.lines.append(f"{mark}{step}")
        try:
            self.faults = StepRun(self, step).carry_out()
        except Exception:  # noqa: BLE001 - the steps that led here must be told
            self.faults = [f"the step can be judged: {traceback.format_exc()}"]

    # --- for rules and laws -----------------------------------------------------------------------

    def keep(self, store):
        """Return the content of a snapshot that was taken at some moment of this step."""
        data = self.memory[store].state.data
        return Content(data.needed if data else frozenset(), self.customers.take_number())

    def list_meanwhile(self, service):
        """Return the versions that a service may have had during this step."""
        version = self.memory[service].state.version
        registry = self.server.registry
        lines = {version.line, *self.named_lines[service]}
        versions = {version for line in lines for version in registry.list_line(service, line)}
        return {other for other in versions if other.line != version.line or other >= version}

    def list_awaited(self, service=""):
        """Return the rows of `sampan updates` that announce an update."""
        for query in ("?ask=0", ""):  # the last answers cost less, and mostly tell already
            rows = self.server.call("GET", f"/sampan/updates{query}")
            if service:
                names = {CONTAINERS[service], ALIASES[service]}
                rows = [row for row in rows if row["Name"] in names]
            if awaited := [row for row in rows if row["Status"].startswith("updat")]:
                return awaited
        return []

    def read_data_problems(self):
        """Return the commands that `status` gives for data that failed updates left, by store."""
        problems = (
            [] if self.server.is_old else self.server.call("GET", "/sampan/status")["Problems"]
        )
        commands = {problem["Subject"]: problem.get("Command") for problem in problems}
        return {store: commands[key] for store, key in DATA_SUBJECTS.items() if key in commands}

    def has_trap(self, service):
        """Tell whether `up` may find a broken image under the tag of the service's line."""
        line = self.server.registry.list_line(service, self.memory[service].line)
        return service != DB and any(version.is_broken for version in line)

    def excuse_releases(self, service):
        self.memory[service].excused |= self.list_meanwhile(service)

    def heeds(self, subject):
        """Tell whether the laws judge a subject's alerts.

        The machine's memory and disks aren't this engine's doing. Caddy has the true clock, so its
        certificates look old to an engine that is far ahead.
        """
        if subject in {MACHINE_SUBJECT, MEMORY_SUBJECT, DATA_DISK} or subject.startswith("disk "):
            return False
        if release_rules.WIKI in subject:  # its rule judges it
            return False
        if subject == "deploy of shop":  # two services may change at once, and only one fail
            return not self.has_failed_deploy
        if subject.startswith("rollback of "):
            return not self.has_broken_off_rollback
        return not (self.is_aged and "certificate" in subject)

    def read_inbox(self):
        """Return the texts of the alerts by subject, and the subjects whose last one has no end.

        A reminder isn't counted. Raises AssertionError for an end that follows no alert.
        """
        problems = defaultdict(list)
        unresolved = set()
        heard = set()
        messages = {message["id"]: message for message in list(self.server.inbox.messages)}
        for message in messages.values():
            subject = message["subject"].replace(ALIASES[NOTES], NOTES)
            if not self.heeds(subject) or ": still open: " in message["title"]:
                continue
            if message["event"] == "resolved":
                is_untold = self.has_begun_deaf and subject not in heard
                assert subject in unresolved or is_untold, f"an alert has one end: {message}"
                unresolved.discard(subject)
            elif message["event"] == "problem":
                problems[subject].append(message["text"].partition("\n")[0])
                unresolved.add(subject)
            heard.add(subject)
        return problems, unresolved


class StepRun:
    """One step while it is taken and judged.

    By service, `possible` are the states that may follow it, `seen` those on the way too, and
    `sights` the real ones.
    """

    def __init__(self, year, step):
        self.year = year
        self.step = step
        self.turns = []
        self.possible = {}
        self.seen = {}
        self.sights = {}
        self.copies = []
        self.first = year.customers.take_number()

    def has_rule(self, names):
        return any(turn.words[0] in names.split() for turn in self.turns)

    def carry_out(self):
        """Run the rules, wait until the engine is at rest, and return what is wrong."""
        year = self.year
        first = self.step.first
        second = self.step.second
        if year.saved and "lose" in first + second:
            year.alerted.clear()
            if left := lose_machine(year):
                return [f"nothing is left in the kernel: {left}"]
        year.named_lines.clear()
        self.turns.append(Turn(year, first, second))
        if second:
            self.turns.append(Turn(year, second, first))
        year.turns = self.turns
        with year.customers:
            if let_meet(self.step, self.turns, year.server.points):
                year.meetings[self.step.point] += 1
            is_calm = await_calmly(lambda: not laws.describe_unrest(year), laws.LIMIT_S * 3)
        year.commands = sorted(command for turn in self.turns for command in turn.commands)
        if faults := [fault for turn in self.turns for fault in turn.faults]:
            return faults
        if not is_calm:
            return [f"the engine comes to rest: {laws.describe_unrest(year)}"]
        self.sights = {service: laws.Sight(year, service) for service in SERVICES}
        self.copies = year.server.list_copies()
        year.data_problems = year.read_data_problems()
        for service in SERVICES:
            effects = [*(turn.effects[service] for turn in self.turns), []][:2]
            start = year.memory[service].state
            follow = self._follow_releases(service)
            self.possible[service], self.seen[service] = explore(start, *effects, follow)
        now = {
            key: sight.state._replace(version=sight.state.version or year.memory[key].state.version)
            for key, sight in self.sights.items()
        }
        for sequel in (sequel for turn in self.turns for sequel in turn.sequels):
            sequel(self.seen, now)
        faults = laws.list_faults(self) or [fault for turn in self.turns for fault in turn.faults]
        self._remember(now)
        return faults

    def _follow_releases(self, service):
        """Return the effect of automatic updates, which may come whenever the service runs."""
        memory = self.year.memory[service]
        registry = self.year.server.registry
        # A broken version may pass for ready while the old one isn't listening either.
        is_shaky = any(
            turn.words[0] in {"restart", "crash", "lose"} and turn.is_beside("release")
            for turn in self.turns
        )

        def follow(state):
            line = registry.list_line(service, state.version.line) * (state.phase == RUNNING)
            later = [
                version
                for version in line
                if version > state.version and version not in memory.banned
            ]
            return [
                state,
                *(
                    state._replace(version=version)
                    for version in later
                    if is_shaky or not version.is_broken
                ),
            ]

        return follow

    def expect_alerts(self, service):
        """Return the alerts for broken releases, and for a broken version that came to run."""
        memory = self.year.memory[service]
        sight = self.sights[service]
        registry = self.year.server.registry
        seen = self.seen[service]
        met = {
            version
            for state in seen
            for version in registry.list_line(service, state.version.line)
            if version.is_broken and version > state.version and state.phase == RUNNING
        } - memory.told
        line = registry.list_line(service, sight.state.version.line) if sight.should_answer else []
        is_sure = bool(line) and line[-1] in met - memory.doubted
        is_sure &= not self.has_rule("lose")
        memory.doubted |= met
        memory.told |= met.intersection(line)
        if any(state.version.is_broken for state in seen):
            return Alerts(0, 3)
        # A daemon that is killed between the alert and the ban tries the release once more.
        most = len(met) * (2 if self.has_rule("kill") else 1)
        return Alerts(int(is_sure), most, "failed to update.*status 4" * bool(met))

    def may_leave_data(self, store):
        """Tell whether a failed update of this step may have left what it wrote in a store."""
        if any(store in turn.strangers for turn in self.turns):
            return True
        versions = {state.version for state in self.seen[store]}
        if any(version.is_broken for version in versions):
            return True  # it has come to run, so nobody promised to undo its writes
        return store == NOTES and not all(asks_for_set_back(version.line) for version in versions)

    def _remember(self, now):
        """Go on from the real states, and note what rollbacks and `undo` may bring back."""
        year = self.year
        is_plain = not self.has_rule("down undo lose prune kill clock crash")
        kept = {store_name: year.keep(store_name) for store_name in (DB, NOTES)}
        for service, memory in year.memory.items():
            before = memory.state
            seen = self.seen[service]
            store = NOTES if service == NOTES else DB
            datas = {state.data for state in self.seen[store] if state.data}
            contents = {data._replace(limit=kept[store].limit) for data in datas} or {kept[store]}
            versions = {state.version for state in seen}
            if self.sights[service].container != memory.container:
                is_sure = is_plain and before.phase == now[service].phase == RUNNING
                is_sure &= before.version != now[service].version
                is_sure &= not any(version.is_broken for version in versions)
                is_sure &= self.turns[0].words[:2] != ("update", NOTES) != self.step.second[:2]
                memory.can_roll_back = memory.has_snapshot = is_sure
                memory.has_snapshot &= not self.has_rule("rollback rename")
                if is_sure:
                    memory.formers = versions - {now[service].version}
                else:
                    memory.formers |= versions
                if is_sure and not self.has_rule("rollback rename"):  # its data may follow it later
                    memory.earlier_data = set()
                memory.earlier_data |= contents
            elif self.has_rule(
                "up update release rollback set-back rename clock down undo prune revert"
            ):
                memory.earlier_data |= contents
                memory.has_snapshot = False
            if service == DB and self.has_rule("down undo prune") and before.data:
                memory.trashed += [data._replace(limit=kept[DB].limit) for data in datas]
                memory.trashed.append(kept[DB])
            memory.served |= versions
        if self.has_rule("down undo prune lose up update rollback rename release guest restore"):
            is_down = self.step == Step(("down", "shop")) and year.memory[DB].state.data
            was_absent = year.memory[DB].state.phase == year.memory[WEB].state.phase == ABSENT
            is_up = self.step == Step(("up", "shop")) and was_absent and not year.has_trap(WEB)
            year.is_undo_due = (bool(is_down) and not now[DB].data) or (is_up and year.is_undo_due)
        for service, memory in year.memory.items():
            memory.state = now[service]
            memory.container = self.sights[service].container
