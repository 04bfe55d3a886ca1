"""The tags that a retention rule keeps and removes; nothing goes that something else needs."""

import pytest

from sampan.hub.retention.retention import (
    DAY_NS,
    BadTagRule,
    RetentionCandidate,
    RetentionRule,
    check_rule,
    decide,
)

NOW = 1000 * DAY_NS
IMAGE, OTHER, CHILD = (f"sha256:{64 * letter}" for letter in "abc")


def tag(name, days, *, digest="", pulled=None):
    pulled_ns = None if pulled is None else int(NOW - pulled * DAY_NS)
    return RetentionCandidate(name, digest or f"sha256:{name}", int(NOW - days * DAY_NS), pulled_ns)


def going(tags, rule, **more):
    return [verdict.tag.name for verdict in decide(tags, rule, NOW, **more) if not verdict.kept_by]


def test_each_keep_condition_retains_tags():
    tags = [tag(f"v{n}", n, pulled=1 if n == 8 else None) for n in range(1, 10)]
    assert going(tags, RetentionRule(newest=3)) == ["v4", "v5", "v6", "v7", "v8", "v9"]
    assert going(tags, RetentionRule(newest=3, pulled_days=2)) == ["v4", "v5", "v6", "v7", "v9"]
    assert going(tags, RetentionRule(younger_days=6, keep=("v[79]",))) == ["v6", "v8"]
    assert going(tags, RetentionRule(newest=1, only=("v[1-3]",))) == ["v2", "v3"]
    assert going(tags, RetentionRule(newest=1), immutable=["v[2-8]"]) == ["v9"]


def test_signatures_are_deleted_with_their_image():
    signed = [
        tag("new", 1, digest=IMAGE),
        tag("old", 9, digest=OTHER),
        *(tag(f"sha256-{digest[7:]}.sig", 9) for digest in (IMAGE, OTHER, CHILD)),
    ]
    names = [tag.name for tag in signed]
    assert going(signed, RetentionRule(newest=1)) == ["old", names[3], names[4]]
    inside = {IMAGE: {CHILD}}
    assert going(signed, RetentionRule(newest=1), index_children=inside) == ["old", names[3]]


def test_a_rule_that_keeps_nothing_is_invalid():
    for rule in (RetentionRule(), RetentionRule(keep=("v1",)), RetentionRule(newest=0)):
        with pytest.raises(BadTagRule):
            check_rule(rule)


def test_a_signature_is_retained_as_long_as_its_image_exists():
    """That image has no tag (yet): it was pushed by digest, or its tag has moved on."""
    signed = [tag("new", 1, digest=IMAGE), tag("old", 9, digest=OTHER)]
    signed += [tag(f"sha256-{digest[7:]}.sig", 9) for digest in (OTHER, CHILD)]
    gone = signed[2].name
    waiting = signed[3].name
    rule = RetentionRule(newest=1)
    assert going(signed, rule, existing_digests={IMAGE, OTHER, CHILD}) == ["old", gone]
    assert going(signed, rule, existing_digests={IMAGE}) == ["old", gone, waiting]


def test_future_dated_tags_do_not_evict_newer_tags():
    tags = [tag("wrong", -30), tag("new", 0), tag("old", 1)]
    assert going(tags, RetentionRule(newest=1)) == ["old"]


def test_a_repository_of_only_signatures_keeps_them():
    signature = tag(f"sha256-{IMAGE[7:]}.sig", 9)
    (decision,) = decide([signature], RetentionRule(newest=1), NOW)
    assert decision.kept_by
