import pytest

from sampan.errors import Denied, NotFound
from sampan.network.model import OPTION_MTU, LocalNetwork, NetworkSpec, Pool
from sampan.network.templates import apply_template, check_unused, plan_template

SETTINGS = {
    "pools": (Pool("192.168.100.0/24"),),
    "options": {OPTION_MTU: "1400"},
    "labels": {"a": "b"},
    "enable_ipv6": True,
}


def template(**asked):
    return plan_template(NetworkSpec("base", config_only=True, **asked), created_ns=5)


def test_a_network_takes_over_the_settings_of_its_template():
    made = template(**SETTINGS)
    assert (made.config_only, made.driver, made.scope) == (True, "null", "local")
    spec = apply_template(NetworkSpec("n", internal=True, config_from="base"), made)
    assert {name: getattr(spec, name) for name in SETTINGS} == SETTINGS
    assert (spec.name, spec.internal, spec.config_only) == ("n", True, False)


@pytest.mark.parametrize("field", ["internal", "attachable", "ingress"])
def test_templates_have_only_what_belongs_to_the_network(field):
    with pytest.raises(Denied, match="can only contain network specific fields"):
        template(**{field: True})


def test_templates_do_not_depend_on_templates():
    with pytest.raises(Denied, match="cannot depend on another"):
        template(config_from="other")


@pytest.mark.parametrize("field", list(SETTINGS))
def test_settings_combined_with_config_from_are_refused(field):
    with pytest.raises(Denied, match="depends on a configuration network"):
        apply_template(NetworkSpec("n", config_from="base", **{field: SETTINGS[field]}), template())


@pytest.mark.parametrize("expected", [None, LocalNetwork("id", "base", "bridge", 5)])
def test_config_from_requires_a_config_only_network(expected):
    with pytest.raises(NotFound, match='"base" does not exist'):
        apply_template(NetworkSpec("n", config_from="base"), expected)


def test_a_config_only_network_in_use_cannot_be_removed():
    user = LocalNetwork("id", "n", "bridge", 5, config_from="base")
    with pytest.raises(Denied, match="is in use"):
        check_unused(template(), [user])
    check_unused(template(), [])
