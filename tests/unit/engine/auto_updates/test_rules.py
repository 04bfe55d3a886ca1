import pytest

from sampan.engine.auto_updates import rules
from sampan.engine.auto_updates.rules import SeenRelease
from sampan.errors import InvalidArgument
from sampan.oci.tags import list_allowed_tags

HOUR = 3600 * 10**9
TAGS = (
    "latest 1 1.2 1.3 1.2.2 1.2.3 1.2.10 1.3.0 1.10.0 1.11.0-rc1 2.0.0 v1.2.4 1.2.4-alpine b9 b10"
)


def parse(rule, tag="1.2.3", **more):
    labels = {f"org.sampan.{key}": value for key, value in {"update": rule, **more}.items()}
    return rules.parse_rule(labels, tag, "")


@pytest.mark.parametrize(
    ("rule", "tag", "allowed"),
    [
        ("patch", "1.2.3", "1.2.3 1.2.10"),
        ("minor", "1.2.3", "1.2.3 1.2.10 1.3.0 1.10.0"),
        ("patch", "1.2", "1.2"),
        ("minor", "1.2", "1.2 1.3"),
        ("minor", "1", "1"),
        ("patch", "v1.2.0", "v1.2.4"),
        ("minor", "1.0.0-alpine", "1.2.4-alpine"),
        (r"/b\d+/", "b9", "b9 b10"),
        (r"/^b\d+$/", "latest", "b9 b10"),
        (r"/\d+\.\d+\.\d+/", "1.10.0", "1.10.0 2.0.0"),
    ],
)
def test_a_rule_allows_higher_tags_of_the_same_shape(rule, tag, allowed):
    assert list_allowed_tags(parse(rule, tag).tags, tag, TAGS.split()) == allowed.split()


@pytest.mark.parametrize(
    ("rule", "more"),
    [
        ("major", {}),
        ("", {}),
        ("/(/", {}),
        ("minor", {"tag": "latest"}),
        ("digest", {"cooldown": "3"}),
        ("digest", {"cooldown": "-3d"}),
        ("digest", {"update-window": "2-5"}),
        ("digest", {"update-window": "02:00-02:00"}),
        ("digest", {"update-window": "02:00-24:30"}),
    ],
)
def test_invalid_labels_are_refused(rule, more):
    with pytest.raises(InvalidArgument):
        parse(rule, **more)


@pytest.mark.parametrize(
    ("window", "hours"),
    [("2:00-05:00", [2, 3, 4]), ("23:00-01:30", [0, 1, 23]), ("00:00-24:00", list(range(24)))],
)
def test_a_window_may_span_midnight(window, hours):
    assert [hour for hour in range(24) if rules.is_window_open(window, hour * 60)] == hours


def sight(*digests):
    """The sightings of a tag that had these digests, one each hour."""
    seen = []
    for hour, digest in enumerate(digests):
        seen = rules.add_newest(seen, SeenRelease("latest", digest, *[hour * HOUR] * 2), {"latest"})
    return seen


def choose(seen, hour, failures=None):
    newer = rules.list_newer(seen, {"a"}, 0)
    cooldown_ns = parse("digest", cooldown="1d").cooldown_ns
    release, why = rules.choose_release(newer, failures or {}, cooldown_ns, hour * HOUR)
    return release and release.digest, why


def test_frequent_releases_do_not_delay_updates_for_ever():
    seen = sight("a", *map(str, range(1, 31)))
    assert choose(seen[:3], 2) == ("1", "waits: the cooldown ends in 23h")
    assert choose(seen, 30) == ("6", "")
    assert choose(seen, 30, {"6": "it exited"}) == ("5", "")


def test_withdrawn_releases_are_forgotten():
    assert choose(sight("a", "bad", "a"), 99) == (None, "up to date")
    assert choose(sight("a", "b", "bad", "b"), 25) == ("b", "")
    deleted = SeenRelease("1.1", "bad", 0, 0)
    newest = SeenRelease("1.2", "b", 1, 1)
    assert rules.add_newest([deleted], newest, {"1.2"}) == [newest]


def test_an_image_that_the_user_chose_is_not_replaced_by_an_older_one():
    newer = rules.list_newer(sight("a", "b", "d"), set(), HOUR + 1)
    assert [release.digest for release in newer] == ["d"]


def test_a_cooldown_restarts_after_the_clock_was_ahead():
    seen = [SeenRelease("latest", "b", 9000 * HOUR, 9000 * HOUR)]
    seen = rules.add_newest(seen, SeenRelease("latest", "b", HOUR, HOUR), {"latest"})
    assert choose(seen, 2) == ("b", "waits: the cooldown ends in 23h")
