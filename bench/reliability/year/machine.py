"""`scripts/reliability year`: hypothesis draws the steps of an owner and the night, a real engine
takes them, and the laws are checked after each.

An engine lives for at most `YEAR_STEPS`, so that a broken law comes with a short list of steps.
Timing differs from run to run, so nothing is shrunk: `--replay` takes the list, or any part of it.
"""

import logging
import shutil
import tempfile
from itertools import count
from pathlib import Path

import hypothesis
from hypothesis import stateful
from hypothesis import strategies as st

from bench.reliability.outcome import Outcome
from bench.reliability.year.server import YearServer
from bench.reliability.year.services import NOTES
from bench.reliability.year.turn import RULES
from bench.reliability.year.year import Step, Year

log = logging.getLogger(__name__)

YEAR_STEPS = 50
_FREQUENT = ["kill", "update", "release"] * 4 + ["backup", "rollback"] * 2 + ["prune"]
_BRIEF = {"write", "kill", "clock", "crash", "firewall"}


def _list_forms(server, name):
    """Return the rule's words with each of its arguments, as far as the engine has the feature."""
    found = [(name, *form) for form in RULES[name].forms]
    lacking = [("firewall",), ("rollback", NOTES)] * server.is_old
    return [words for words in found if words[:1] not in lacking and words[:2] not in lacking]


def define_machine(server, take):
    """Return a state machine with all of RULES, each alone or beside any other.

    Its rules depend on nothing that the engine answers, so a seed always means the same steps.
    """
    forms = {name: some for name in RULES if (some := _list_forms(server, name))}

    @st.composite
    def draw_step(draw, name):
        words = draw(st.sampled_from(forms[name]))
        if draw(st.integers(0, 3)) == 3:
            return Step(words)
        others = forms[draw(st.sampled_from([*forms, *_FREQUENT]))]
        near = [one for one in others if one[1:2] == words[1:2]]  # on the same service
        other = draw(st.sampled_from(near * 3 + others))
        pair = (other, words) if name in _BRIEF else (words, other)
        return Step(*pair, draw(st.sampled_from(range(0, 100, 5))))

    def define_rule(name):
        def apply(_machine, step):
            take(step)

        apply.__name__ = name
        return stateful.rule(step=draw_step(name))(apply)

    return type("Owner", (stateful.RuleBasedStateMachine,), {n: define_rule(n) for n in forms})


def run_machine(server, year, steps, seed):
    """Let the state machine take so many steps of a year, unless a law breaks earlier."""
    machines = []

    def take(step):
        if len(machines) > 1:  # the first example is the simplest: one step, again and again
            year.take(step)

    kind = define_machine(server, take)

    @hypothesis.seed(seed)
    def make_machine():
        machines.append(kind())
        return machines[-1]

    settings = hypothesis.settings(
        max_examples=2,
        stateful_step_count=steps,
        phases=[hypothesis.Phase.generate],
        database=None,
        deadline=None,
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    stateful.run_state_machine_as_test(make_machine, settings=settings)


def _live(server, outcome, title, take_steps):
    """Live through one year, and add its figures and faults to the outcome."""
    year = Year(server)
    year.begin()
    try:
        take_steps(year)
        kept = _keep_evidence(server, year) if year.faults else None
    finally:
        year.end()
    steps = [one for one in year.lines if not one.startswith("#")]
    outcome.figures["steps"] += len(steps) or 1  # the first `up` has failed
    outcome.figures["of these, two rules at once"] += sum("&" in one for one in steps)
    outcome.figures["further steps, which mend or start services"] += len(year.lines) - len(steps)
    outcome.figures["engines"] += 1
    log.info("%s: %d steps, %s", title, len(steps), "a law is broken" if year.faults else "good")
    if year.faults:
        kept = kept or _keep_evidence(server, year)
        outcome.faults.append(f"{title}, `{year.lines[-1]}`: {year.faults[0]:.300} (see {kept})")
        parts = [*year.faults, "The steps:", *year.lines, "The last commands:", *year.commands]
        (kept / "report").write_text("\n".join([*parts, ""]))
        log.error("%s\nAgain: scripts/reliability year --replay %s/steps", "\n".join(parts), kept)


def _keep_evidence(server, year):
    folder = Path(tempfile.mkdtemp(prefix="sampan-year-"))
    (folder / "steps").write_text("\n".join([*year.lines, ""]))
    shutil.copy(server.log, folder)
    return folder


def live_years(steps, seed, commit="", year_steps=YEAR_STEPS):
    outcome = Outcome()
    with YearServer(commit) as server:
        for number in count(1):
            if (left := min(steps - outcome.figures["steps"], year_steps)) <= 0:
                return outcome
            key = f"seed {seed}, year {number}"
            _live(server, outcome, key, lambda y, n=left, k=key: run_machine(server, y, n, k))
    return outcome


def replay(text, commit=""):
    """Take the steps of a list, one a line. Those after `#` are left to the owner's own mending."""
    lines = (line.partition("#")[0].strip() for line in text.splitlines())
    steps, outcome = [Step.parse(line) for line in lines if line], Outcome()
    with YearServer(commit) as server:
        _live(server, outcome, "replay", lambda year: list(map(year.take, steps)))
    return outcome
