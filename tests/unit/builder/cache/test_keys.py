"""Cache keys: every input counts, and its name stays known."""

import pytest

from sampan.builder.cache.keys import MAX_FILE_HASHES, StepLocation, make_cache_key

GIVEN = {
    "sources": ("sha256:s",),
    "arguments": {"V": "1"},
    "environment": {"PATH": "/bin"},
    "config": {"Healthcheck": {"Test": ["NONE"]}, "OnBuild": ["RUN true"]},
    "platform": {"os": "linux", "architecture": "amd64"},
}


@pytest.mark.parametrize(
    "change",
    [
        {"sources": ("sha256:t",)},
        {"arguments": {"V": "2"}},
        {"environment": {"PATH": "/sbin"}},
        {"config": {"Healthcheck": {"Test": ["CMD", "x"]}, "OnBuild": ["RUN true"]}},
        {"config": {"Healthcheck": {"Test": ["NONE"]}, "OnBuild": ["RUN false"]}},
        {"platform": {"os": "linux", "architecture": "arm64"}},
        {"new": 1},
    ],
)
def test_every_input_changes_the_key(change):
    first, other = (make_cache_key("run", "b", **given) for given in (GIVEN, GIVEN | change))
    assert first.digest != other.digest


def test_kind_and_base_affect_the_key_but_name_order_does_not():
    key = make_cache_key("run", "b", x=1, y=2)
    assert key.digest == make_cache_key("run", "b", y=2, x=1).digest
    assert key.digest != make_cache_key("copy", "b", x=1, y=2).digest
    assert key.digest != make_cache_key("run", "c", x=1, y=2).digest


def test_a_build_arg_is_distinct_from_an_environment_variable():
    first = make_cache_key("run", "", arguments={"A": "1"})
    assert first.digest != make_cache_key("run", "", environment={"A": "1"}).digest


def test_long_values_are_kept_as_hashes():
    parts = make_cache_key("run", "", arguments={"short": "1", "long": "x" * 5000}).parts
    assert parts.arguments["short"] == "1"
    assert len(parts.arguments["long"]) < 30


def test_of_very_many_files_only_directories_are_kept():
    files = {f"src/{number % 7}/{number}": f"{number:064}" for number in range(MAX_FILE_HASHES + 1)}
    before = make_cache_key("file", "", files=files).parts.files
    after = make_cache_key("file", "", files=files | {"src/3/3": "f" * 64}).parts.files
    assert sorted(before) == [f"src/{number}/" for number in range(7)]
    assert {path for path in before if before[path] != after[path]} == {"src/3/"}


def test_step_is_found_by_text_or_by_number():
    step = StepLocation(build="b", stage="0", index=3, text="RUN a")
    moved = StepLocation(build="b", stage="0", index=4, text="RUN a")
    changed = StepLocation(build="b", stage="0", index=3, text="RUN b")
    other = StepLocation(build="c", stage="0", index=3, text="RUN a")
    assert step.lookup_keys()[0] == moved.lookup_keys()[0]
    assert step.lookup_keys()[1] == changed.lookup_keys()[1]
    assert not set(step.lookup_keys()) & set(other.lookup_keys())
