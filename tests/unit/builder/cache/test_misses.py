"""Why a step isn't cached."""

import pytest

from sampan.builder.cache.keys import StepLocation, make_cache_key
from sampan.builder.cache.misses import collect_inputs, list_reasons
from sampan.builder.progress import ChangedInput, MissReason

STEP = StepLocation(text="RUN make", index=1, base="alpine", arguments={"V": "1"})


def of(step=STEP, base="sha256:a", **inputs):
    kind = "exec" if step.text.startswith("RUN") else "config"
    return collect_inputs(make_cache_key(kind, base, **inputs), step)


def test_first_time():
    assert list_reasons(None, of()) == (MissReason(ChangedInput.NEVER_CACHED),)


def test_nothing_changed_but_the_result_is_gone():
    assert list_reasons(of(), of()) == (MissReason(ChangedInput.RESULT_GONE),)


def test_changed_files_are_listed():
    reasons = list_reasons(
        of(files={"a": "1", "b": "1", "c": "1"}, content="x"),
        of(files={"b": "2", "c": "1", "d": "1"}, content="y"),
    )
    assert reasons == (
        MissReason(ChangedInput.FILE_REMOVED, "a"),
        MissReason(ChangedInput.FILE_CHANGED, "b"),
        MissReason(ChangedInput.FILE_ADDED, "d"),
    )


def test_a_changed_instruction_is_the_only_reason():
    now = of(StepLocation(text="RUN make all", index=1), argv=["make all"])
    reasons = list_reasons(of(argv=["make"]), now)
    assert reasons == (MissReason(ChangedInput.INSTRUCTION, "", "RUN make", "RUN make all"),)


@pytest.mark.parametrize("text", ["ENV A=$V", "ENV A=${V}", "ENV A=${V:-1}"])
def test_only_a_referenced_build_arg_is_a_reason(text):
    before = of(StepLocation(text=text, index=1, arguments={"V": "1", "W": "1"}))
    now = of(StepLocation(text=text, index=1, arguments={"V": "2", "W": "2"}), command="A=2")
    assert list_reasons(before, now) == (MissReason(ChangedInput.ARGUMENT, "V", "1", "2"),)


def test_argument_of_run():
    now = StepLocation(text="RUN make", index=1, base="alpine", arguments={"V": "2", "N": "x"})
    reasons = list_reasons(of(), of(now, environment={"V": "2", "N": "x"}))
    assert reasons == (
        MissReason(ChangedInput.ARGUMENT, "N", "", "x"),
        MissReason(ChangedInput.ARGUMENT, "V", "1", "2"),
    )


def test_base_image_and_step_before():
    first = StepLocation(text="RUN make", index=0, base="alpine:3")
    assert list_reasons(of(first), of(first, base="sha256:b")) == (
        MissReason(ChangedInput.BASE, "alpine:3", "sha256:a", "sha256:b"),
    )
    other = StepLocation(text="RUN make", index=0, base="alpine:4")
    assert list_reasons(of(first), of(other, base="sha256:b")) == (
        MissReason(ChangedInput.BASE, "alpine:4", "alpine:3", "alpine:4"),
    )
    assert list_reasons(of(), of(base="sha256:b", environment={"A": "1"})) == (
        MissReason(ChangedInput.PARENT),
    )


def test_source_of_files():
    reasons = list_reasons(of(sources=["x"]), of(sources=["y"]))
    assert reasons == (MissReason(ChangedInput.SOURCE, "", "x", "y"),)


def test_environment_and_settings_are_reported_only_without_another_reason():
    reasons = list_reasons(
        of(environment={"A": "1"}, cwd="/"), of(environment={"A": "2"}, cwd="/x")
    )
    assert reasons == (
        MissReason(ChangedInput.ENVIRONMENT, "A", "1", "2"),
        MissReason(ChangedInput.SETTING, "cwd", "/", "/x"),
    )
