"""A rule's part in a step: the commands that it ran, and what the laws may conclude from them."""

import math
import shlex
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from typing import NamedTuple

from faults.year.services import NOTES, SERVICES
from integration.harness import PATIENCE

RULES = {}
DOCKER_COMPOSE = "docker-compose"  # as an argument of a rule: its client
LAPTOP = "laptop"  # the same: our Compose, with a file that the server lacks
# Docker Compose takes no turns with others who change the project, so the model can't judge those.
_WITH_DOCKER_COMPOSE = {"write", "guest", "snapshot", "backup", "test", "job", "kill", "clock"}


class Rule(NamedTuple):
    act: Callable
    forms: list  # its possible arguments
    rivals: set  # the rules beside which its commands may fail
    apart: set  # the rules that never come beside it on the same project
    points: list  # where its work can be held: (point,) or (point, visit); none if it is brief


def rule(forms="", rivals="", *, apart="", points="request"):
    """Enter a function in RULES. Commas separate the `forms`, and the `points`."""

    def enter(act):
        RULES[act.__name__.replace("_", "-")] = Rule(
            act=act,
            forms=_split(forms),
            rivals={"kill", *rivals.split()},
            apart=set(apart.split()),
            points=_split(points) if points else [],
        )
        return act

    return enter


def _split(text):
    return [tuple(part.split()) for part in text.split(",")]


def may_touch(words, other):
    """Tell whether two rules with their arguments may concern the same project."""
    own_project = _find_project(words)
    other_project = _find_project(other)
    return not (own_project and other_project) or own_project == other_project


def _find_project(words):
    if NOTES in words or words[0] == "host":
        return NOTES
    return "shop" if {*SERVICES, "shop"}.intersection(words) else ""


def can_meet(words, other):
    """Tell whether two rules may come in one step."""
    if DOCKER_COMPOSE in words + other and may_touch(words, other):
        return bool({words[0], other[0]} & _WITH_DOCKER_COMPOSE)
    is_apart = other[0] in RULES[words[0]].apart or words[0] in RULES[other[0]].apart
    return not (is_apart and may_touch(words, other))


def await_calmly(condition, limit_s):
    """Return whether a condition comes true in time. Looks ever less often, as looks cost time."""
    deadline = time.monotonic() + limit_s * PATIENCE
    pause_s = 0.2
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(pause_s)
        pause_s = min(pause_s * 1.5, 1)
    return True


class Alerts(NamedTuple):
    """How many alerts a subject gets, and a pattern for the first line of `why` then."""

    least: int = 0
    most: int = 0
    cause: str = ""

    def add(self, other):
        """Two faults at once may be one problem."""
        cause = "" if self.most and other.most else self.cause or other.cause
        return Alerts(max(self.least, other.least), self.most + other.most, cause)


class Turn:
    """`words` are the rule and its arguments; `other` are those of the rule beside it, if any."""

    def __init__(self, year, words, other=()):
        self.year = year
        self.server = year.server
        self.words = words
        self.other = other
        self.before = {service: memory.state for service, memory in year.memory.items()}
        self.effects = defaultdict(list)  # by service
        self.alerts = defaultdict(Alerts)  # by subject
        self.lasting = {}  # by subject: whether its problem may be open afterwards, as a set
        self.drops = set()  # the stores whose records it was asked to drop
        self.sequels = []  # are called with the possible states on the way, and the final ones
        self.strangers = set()  # the stores to which it wrote past their service
        self.faults = []
        self.commands = []
        self.ended_s = math.inf
        self.lets_go = threading.Event()  # a rule that is held for this one may go on

    def act(self):
        try:
            RULES[self.words[0]].act(self, *self.words[1:])
        finally:
            self.ended_s = time.monotonic()
            self.lets_go.set()

    def await_other(self):
        """Let the other rule go on, and wait until it has ended, or else waits here too."""
        self.lets_go.set()
        for turn in self.year.turns:
            turn.lets_go.wait()

    def is_beside(self, names):
        """Tell whether the other rule is one of these, and may concern the same project."""
        is_named = bool(self.other) and self.other[0] in names.split()
        return is_named and may_touch(self.words, self.other)

    @property
    def has_rival(self):
        rivals = RULES[self.words[0]].rivals
        if "down" in rivals and tuple(self.other[:2]) == ("update", NOTES):  # begins with `rm -f`
            return self.is_beside("update")
        return self.is_beside(" ".join(rivals))

    def run(self, *words, may_fail=False):
        """Run a command; return whether it has succeeded, and what it has printed."""
        begun = time.strftime("%T")
        status, said = self.server.run(*words)
        command = shlex.join(map(str, words))
        self.commands.append(f"{begun} to {time.strftime('%T')}, {command}: {status}\n{said}")
        if status is None:
            self.faults.append(f"a command ends: {command} hangs")
        elif "Traceback" in said or "internal error" in said.lower():
            self.faults.append(f"a failure has a plain reason: {command} crashed")
        elif status and not (may_fail or self.has_rival):
            self.faults.append(f"a command works unless something is in its way: {command} failed")
        return status == 0, said

    def claim(self, condition, law):
        if not condition:
            self.faults.append(law)

    def expect_alerts(self, subject, *, is_sure, cause="", most=1):
        self.alerts[subject] = self.alerts[subject].add(Alerts(int(is_sure), most, cause))
