import pytest

from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.dataclass import replace
from sampan.network.bridge.device import describe_bridge_rules
from sampan.network.model import (
    OPTION_ADVERTISE,
    OPTION_BRIDGE_NAME,
    OPTION_DEFAULT,
    OPTION_GATEWAY_MODES,
    OPTION_HOST_IP,
    OPTION_ICC,
    OPTION_IFACE_PREFIX,
    OPTION_INHIBIT_IPV4,
    OPTION_MACVLAN_MODE,
    OPTION_MASQUERADE,
    OPTION_MTU,
    OPTION_PARENT,
    OPTION_SOURCES,
    OPTION_TRUSTED_INTERFACES,
    LocalNetwork,
    NetworkSpec,
)
from sampan.network.options import check_options


@pytest.mark.parametrize(
    ("option", "value", "said"),
    [
        (
            OPTION_MTU,
            "abc",
            f'failed to parse {OPTION_MTU} value: abc (strconv.Atoi: parsing "abc"',
        ),
        (OPTION_MTU, "-1", "invalid MTU number: -1"),
        (OPTION_MTU, "67", "invalid MTU number: 67"),
        (OPTION_MTU, "65536", "invalid MTU number: 65536"),
        (OPTION_ICC, "maybe", f"failed to parse {OPTION_ICC} value: maybe (strconv.ParseBool"),
        (OPTION_MASQUERADE, "", f"failed to parse {OPTION_MASQUERADE} value:  (strconv.ParseBool"),
        (OPTION_INHIBIT_IPV4, "x", f"failed to parse {OPTION_INHIBIT_IPV4} value: x (strconv.Pars"),
        (OPTION_SOURCES[0], "x", f"failed to parse {OPTION_SOURCES[0]} value: x (nil ip)"),
        (OPTION_SOURCES[1], "10.0.0.1", f"failed to parse {OPTION_SOURCES[1]} value: 10.0.0.1"),
        (OPTION_SOURCES[1], "fe80::1%a b", f"failed to parse {OPTION_SOURCES[1]} value: fe80::1%a"),
        (
            OPTION_TRUSTED_INTERFACES,
            "eth0:e*",
            f"invalid interface name in {OPTION_TRUSTED_INTERFACES}",
        ),
        (OPTION_GATEWAY_MODES[0], "x", f"failed to parse {OPTION_GATEWAY_MODES[0]} value: x (unk"),
        (OPTION_ADVERTISE[0], "x", f'value for option {OPTION_ADVERTISE[0]} "x" must be'),
        (OPTION_HOST_IP, "nope", f"failed to parse {OPTION_HOST_IP} value: nope (nil ip)"),
        (OPTION_BRIDGE_NAME, "a name with blanks", "invalid bridge name"),
        (OPTION_IFACE_PREFIX, "much-too-long", "invalid container interface prefix"),
        (OPTION_DEFAULT, "true", f"label {OPTION_DEFAULT} is for internally created"),
    ],
)
def test_wrong_values_are_told_in_dockers_words(option, value, said):
    with pytest.raises(InvalidArgument) as failure:
        check_options(NetworkSpec("n", options={option: value}))
    assert failure.value.message.startswith(said)


def test_what_a_driver_does_not_know_is_ignored():
    options = {OPTION_MTU: "1400", OPTION_ICC: "F", OPTION_MACVLAN_MODE: "odd", "foo": "bar"}
    check_options(NetworkSpec("n", options=options))
    check_options(NetworkSpec("n", driver="macvlan", options={OPTION_ICC: "maybe"}))


def test_gateway_modes_that_are_not_built_are_refused():
    check_options(NetworkSpec("n", options={OPTION_GATEWAY_MODES[0]: "nat"}))
    with pytest.raises(Unsupported, match="only nat and isolated are built"):
        check_options(NetworkSpec("n", options={OPTION_GATEWAY_MODES[1]: "routed"}))


def test_isolated_gateways_are_for_internal_networks():
    spec = NetworkSpec("n", options={OPTION_GATEWAY_MODES[0]: "isolated"})
    check_options(replace(spec, internal=True))
    with pytest.raises(InvalidArgument, match="can only be used for an internal network"):
        check_options(spec)


@pytest.mark.parametrize("option", OPTION_ADVERTISE)
def test_what_has_no_effect_is_refused_by_name(option):
    with pytest.raises(Unsupported, match=option):
        check_options(NetworkSpec("n", options={option: "3"}))


def test_source_addresses_and_trusted_interfaces_reach_the_rules():
    options = {
        OPTION_SOURCES[0]: "10.0.0.9",
        OPTION_SOURCES[1]: "fd00::9",
        OPTION_TRUSTED_INTERFACES: "eth1::eth2",
    }
    check_options(NetworkSpec("n", options=options))
    rules = describe_bridge_rules(LocalNetwork("i", "n", "bridge", 5, options=options))
    assert (rules.source, rules.source6, rules.trusted) == ("10.0.0.9", "fd00::9", ("eth1", "eth2"))


def test_parent_and_mode_of_macvlan():
    check_options(NetworkSpec("n", driver="macvlan", options={OPTION_PARENT: "eth0.10"}))
    for options in ({OPTION_PARENT: "lo"}, {OPTION_MACVLAN_MODE: "odd"}, {OPTION_PARENT: "a b"}):
        with pytest.raises(InvalidArgument):
            check_options(NetworkSpec("n", driver="macvlan", options=options))


@pytest.mark.parametrize("name", ['x","lo', "a\\b", "br*", "br+", "..", "a\x01b"])
def test_bridge_names_mean_one_interface_in_rules(name):
    with pytest.raises(InvalidArgument):
        check_options(NetworkSpec("n", options={OPTION_BRIDGE_NAME: name}))
