"""The model: which states a service may be in after some commands, given what these reported.

Each command has an *effect*, a function from a state to the states that may follow. A command that
succeeded must have done its work; one that failed may have done any part of it. Two rules at once
may take effect in any order. After each step the real state must be among the possible ones, and
the model goes on from it. No I/O.
"""

import math
from functools import cache
from typing import NamedTuple

from faults.year.services import Version

RUNNING = "running"
STOPPED = "stopped"
ABSENT = "absent"


class Content(NamedTuple):
    """A store must have the records `needed`, and no earlier step's with a number above `limit`."""

    needed: frozenset = frozenset()
    limit: float = math.inf

    def __repr__(self):
        limit = f", none above {self.limit}" * (self.limit < math.inf)
        return f"{len(self.needed)} records up to {max(self.needed, default=0)}{limit}"

    def admits(self, records, first):
        """Tell whether a store may have these records; this step's begin with `first`."""
        return self.needed <= records and not any(self.limit < record < first for record in records)


class State(NamedTuple):
    """An absent service keeps its last `version`. `data` is None without a volume."""

    phase: str
    version: Version
    data: Content | None = None

    def __repr__(self):
        return f"{self.phase} {self.version}" + f" with {self.data}" * (self.data is not None)


def change(**values):
    """Return the effect of a command that surely sets these values."""
    return lambda state: [state._replace(**values)]


def move(phases):
    """Return the effect of a command that takes a service from each key to its phase."""
    return lambda state: [state._replace(phase=phases.get(state.phase, state.phase))]


def choose(**choices):
    """Return the effect of a command that sets each of these values to one of its choices."""
    return chain(
        *(
            either(*(change(**{key: option}) for option in options))
            for key, options in choices.items()
        )
    )


def either(*effects):
    return lambda state: [next_state for effect in effects for next_state in effect(state)]


def chain(*effects):
    def apply(state):
        states = {state}
        for effect in effects:
            states = {next_state for previous in states for next_state in effect(previous)}
        return states

    return apply


def perhaps(*effects):
    """Return the effect of a command that may have done any of these, in this order."""
    return chain(*(either(change(), effect) for effect in effects))


def explore(state, first, second, between):
    """Return the states after two lists of effects in any interleaving, and all on the way.

    `between` is what the engine may do by itself at any moment.
    """

    @cache  # the interleavings are many, their states few
    def go_on(state, *lists):
        states = set(between(state))
        if not any(lists):
            return states, states
        ends = set()
        seen = set(states)
        for own, other in (lists, lists[::-1]):
            for following in (
                {next_state for previous in states for next_state in own[0](previous)}
                if own
                else ()
            ):
                more_ends, more_seen = go_on(following, own[1:], other)
                ends = ends | more_ends
                seen = seen | more_seen
        return ends, seen

    return go_on(state, tuple(first), tuple(second))


class Memory:
    """All that the model knows of one service."""

    def __init__(self, state):
        self.state = state
        self.line = state.version.line
        self.container = ""
        self.served = {state.version}
        self.formers = set()  # where a rollback may lead
        self.earlier_data = set()  # and `--with-data`
        self.can_roll_back = self.has_snapshot = False  # surely
        # releases that must not, or need not, come
        self.banned = set()
        self.excused = set()
        # broken releases that had their alert, or may have
        self.told = set()
        self.doubted = set()
        self.trashed = []  # contents, the newest last
        self.spoilt = set()  # the marks of broken versions that nobody promised to undo
        self.last_marks = set()  # those of the last step


class SavedBackup(NamedTuple):
    """A backup that was called complete, and the states that each service may have in it."""

    name: str
    states: dict
    ledger: frozenset
    has_job: bool
