"""Explains a cache miss by comparing a step's inputs with those of its last build.

A changed instruction is reported first, then client changes (files, build arguments), then
inherited changes (base image, previous step). Environment and settings usually change as a result
of those, so they are reported only if there is no other reason.
"""

import re
from collections.abc import Iterator, Mapping

import msgspec

from sampan.builder.cache.keys import CacheKey, KeyParts, StepLocation
from sampan.builder.progress import ChangedInput, MissReason

_MAX_REASONS = 20  # per cache miss
_RUN_KIND = "exec"


class StepInputs(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """The stored text and inputs of a step."""

    text: str = ""
    base: str = ""  # the name on FROM
    first: bool = False  # the first step of its stage
    arguments: dict[str, str] = {}
    parts: KeyParts


def collect_inputs(key: CacheKey, step: StepLocation) -> StepInputs:
    """Collect a step's inputs in a record that can explain a later cache miss."""
    return StepInputs(
        text=step.text,
        base=step.base,
        first=step.index == 0,
        arguments=dict(step.arguments),
        parts=key.parts,
    )


def list_reasons(previous: StepInputs | None, current: StepInputs) -> tuple[MissReason, ...]:
    """Return the differences between a step's last build and this one: 1 to 20 reasons.

    Without a last build the reason is NEVER_CACHED, and without a difference RESULT_GONE. A changed
    instruction hides changed files and arguments.
    """
    if previous is None:
        return (MissReason(ChangedInput.NEVER_CACHED),)
    reasons: list[MissReason] = []
    if previous.text != current.text:
        reasons.append(MissReason(ChangedInput.INSTRUCTION, "", previous.text, current.text))
    else:
        reasons += _compare_files(previous.parts.files, current.parts.files)
        reasons += _compare_arguments(previous, current)
    if previous.parts.base != current.parts.base:
        reasons.append(_explain_base(previous, current))
    reasons += [
        MissReason(ChangedInput.SOURCE, "", *pair)
        for pair in zip(previous.parts.sources, current.parts.sources, strict=False)
        if pair[0] != pair[1]
    ]
    if not reasons:
        reasons += _compare_values(
            ChangedInput.ENVIRONMENT, previous.parts.environment, current.parts.environment
        )
        reasons += _compare_values(
            ChangedInput.SETTING, previous.parts.settings, current.parts.settings
        )
    return tuple(reasons[:_MAX_REASONS]) or (MissReason(ChangedInput.RESULT_GONE),)


def _compare_files(previous: Mapping[str, str], current: Mapping[str, str]) -> Iterator[MissReason]:
    """Yield a cache miss reason for each added, removed or changed file."""
    for path in sorted(previous.keys() | current.keys()):
        if path not in previous:
            yield MissReason(ChangedInput.FILE_ADDED, path)
        elif path not in current:
            yield MissReason(ChangedInput.FILE_REMOVED, path)
        elif previous[path] != current[path]:
            yield MissReason(ChangedInput.FILE_CHANGED, path)


def _compare_arguments(previous: StepInputs, current: StepInputs) -> list[MissReason]:
    """Return the changed arguments: all for a RUN, else those that the instruction names."""
    old = dict(previous.parts.arguments)
    new = dict(current.parts.arguments)
    for name in {*previous.arguments, *current.arguments}:
        if current.parts.kind == _RUN_KIND or re.search(
            rf"\$\{{?{re.escape(name)}\b", current.text
        ):
            old |= {name: previous.arguments[name]} if name in previous.arguments else {}
            new |= {name: current.arguments[name]} if name in current.arguments else {}
    return list(_compare_values(ChangedInput.ARGUMENT, old, new))


def _explain_base(previous: StepInputs, current: StepInputs) -> MissReason:
    """Return PARENT for a later step, or BASE for a stage's first step.

    BASE has the old and new names on FROM if they differ, and otherwise the two image IDs.
    """
    if not current.first:
        return MissReason(ChangedInput.PARENT)
    if previous.base in {"", current.base}:
        return MissReason(ChangedInput.BASE, current.base, previous.parts.base, current.parts.base)
    return MissReason(ChangedInput.BASE, current.base, previous.base, current.base)


def _compare_values(
    kind: ChangedInput, previous: Mapping[str, str], current: Mapping[str, str]
) -> Iterator[MissReason]:
    """Yield a cache miss reason of kind `kind` for each name whose value differs."""
    for name in sorted(previous.keys() | current.keys()):
        old = previous.get(name, "")
        new = current.get(name, "")
        if old != new or (name in previous) != (name in current):
            yield MissReason(kind, name, old, new)
