"""One engine's life from its first `up` to its end, step by step, beside the model."""

import threading
import time
import traceback
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from bench.reliability.outcome import Outcome, check_whole, eventually
from bench.reliability.year import laws
from bench.reliability.year.data_rules import create_jobs, lose_machine
from bench.reliability.year.model import (
    ABSENT,
    RUNNING,
    Content,
    Memory,
    State,
    explore,
)
from bench.reliability.year.services import (
    CONTAINERS,
    DB,
    GUARDED_PORT,
    NOTES,
    SERVICES,
    WEB,
    Customers,
    Version,
)
from bench.reliability.year.turn import RULES, Alerts, Turn

_DURATIONS_S = defaultdict(lambda: 2.0)  # of the rules, as last measured


class Step(NamedTuple):
    """A rule with its arguments, and perhaps a second one, which begins after so many percent of
    the first one's usual time. As text: `update db good & kill KILL at 40%`.
    """

    first: tuple
    second: tuple = ()
    percent: int = 0

    def __str__(self):
        second = f" & {' '.join(self.second)} at {self.percent}%" if self.second else ""
        return " ".join(self.first) + second

    @classmethod
    def parse(cls, text):
        first, _, rest = text.partition("&")
        second, _, percent = rest.partition(" at ")
        step = cls(tuple(first.split()), tuple(second.split()), int(percent.strip("% ") or 0))
        for name, *form in filter(None, step[:2]):
            if name not in RULES or tuple(form) not in RULES[name].forms:
                raise ValueError(f"no rule {name} {' '.join(form)}")
        return step


class Year:
    """The model of one engine. `lines` tell its steps; `faults` are those of the last one."""

    def __init__(self, server):
        self.server, self.customers, self.lines, self.faults = server, Customers(server), [], []
        self.memory = {one: Memory(State(ABSENT, Version(1))) for one in SERVICES}
        self.named_lines = defaultdict(set)  # by service: those that this step has asked for
        self.snapshots, self.saved, self.ledger = {}, None, set()
        self.open_problems, self.alerted = set(), Counter()
        self.is_port_allowed = self.is_undo_due = self.is_testable = False
        self.is_aged = False  # the clock was far ahead, so lifetimes may have ended
        self.clock_set_s = self.clock_checked_s = 0
        self.writing, self.restarting, self.job_turn = (threading.Lock() for _ in range(3))
        self.others_done, self.host_socket, self.commands = threading.Event(), "", []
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
        outcome.faults += [f"nothing is left in the kernel: {one}" for one in self.server.wipe()]
        self.faults = self.faults or outcome.faults

    def take(self, step):
        """Take a step. The owner then replaces broken versions, and in time starts what is down."""
        self._take(step)
        for service, memory in self.memory.items():
            if memory.state.version.is_broken and memory.state.phase != ABSENT:
                self._take(Step(("update", service, "good")), "# ")
        down = [key for key, one in self.memory.items() if one.state.phase != RUNNING]
        self._steps_down = self._steps_down + 1 if down else 0
        if self._steps_down > 2 - len(self.lines) % 2:
            for target in {NOTES if one == NOTES else "shop" for one in down}:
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
        version, registry = self.memory[service].state.version, self.server.registry
        lines = {version.line, *self.named_lines[service]}
        found = {one for line in lines for one in registry.list_line(service, line)}
        return {one for one in found if one.line != version.line or one >= version}

    def list_awaited(self, service=""):
        """Return the rows of `sampan updates` that announce an update."""
        rows = self.server.call("GET", "/sampan/updates")
        rows = [one for one in rows if not service or one["Name"] == CONTAINERS[service]]
        return [one for one in rows if one["Status"].startswith("updat")]

    def has_trap(self, service):
        """Tell whether `up` may find a broken image under the tag of the service's line."""
        line = self.server.registry.list_line(service, self.memory[service].line)
        return service != DB and any(one.is_broken for one in line)

    def excuse_releases(self, service):
        self.memory[service].excused |= self.list_meanwhile(service)

    def heeds(self, subject):
        """Caddy has the true clock, so its certificates look old to an engine that is far ahead."""
        return not (self.is_aged and subject.startswith("certificate"))

    def read_inbox(self):
        """Return the texts of the alerts and the number of their ends, by subject."""
        problems, resolved = defaultdict(list), Counter()
        for one in {one["id"]: one for one in list(self.server.inbox.messages)}.values():
            if self.heeds(one["subject"]) and one["event"] == "problem":
                problems[one["subject"]].append(one["text"].partition("\n")[0])
            resolved[one["subject"]] += one["event"] == "resolved"
        return problems, resolved


class StepRun:
    """One step while it is taken and judged.

    By service, `possible` are the states that may follow it, `seen` those on the way too, and
    `sights` the real ones.
    """

    def __init__(self, year, step):
        self.year, self.step, self.turns = year, step, []
        self.possible, self.seen, self.sights, self.copies = {}, {}, {}, []
        self.first = year.customers.take_number()

    def has_rule(self, names):
        return any(one.words[0] in names.split() for one in self.turns)

    def carry_out(self):
        """Run the rules, wait until the engine is at rest, and return what is wrong."""
        year, (first, second, _) = self.year, self.step
        if year.saved and "lose" in first + second:
            year.alerted.clear()
            if left := lose_machine(year):
                return [f"nothing is left in the kernel: {left}"]
        year.named_lines.clear()
        self.turns = [Turn(year, first, second), *[Turn(year, second, first)] * bool(second)]
        with year.customers:
            self._act()
            is_calm = eventually(self._is_at_rest, laws.LIMIT_S * 2)
        year.commands = sorted(one for turn in self.turns for one in turn.commands)
        if faults := [one for turn in self.turns for one in turn.faults]:
            return faults
        if not is_calm:
            return [f"the engine comes to rest: {laws.describe_unrest(year)}"]
        self.sights = {service: laws.Sight(year, service) for service in SERVICES}
        self.copies = year.server.list_copies()
        for service in SERVICES:
            effects = [*(one.effects[service] for one in self.turns), []][:2]
            start, follow = year.memory[service].state, self._follow_releases(service)
            self.possible[service], self.seen[service] = explore(start, *effects, follow)
        now = {
            key: one.state._replace(version=one.state.version or year.memory[key].state.version)
            for key, one in self.sights.items()
        }
        for sequel in (one for turn in self.turns for one in turn.sequels):
            sequel(self.seen, now)
        faults = laws.list_faults(self) or [one for turn in self.turns for one in turn.faults]
        self._remember(now)
        return faults

    def _act(self):
        def act(turn, delay_s):
            time.sleep(delay_s)
            begun_s = time.monotonic()
            try:
                turn.act()
            finally:
                self.year.others_done.set()
            if not turn.other or turn.other[0] != "kill":
                _DURATIONS_S[turn.words] = time.monotonic() - begun_s

        self.year.others_done.clear()
        delays_s = 0, _DURATIONS_S[self.step.first] * self.step.percent / 100
        with ThreadPoolExecutor() as threads:
            list(threads.map(act, self.turns, delays_s))

    def _is_at_rest(self):
        return not laws.describe_unrest(self.year) or time.sleep(0.2)

    def _follow_releases(self, service):
        """Return the effect of automatic updates, which may come whenever the service runs."""
        memory, registry = self.year.memory[service], self.year.server.registry
        # A broken version may pass for ready while the old one isn't listening either.
        is_shaky = any(
            one.words[0] in {"restart", "crash", "lose"} and one.is_beside("release")
            for one in self.turns
        )

        def follow(state):
            line = registry.list_line(service, state.version.line) * (state.phase == RUNNING)
            later = [one for one in line if one > state.version and one not in memory.banned]
            return [
                state,
                *(state._replace(version=one) for one in later if is_shaky or not one.is_broken),
            ]

        return follow

    def expect_alerts(self, service):
        """Return the alerts for broken releases, and for a broken version that came to run."""
        memory, sight = self.year.memory[service], self.sights[service]
        registry, seen = self.year.server.registry, self.seen[service]
        met = {
            one
            for state in seen
            for one in registry.list_line(service, state.version.line)
            if one.is_broken and one > state.version and state.phase == RUNNING
        } - memory.told
        line = registry.list_line(service, sight.state.version.line) if sight.should_answer else []
        is_sure = bool(line) and line[-1] in met - memory.doubted
        is_sure &= not self.has_rule("lose")
        memory.doubted |= met
        memory.told |= met.intersection(line)
        if any(one.version.is_broken for one in seen):
            return Alerts(0, 3)
        return Alerts(int(is_sure), len(met), "failed to update.*status 4" * bool(met))

    def _remember(self, now):
        """Go on from the real states, and note what rollbacks and `undo` may bring back."""
        year = self.year
        is_plain = not self.has_rule("down undo lose prune kill clock crash")
        kept = {one: year.keep(one) for one in (DB, NOTES)}
        for service, memory in year.memory.items():
            before, seen, store = (
                memory.state,
                self.seen[service],
                NOTES if service == NOTES else DB,
            )
            datas = {one.data for one in self.seen[store] if one.data}
            contents = {one._replace(limit=kept[store].limit) for one in datas} or {kept[store]}
            versions = {one.version for one in seen}
            if self.sights[service].container != memory.container:
                is_sure = is_plain and before.phase == now[service].phase == RUNNING
                is_sure &= before.version != now[service].version
                is_sure &= not any(one.is_broken for one in versions)
                is_sure &= self.turns[0].words[:2] != ("update", NOTES) != self.step.second[:2]
                memory.can_roll_back = memory.has_snapshot = is_sure
                memory.has_snapshot &= not self.has_rule("rollback")
                if is_sure:
                    memory.formers, memory.earlier_data = versions - {now[service].version}, set()
                else:
                    memory.formers |= versions
                memory.earlier_data |= contents
            elif self.has_rule("up update release rollback clock down undo prune revert"):
                memory.earlier_data |= contents
                memory.has_snapshot = False
            if service == DB and self.has_rule("down undo prune") and before.data:
                memory.trashed += [one._replace(limit=kept[DB].limit) for one in datas]
                memory.trashed.append(kept[DB])
            memory.served |= versions
        if self.has_rule("down undo prune lose up update rollback release"):
            is_down = self.step == Step(("down", "shop")) and year.memory[DB].state.data
            was_absent = year.memory[DB].state.phase == year.memory[WEB].state.phase == ABSENT
            is_up = self.step == Step(("up", "shop")) and was_absent and not year.has_trap(WEB)
            year.is_undo_due = (bool(is_down) and not now[DB].data) or (is_up and year.is_undo_due)
        for service, memory in year.memory.items():
            memory.state, memory.container = now[service], self.sights[service].container
