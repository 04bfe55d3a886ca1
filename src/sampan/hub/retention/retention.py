"""Decide which tags a retention rule removes. Pure.

A rule says which tags are kept; all others are removed. Signatures and similar attachments
(`sha256-....sig`) are kept or removed together with their image.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec

from sampan.errors import InvalidArgument
from sampan.hub.retention.patterns import check_pattern, matches_any
from sampan.lib.concurrency.clock import is_ahead

DAY_NS = 24 * 3600 * 10**9
NUMBER_MOST = 100_000
PATTERNS_MOST = 20
_BELONGS = re.compile(r"(sha256|sha512)-([0-9a-f]{64,128})(\..*)?")


class BadTagRule(InvalidArgument):
    """A retention rule or a list of patterns is invalid."""


class Retention(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A rule, as it is stored and as the API shows it. At least one of the numbers is given."""

    newest: int | None = None  # number of most recent tags to keep
    younger_days: int | None = None  # keep tags pushed within this many days
    pulled_days: int | None = None  # keep tags pulled within this many days, by tag or digest
    keep: tuple[str, ...] = ()  # patterns of tags to always keep
    only: tuple[str, ...] = ()  # patterns of tags that the rule applies to; empty means all


class Known(msgspec.Struct, frozen=True):
    """The attributes of a tag that a rule evaluates."""

    name: str
    digest: str
    pushed_ns: int
    pulled_ns: int | None


class TagDecision(msgspec.Struct, frozen=True):
    """A tag with the reason why it is kept; `kept_by` is "" if it is removed."""

    tag: Known
    kept_by: str


def check(rule: Retention) -> Retention:
    """Return the rule if it is valid. Raises BadTagRule, BadTagPattern."""
    numbers = (rule.newest, rule.younger_days, rule.pulled_days)
    if all(number is None for number in numbers):
        raise BadTagRule(
            "specify how many tags to keep, or for how long: otherwise all tags would be removed"
        )
    if any(number is not None and not 0 < number <= NUMBER_MOST for number in numbers):
        raise BadTagRule(f"numbers must be from 1 to {NUMBER_MOST}")
    check_patterns((*rule.keep, *rule.only))
    return rule


def check_patterns(texts: Sequence[str]) -> None:
    """Raise BadTagRule if there are too many patterns, or BadTagPattern for an invalid pattern."""
    if len(texts) > PATTERNS_MOST:
        raise BadTagRule(f"at most {PATTERNS_MOST} patterns are allowed")
    for text in texts:
        check_pattern(text)


def find_subject_digest(name: str) -> str:
    """Return the digest of the image that a tag like `sha256-....sig` is attached to, else ""."""
    match = _BELONGS.fullmatch(name)
    return f"{match[1]}:{match[2]}" if match else ""


def decide(
    tags: Iterable[Known],
    rule: Retention,
    now_ns: int,
    *,
    immutable: Sequence[str] = (),
    contained: Mapping[str, Collection[str]] | None = None,
    present: Collection[str] = (),
) -> list[TagDecision]:
    """Decide for each tag, newest first, whether the rule keeps it.

    `contained` has the images of each index; `present` are all images in the repository, tagged or
    not.
    """
    inside = contained or {}
    ordered = sorted(tags, key=lambda tag: (-tag.pushed_ns, tag.name))
    images = [tag for tag in ordered if not find_subject_digest(tag.name)]
    if not images:  # as with cosign's COSIGN_REPOSITORY
        return [TagDecision(tag, "its image may be elsewhere") for tag in ordered]
    mine = [tag for tag in images if not rule.only or matches_any(tag.name, rule.only)]
    meant = {tag.name for tag in mine}
    # Tags dated in the future by a wrong clock are kept without displacing other tags.
    ahead = sum(is_ahead(tag.pushed_ns, now_ns) for tag in mine)
    newest = {tag.name for tag in mine[: rule.newest + ahead if rule.newest else 0]}
    kept = {
        tag.name: _find_reason(tag, rule, now_ns, newest, immutable)
        if tag.name in meant
        else "not meant"
        for tag in images
    }
    needed: set[str] = set()
    going: set[str] = set()
    for tag in images:
        (needed if kept[tag.name] else going).update({tag.digest, *inside.get(tag.digest, ())})
    for tag in ordered:
        if image := find_subject_digest(tag.name):
            stays = image in needed or (image in present and image not in going)
            kept[tag.name] = "belongs to an image that stays" if stays else ""
    return [TagDecision(tag, kept[tag.name]) for tag in ordered]


def _find_reason(
    tag: Known, rule: Retention, now_ns: int, newest: Collection[str], immutable: Sequence[str]
) -> str:
    """Return the reason why the tag is kept, or "" if there is none."""
    if matches_any(tag.name, immutable):
        return "immutable"
    if matches_any(tag.name, rule.keep):
        return "its name"
    if tag.name in newest:
        return "one of the newest"
    if rule.younger_days and tag.pushed_ns > now_ns - rule.younger_days * DAY_NS:
        return "pushed lately"
    if rule.pulled_days and (tag.pulled_ns or 0) > now_ns - rule.pulled_days * DAY_NS:
        return "pulled lately"
    return ""
