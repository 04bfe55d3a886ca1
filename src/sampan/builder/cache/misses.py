"""Explains a cache miss by comparing a step's inputs with those of its last build.

A changed instruction is reported first, then client changes (files, build arguments), then
inherited changes (base image, previous step). Environment and settings usually change as a result
of those, so they are reported only if there is no other reason.
"""

import re
from collections.abc import Iterator, Mapping

import msgspec

from sampan.builder.cache.keys import CacheKey, KeyParts, StepPlace
from sampan.builder.progress import Changed, Reason

_MOST = 20  # per cache miss
_RUN = "exec"


class StepInputs(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """The stored text and inputs of a step."""

    text: str = ""
    base: str = ""  # the name on FROM
    first: bool = False  # the first step of its stage
    arguments: dict[str, str] = {}
    parts: KeyParts


def remember_inputs(key: CacheKey, step: StepPlace) -> StepInputs:
    """Collect a step's inputs in a record that can explain a later cache miss."""
    return StepInputs(
        text=step.text,
        base=step.base,
        first=step.index == 0,
        arguments=dict(step.arguments),
        parts=key.parts,
    )


def list_reasons(before: StepInputs | None, now: StepInputs) -> tuple[Reason, ...]:
    """Return the differences between a step's last build and this one; at least one."""
    if before is None:
        return (Reason(Changed.NEVER_CACHED),)
    reasons: list[Reason] = []
    if before.text != now.text:
        reasons.append(Reason(Changed.INSTRUCTION, "", before.text, now.text))
    else:
        reasons += _compare_files(before.parts.files, now.parts.files)
        reasons += _compare_arguments(before, now)
    if before.parts.base != now.parts.base:
        reasons.append(_explain_base(before, now))
    reasons += [
        Reason(Changed.SOURCE, "", *pair)
        for pair in zip(before.parts.sources, now.parts.sources, strict=False)
        if pair[0] != pair[1]
    ]
    if not reasons:
        reasons += _compare_values(
            Changed.ENVIRONMENT, before.parts.environment, now.parts.environment
        )
        reasons += _compare_values(Changed.SETTING, before.parts.settings, now.parts.settings)
    return tuple(reasons[:_MOST]) or (Reason(Changed.RESULT_GONE),)


def _compare_files(before: Mapping[str, str], now: Mapping[str, str]) -> Iterator[Reason]:
    """Yield a cache miss reason for each added, removed or changed file."""
    for path in sorted(before.keys() | now.keys()):
        if path not in before:
            yield Reason(Changed.FILE_ADDED, path)
        elif path not in now:
            yield Reason(Changed.FILE_REMOVED, path)
        elif before[path] != now[path]:
            yield Reason(Changed.FILE_CHANGED, path)


def _compare_arguments(before: StepInputs, now: StepInputs) -> list[Reason]:
    """Return the changed arguments: all for a RUN, else those that the instruction names."""
    old = dict(before.parts.arguments)
    new = dict(now.parts.arguments)
    for name in {*before.arguments, *now.arguments}:
        if now.parts.kind == _RUN or re.search(rf"\$\{{?{re.escape(name)}\b", now.text):
            old |= {name: before.arguments[name]} if name in before.arguments else {}
            new |= {name: now.arguments[name]} if name in now.arguments else {}
    return list(_compare_values(Changed.ARGUMENT, old, new))


def _explain_base(before: StepInputs, now: StepInputs) -> Reason:
    """Blame a cache miss on the base image (for a first step) or on the parent step."""
    if not now.first:
        return Reason(Changed.PARENT)
    if before.base in {"", now.base}:
        return Reason(Changed.BASE, now.base, before.parts.base, now.parts.base)
    return Reason(Changed.BASE, now.base, before.base, now.base)


def _compare_values(
    changed: Changed, before: Mapping[str, str], now: Mapping[str, str]
) -> Iterator[Reason]:
    """Yield a cache miss reason of kind `changed` for each name whose value differs."""
    for name in sorted(before.keys() | now.keys()):
        old = before.get(name, "")
        new = now.get(name, "")
        if old != new or (name in before) != (name in now):
            yield Reason(changed, name, old, new)
