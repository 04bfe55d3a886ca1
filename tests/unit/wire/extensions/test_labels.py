import pytest

from sampan.errors import InvalidArgument
from sampan.wire.extensions import labels
from sampan.wire.extensions.labels import (
    CONTAINER,
    KnownLabel,
    check_labels,
    drop_inherited,
    read_labels,
)


@pytest.mark.parametrize(
    ("key", "text", "right"),
    [
        ("update", "Patch ", "patch"),
        ("update", r"/V\d+/", r"/V\d+/"),
        ("Update_Window", "2:00 - 5:00", "2:00-5:00"),
        ("cooldown", "3 days", "72h0m0s"),
        ("cooldown", "1 Week", "168h0m0s"),
        ("cooldown", "3D", "72h0m0s"),
        ("cooldown", "0", "0"),
        ("update.drain", "1h 30min", "1h30m0s"),
        ("update.drain", "1H30m", "1h30m0s"),
        ("update.drain", "500 ms", "500ms"),
        ("update.drain", "90s", "90s"),
        ("update.drain", "2 seconds", "2s"),
        ("update.order", "STOP_FIRST", "stop-first"),
        ("TRASH", "No", "false"),
        ("backup", "0", "false"),
        ("backup.dump", "PostgreSQL", "postgres"),
        ("backup.dump", "SQLite:/Data/a.db", "sqlite:/Data/a.db"),
        ("backup.dump", "mongodump", "mongodump"),
        ("backup.dump", "cat /My/File", "cat /My/File"),
    ],
)
def test_usual_spellings_give_the_same_result(key, text, right):
    given = {f"org.sampan.{key}": text, "Other_Label": "Yes"}
    assert read_labels(given) == {
        labels.normalize_word(f"org.sampan.{key}"): right,
        "Other_Label": "Yes",
    }
    assert check_labels(given, CONTAINER) == []


@pytest.mark.parametrize(
    ("key", "text", "advice"),
    [
        ("org.sampan.updte", "patch", "did you mean org.sampan.update?"),
        ("org.sampn.update", "patch", "did you mean org.sampan.update?"),
        ("sampan.cooldown", "3d", "did you mean org.sampan.cooldown?"),
        ("org.sampan.xyzzy", "", "is unknown and has no effect"),
        ("org.sampan.update", "pach", "did you mean patch?"),
        ("org.sampan.update", "true", "use digest, minor, patch, /REGEX/"),
        ("org.sampan.cooldown", "3", "use a time such as 30s, 12h or 3d"),
        ("org.sampan.cooldown", "1M", "use a time such as 30s, 12h or 3d"),
        ("org.sampan.cooldown", "-1h", "use a time such as 30s, 12h or 3d"),
        ("org.sampan.update-window", "night", "02:00-05:00"),
        ("org.sampan.backup.dump", "postgress", "did you mean postgres?"),
        ("org.sampan.backup.dump", "sqlite", "sqlite:FILE, or a command"),
        ("org.sampan.schedule", "@daily", "deploy: labels:)"),
    ],
)
def test_a_typo_gets_a_warning_with_the_closest_match(key, text, advice):
    [warning] = check_labels({key: text}, CONTAINER)
    assert warning.startswith(f"label {key}")
    assert warning.endswith(advice)
    assert read_labels({key: text}) == {key: text}


def test_third_party_labels_cause_no_warning():
    keys = ("com.sample.update", "org.samba.backup", "com.sampan.shop.owner", "", ".", "sampan")
    assert check_labels(dict.fromkeys(keys, "x"), CONTAINER) == []


def test_the_rightly_spelt_key_wins():
    both = {"org.sampan.trash": "true", "org.sampan.Trash": "false"}
    for given in (both, dict(reversed(both.items()))):
        assert read_labels(given) == {"org.sampan.trash": "true"}


def test_a_label_that_restricts_access_is_refused_when_misspelt(monkeypatch):
    key = "org.sampan.fence"
    monkeypatch.setitem(
        labels.KNOWN_LABELS, key, KnownLabel((CONTAINER,), ("low",), restricts_access=True)
    )
    assert check_labels({key: "LOW"}, CONTAINER) == []
    for given in ({key: "lo"}, {key: ""}, {"org.sampan.fense": "low"}, {"org.sampn.fence": "low"}):
        with pytest.raises(InvalidArgument, match=r"low|fence"):
            check_labels(given, CONTAINER)
    with pytest.raises(InvalidArgument, match="no effect on a service"):
        check_labels({key: "low"}, labels.SERVICE)
    assert drop_inherited({key: "low"}, {key: "low"}) == {key: "low"}


def test_composes_labels_stay_together():
    image = {"com.docker.compose.project": "shop", "org.sampan.trash": "false"}
    assert drop_inherited(image, image) == {}
    own = {"com.docker.compose.project": "shop", "com.docker.compose.oneoff": "False"}
    assert drop_inherited(image | own, image) == own
