"""The tables of causes and notes. The first rule that proves its cause gives the diagnosis. Pure.

Prefer a note that explains many mistakes to a rule for one mistake. A rule never
prints the value of an environment variable. It also avoids the phrases from which Docker's CLI
derives its exit status, such as "permission denied" and "no such file or directory".
"""

from collections.abc import Callable, Collection, Iterator

from msgspec import Struct

from sampan.engine.containers.symptoms import SymptomKind
from sampan.engine.diagnosis import command_notes, network_notes
from sampan.engine.diagnosis import command_rules as command
from sampan.engine.diagnosis import dependency_rules as dependency
from sampan.engine.diagnosis import port_rules as port
from sampan.engine.diagnosis.evidence import ContainerEvidence, Explanation
from sampan.wire.recorder.records import Diagnosis, EvidenceNote

_MAX_LENGTH = 600
_MAX_NOTES = 10

_START = {SymptomKind.START_FAILED}
_EXIT = {SymptomKind.EXITED}
_EXEC = {SymptomKind.EXEC_FAILED}
_STOP = {SymptomKind.STOP_TIMED_OUT}
_RUNNING = {SymptomKind.NOT_READY, SymptomKind.NONE}
_LAUNCH = _START | _EXIT  # some errors of execve(2) arrive only after the runtime reports success
_RUN = _RUNNING | _EXIT


class DiagnosisRule(Struct, frozen=True):
    """A rule. An `is_likely` cause depends on what the container's final log message reports."""

    name: str
    symptoms: Collection[SymptomKind]
    explain: Callable[[ContainerEvidence], Explanation | None]
    is_likely: bool = False


RULES = (
    DiagnosisRule("port-conflict", _START, port.explain_port_conflict),
    DiagnosisRule("option-as-command", _START, command.explain_misplaced_option),
    DiagnosisRule("hidden-command", _LAUNCH, command.explain_hidden_file),
    DiagnosisRule("no-shell", _START | _EXEC, command.explain_missing_shell),
    DiagnosisRule("not-executable", _LAUNCH, command.explain_not_executable),
    DiagnosisRule("crlf", _LAUNCH, command.explain_line_endings),
    DiagnosisRule("no-interpreter", _LAUNCH, command.explain_missing_interpreter),
    DiagnosisRule("architecture", _EXIT, command.explain_architecture),
    DiagnosisRule("stop-signal", _STOP, command.explain_ignored_signal),
    DiagnosisRule("loopback", _RUNNING, port.explain_loopback),
    DiagnosisRule("swapped-ports", _RUNNING, port.explain_swapped_ports),
    DiagnosisRule("wrong-port", _RUNNING, port.explain_wrong_port),
    DiagnosisRule("localhost", _RUN, dependency.explain_localhost, is_likely=True),
    DiagnosisRule("network", _RUN, dependency.explain_separate_networks, is_likely=True),
    DiagnosisRule("credentials", _RUN, dependency.explain_changed_credential, is_likely=True),
    DiagnosisRule("empty-mount", _RUN, dependency.explain_empty_mount, is_likely=True),
    DiagnosisRule("mount-owner", _RUN, dependency.explain_mount_owner, is_likely=True),
    DiagnosisRule("start-order", _EXIT, dependency.explain_start_order, is_likely=True),
)
_NOTE_SOURCES = (
    command_notes.describe_arguments,
    command_notes.describe_early_exit,
    command_notes.describe_health_check,
    network_notes.describe_lookups,
    network_notes.describe_connections,
    network_notes.describe_ports,
    command_notes.describe_mounts,
)


def _evaluate(evidence: ContainerEvidence) -> Iterator[tuple[DiagnosisRule, Explanation]]:
    """Yield the rules for the evidence's symptom that match, with their results."""
    for rule in RULES:
        if evidence.symptom.kind in rule.symptoms and (explanation := rule.explain(evidence)):
            yield rule, explanation


def apply_rules(evidence: ContainerEvidence) -> Diagnosis | None:
    """Return the diagnosis of the first rule that proves its cause, made printable, or None."""
    for rule, explanation in _evaluate(evidence):
        if explanation.fix:
            return Diagnosis(
                Rule=rule.name,
                Cause=_make_printable(explanation.cause),
                Fix=_make_printable(explanation.fix),
                IsLikely=rule.is_likely,
            )
    return None


def list_notes(evidence: ContainerEvidence) -> list[EvidenceNote]:
    """Return the relevant observations, then the conditions that are not proven to be causes."""
    if evidence.symptom.kind in _EXEC | _STOP:
        return []
    notes = [note for describe in _NOTE_SOURCES for note in describe(evidence)]
    for rule, explanation in _evaluate(evidence):
        if not explanation.fix:
            notes.append(EvidenceNote(rule.name, explanation.cause))
    return [
        EvidenceNote(note.Kind, _make_printable(note.Text), _make_printable(note.Quote))
        for note in notes[:_MAX_NOTES]
    ]


def _make_printable(text: str) -> str:
    """Cut the text at `_MAX_LENGTH` with "…", and replace unprintable characters with "?".

    An image's file names may contain control characters.
    """
    if len(text) > _MAX_LENGTH:
        text = f"{text[:_MAX_LENGTH]}…"
    return "".join(character if character.isprintable() else "?" for character in text)
