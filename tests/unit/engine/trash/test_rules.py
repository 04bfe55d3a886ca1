import pytest

from sampan.engine.trash import rules
from sampan.engine.trash.rules import TrashEntry, TrashLimits
from sampan.errors import InvalidArgument

S = 10**9


def entry(second, client, kind="volume", created=0):
    name = str(second)
    return TrashEntry(
        id=name, kind=kind, name=name, created_ns=created * S, removed_ns=second * S, client=client
    )


def names(entries):
    return [int(entry.name) for entry in entries]


def test_the_last_command_is_one_clients_removals_without_a_long_gap():
    clients = {0: "pid:1", 200: "pid:1", 210: "pid:2", 300: "pid:1"}
    assert names(rules.list_last_command([entry(*client) for client in clients.items()])) == [
        200,
        300,
    ]
    assert names(rules.list_last_command([entry(at, "::1") for at in (0, 20, 30)])) == [20, 30]
    assert rules.list_last_command([]) == []


def list_surplus(entries, sizes, images=None, since_s=0):
    sizes = dict(zip((entry.id for entry in entries), sizes, strict=True))
    surplus = rules.list_evictable(entries, sizes, images or {}, since_ns=since_s * S, max_bytes=10)
    return names(surplus)


def test_the_oldest_entries_are_evicted_except_last_command_and_oversized_entries():
    entries = [entry(at, f"pid:{min(at, 4)}") for at in range(6)]
    assert list_surplus(entries, [99, 99, 5, 0, 6, 6], since_s=1) == [2, 0]


def test_limits_apply_to_a_long_lived_client():
    pausing = [entry(at, "pid:1") for at in range(0, 15, 3)]
    assert list_surplus(pausing, [5] * 5) == [6, 3, 0]
    creating = [entry(at, "pid:1", created=at) for at in range(5)]
    assert list_surplus(creating, [5] * 5) == [2, 1, 0]
    endless = [entry(at, "pid:1") for at in range(rules.MAX_ENTRIES_PER_KIND + 1)]
    assert list_surplus(endless, [0] * len(endless)) == [0]


def test_pruned_images_count_once_and_are_never_exempt_from_eviction():
    entries = [entry(at, "pid:1", "container") for at in range(4)]
    images = {"0": {"other": 4}, "1": {"base": 6, "own": 1}, "2": {"base": 6}, "3": {"huge": 11}}
    assert list_surplus(entries, [0] * 4, images) == [3, 0]


def test_undo_skips_entries_that_an_undo_displaced():
    entries = [entry(0, "pid:1"), entry(1, rules.REPLACED_CLIENT)]
    assert names(rules.list_last_command(entries)) == [0]


def test_many_containers_evict_no_volume():
    many = [entry(at, f"pid:{at}", "container") for at in range(1, rules.MAX_ENTRIES_PER_KIND + 2)]
    assert names(rules.list_evictable([entry(0, "x"), *many], {}, {}, since_ns=0, max_bytes=1)) == [
        1
    ]


def test_only_client_removals_of_persistent_objects_are_kept():
    assert rules.find_client({}) == ""
    with rules.removing_for("pid:1"):
        assert rules.find_client({"a": "b"}) == "pid:1"
        assert rules.find_client({"com.docker.swarm.task.id": "t"}) == ""


def test_limits_have_defaults_and_units():
    assert rules.parse_limits({}) == TrashLimits(72 * 3600 * S, max_share=0.1)
    assert rules.parse_limits({"keep": "0", "max": "1k"}) == TrashLimits(0, max_bytes=1024)
    assert rules.parse_limits({"keep": "3d"}) == rules.parse_limits({})


@pytest.mark.parametrize("wrong", ["keep=3", "keep=-1h", "max=0", "max=101%", "max=nan%", "x=1"])
def test_wrong_limits_are_refused(wrong):
    with pytest.raises(InvalidArgument):
        rules.parse_limits(dict([wrong.split("=")]))
