"""Decide which tags a retention rule removes. Pure.

A rule says which tags are kept; all others are removed. Signatures and similar attachments
(`sha256-....sig`) are kept or removed together with their image.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec

from sampan.errors import InvalidArgument
from sampan.hub.retention.patterns import check_pattern, matches_any
from sampan.lib.concurrency.clock import is_in_future

DAY_NS = 24 * 3600 * 10**9
MAX_RULE_VALUE = 100_000
MAX_PATTERNS = 20
_ATTACHMENT_TAG = re.compile(r"(sha256|sha512)-([0-9a-f]{64,128})(\..*)?")


class BadTagRule(InvalidArgument):
    """A retention rule or a list of patterns is invalid."""


class RetentionRule(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A rule, as it is stored and as the API shows it. At least one of the numbers is given."""

    newest: int | None = None  # number of most recent tags to keep
    younger_days: int | None = None  # keep tags pushed within this many days
    pulled_days: int | None = None  # keep tags pulled within this many days, by tag or digest
    keep: tuple[str, ...] = ()  # patterns of tags to always keep
    only: tuple[str, ...] = ()  # patterns of tags that the rule applies to; empty means all


class RetentionCandidate(msgspec.Struct, frozen=True):
    """The attributes of a tag that a rule evaluates."""

    name: str
    digest: str
    pushed_ns: int
    pulled_ns: int | None


class TagDecision(msgspec.Struct, frozen=True):
    """A tag with the reason why it is kept; `kept_by` is "" if it is removed."""

    tag: RetentionCandidate
    kept_by: str


def check_rule(rule: RetentionRule) -> RetentionRule:
    """Return the rule if it has at least one number, and its numbers and patterns are valid.

    Numbers range from 1 to MAX_RULE_VALUE. Raises BadTagRule, BadTagPattern.
    """
    numbers = (rule.newest, rule.younger_days, rule.pulled_days)
    if all(number is None for number in numbers):
        raise BadTagRule(
            "specify how many tags to keep, or for how long: otherwise all tags would be removed"
        )
    if any(number is not None and not 0 < number <= MAX_RULE_VALUE for number in numbers):
        raise BadTagRule(f"numbers must be from 1 to {MAX_RULE_VALUE}")
    check_patterns((*rule.keep, *rule.only))
    return rule


def check_patterns(texts: Sequence[str]) -> None:
    """Raise BadTagRule if there are too many patterns, or BadTagPattern for an invalid pattern."""
    if len(texts) > MAX_PATTERNS:
        raise BadTagRule(f"at most {MAX_PATTERNS} patterns are allowed")
    for text in texts:
        check_pattern(text)


def find_subject_digest(name: str) -> str:
    """Return the digest of the image that a tag like `sha256-....sig` is attached to, else ""."""
    match = _ATTACHMENT_TAG.fullmatch(name)
    return f"{match[1]}:{match[2]}" if match else ""


def decide(
    tags: Iterable[RetentionCandidate],
    rule: RetentionRule,
    now_ns: int,
    *,
    immutable: Sequence[str] = (),
    index_children: Mapping[str, Collection[str]] | None = None,
    existing_digests: Collection[str] = (),
) -> list[TagDecision]:
    """Decide for each tag, newest first, whether the rule keeps it.

    Tags outside `rule.only` are kept, and tags dated in the future do not use up `rule.newest`. An
    attachment tag is kept only if its image is kept or exists untagged, or if there are no image
    tags at all. `index_children` has the images of each index; `existing_digests` are all images in
    the repository, tagged or not.
    """
    index_images = index_children or {}
    ordered = sorted(tags, key=lambda tag: (-tag.pushed_ns, tag.name))
    images = [tag for tag in ordered if not find_subject_digest(tag.name)]
    if not images:  # as with cosign's COSIGN_REPOSITORY
        return [TagDecision(tag, "its image may be elsewhere") for tag in ordered]
    in_scope = [tag for tag in images if not rule.only or matches_any(tag.name, rule.only)]
    in_scope_names = {tag.name for tag in in_scope}
    # Tags dated in the future by a wrong clock are kept without displacing other tags.
    future_count = sum(is_in_future(tag.pushed_ns, now_ns) for tag in in_scope)
    newest = {tag.name for tag in in_scope[: rule.newest + future_count if rule.newest else 0]}
    reasons = {
        tag.name: _find_keep_reason(tag, rule, now_ns, newest, immutable)
        if tag.name in in_scope_names
        else "not meant"
        for tag in images
    }
    kept_digests: set[str] = set()
    removed_digests: set[str] = set()
    for tag in images:
        (kept_digests if reasons[tag.name] else removed_digests).update(
            {tag.digest, *index_images.get(tag.digest, ())}
        )
    for tag in ordered:
        if image := find_subject_digest(tag.name):
            is_kept = image in kept_digests or (
                image in existing_digests and image not in removed_digests
            )
            reasons[tag.name] = "belongs to an image that stays" if is_kept else ""
    return [TagDecision(tag, reasons[tag.name]) for tag in ordered]


def _find_keep_reason(
    tag: RetentionCandidate,
    rule: RetentionRule,
    now_ns: int,
    newest: Collection[str],
    immutable: Sequence[str],
) -> str:
    """Return the first reason why the tag is kept, or "" if there is none.

    The order is: immutable, named in `rule.keep`, among the newest, pushed recently, pulled
    recently.
    """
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
