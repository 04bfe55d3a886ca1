import pytest
from msgspec.structs import replace

from sampan.errors import InvalidArgument, Unsupported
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

UNPARSED = "failed to parse {option} value: {value}"


@pytest.mark.parametrize(
    ("option", "value", "said"),
    [
        (OPTION_MTU, "abc", f'{UNPARSED} (strconv.Atoi: parsing "abc"'),
        *((OPTION_MTU, mtu, "invalid MTU number: {value}") for mtu in ("-1", "67", "65536")),
        (OPTION_ICC, "maybe", f"{UNPARSED} (strconv.ParseBool"),
        (OPTION_MASQUERADE, "", f"{UNPARSED} (strconv.ParseBool"),
        (OPTION_INHIBIT_IPV4, "x", f"{UNPARSED} (strconv.ParseBool"),
        (OPTION_SOURCES[0], "x", f"{UNPARSED} (nil ip)"),
        (OPTION_SOURCES[1], "10.0.0.1", UNPARSED),
        (OPTION_SOURCES[1], "fe80::1%a b", UNPARSED),
        (OPTION_TRUSTED_INTERFACES, "eth0:e*", "invalid interface name in {option}"),
        (OPTION_GATEWAY_MODES[0], "x", f"{UNPARSED} (unknown"),
        (OPTION_ADVERTISE[0], "x", 'value for option {option} "x" must be'),
        (OPTION_HOST_IP, "nope", f"{UNPARSED} (nil ip)"),
        *(
            (OPTION_BRIDGE_NAME, name, "invalid bridge name")  # in rules it means one interface
            for name in ("with blanks", 'x","lo', "a\\b", "br*", "br+", "..", "a\x01b")
        ),
        (OPTION_IFACE_PREFIX, "much-too-long", "invalid container interface prefix"),
        (OPTION_DEFAULT, "true", "label {option} is for internally created"),
    ],
)
def test_invalid_values_are_reported_with_docker_messages(option, value, said):
    with pytest.raises(InvalidArgument) as failure:
        check_options(NetworkSpec("n", options={option: value}))
    assert failure.value.message.startswith(said.format(option=option, value=value))


def test_unknown_driver_options_are_ignored():
    options = {OPTION_MTU: "1400", OPTION_ICC: "F", OPTION_MACVLAN_MODE: "odd", "foo": "bar"}
    check_options(NetworkSpec("n", options=options))
    check_options(NetworkSpec("n", driver="macvlan", options={OPTION_ICC: "maybe"}))


def test_unimplemented_gateway_modes_are_refused():
    check_options(NetworkSpec("n", options={OPTION_GATEWAY_MODES[0]: "nat"}))
    with pytest.raises(Unsupported, match="only nat and isolated are supported"):
        check_options(NetworkSpec("n", options={OPTION_GATEWAY_MODES[1]: "routed"}))


def test_isolated_gateways_are_for_internal_networks():
    spec = NetworkSpec("n", options={OPTION_GATEWAY_MODES[0]: "isolated"})
    check_options(replace(spec, internal=True))
    with pytest.raises(InvalidArgument, match="can only be used for an internal network"):
        check_options(spec)


@pytest.mark.parametrize("option", OPTION_ADVERTISE)
def test_options_without_effect_are_refused_by_name(option):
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
