"""A rule's part in a step: the commands that it ran, and what the laws may conclude from them."""

import math
import shlex
import time
from collections import defaultdict
from collections.abc import Callable
from typing import NamedTuple

from bench.reliability.year.services import NOTES, SERVICES

RULES = {}


class Rule(NamedTuple):
    """`forms` are its possible arguments. Its commands may fail beside the rules in `rivals`."""

    act: Callable
    forms: list
    rivals: set


def rule(forms="", rivals=""):
    """Enter a function in RULES. `forms` are separated by commas."""

    def enter(act):
        found = [tuple(form.split()) for form in forms.split(",")]
        RULES[act.__name__.replace("_", "-")] = Rule(act, found, {"kill", *rivals.split()})
        return act

    return enter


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
        self.year, self.server, self.words, self.other = year, year.server, words, other
        self.before = {service: one.state for service, one in year.memory.items()}
        self.effects = defaultdict(list)  # by service
        self.alerts = defaultdict(Alerts)  # by subject
        self.lasting = {}  # by subject: whether its problem may be open afterwards, as a set
        self.drops = set()  # the stores whose records it was asked to drop
        self.sequels = []  # are called with the possible states on the way, and the final ones
        self.faults, self.commands, self.ended_s = [], [], math.inf

    def act(self):
        RULES[self.words[0]].act(self, *self.words[1:])
        self.ended_s = time.monotonic()

    def is_beside(self, names):
        """Tell whether the other rule is one of these, and may concern the same project."""
        targets = {*SERVICES, "shop"}
        projects = [
            {one == NOTES for one in targets & {*each}} for each in (self.words, self.other)
        ]
        is_apart = all(projects) and projects[0] != projects[1]
        return bool(self.other) and self.other[0] in names.split() and not is_apart

    @property
    def has_rival(self):
        return self.is_beside(" ".join(RULES[self.words[0]].rivals))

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
