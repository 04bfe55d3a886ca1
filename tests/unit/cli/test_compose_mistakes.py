"""Oversized input and mistyped settings, as `compose config` reports them."""

import pytest

SERVICES = "services: {web: {image: app}}\n"
MEGABYTE = "x" * (1 << 20)


def test_variables_that_double_on_each_line_are_refused(sampan, write):
    doubling = (f"A{number + 1}=${{A{number}}}${{A{number}}}" for number in range(24))
    write(".env", "\n".join(["A0=xxxxxxxxxx", *doubling]))
    write("compose.yaml", SERVICES)
    assert ".env: variables expand to more than 32 MB" in sampan.refusal("compose config -q")


@pytest.mark.parametrize("use", ["*big", "$BIG", "{*big : 1}"])
def test_many_uses_of_a_large_value_are_refused(sampan, write, use):
    write("compose.yaml", f"{SERVICES}x-big: &big {MEGABYTE}\nx-uses: [{', '.join([use] * 40)}]")
    assert "32 MB" in sampan.refusal("compose config -q", BIG=MEGABYTE)


def test_a_malformed_parallel_limit_is_refused(sampan, write):
    write("compose.yaml", SERVICES)
    assert "must be an integer" in sampan.refusal("compose up -d", COMPOSE_PARALLEL_LIMIT="--5")


@pytest.mark.parametrize(
    ("settings", "hint"),
    [
        ("{update: atomic, snapshot: true}", "`update: {order: atomic, snapshot: true}`"),
        ("{update:atomic}", "add a space after the colon"),
        ("{atomic: true}", "write `update: atomic`"),
        ("{domain: a.test}", "set the label org.sampan.domain"),
    ],
)
def test_a_misplaced_key_gets_a_hint(sampan, write, settings, hint):
    write("compose.yaml", f"{SERVICES}x-sampan: {settings}")
    assert hint in sampan.refusal("compose config -q", status=0)


def test_an_invalid_update_setting_is_refused_unless_variables_remain(sampan, write):
    write("compose.yaml", f"{SERVICES}x-sampan: {{update: $ORDER}}")
    for command in ("compose config", "compose config -q"):
        assert 'order "atomik" is not one of' in sampan.refusal(command, ORDER="atomik")
        assert sampan(command, ORDER="atomic").status == 0
        assert sampan(command, "--no-interpolate").status == 0
