"""Validate the driver options of a new network, with Docker's error messages. Pure.

Options that a driver doesn't know are kept and ignored, as Docker does.
"""

import re
from collections.abc import Mapping

from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.go.gobool import BOOLEANS
from sampan.linux.net.rtmessages import IPVLAN_FLAGS, IPVLAN_MODES, MACVLAN_MODES
from sampan.network.bridge.parents import split_vlan
from sampan.network.model import (
    IPVLAN,
    MACVLAN,
    OPTION_ADVERTISE,
    OPTION_BRIDGE_NAME,
    OPTION_DEFAULT,
    OPTION_GATEWAY_MODES,
    OPTION_HOST_IP,
    OPTION_ICC,
    OPTION_IFACE_PREFIX,
    OPTION_INHIBIT_IPV4,
    OPTION_IPVLAN_FLAG,
    OPTION_IPVLAN_MODE,
    OPTION_MACVLAN_MODE,
    OPTION_MASQUERADE,
    OPTION_MTU,
    OPTION_PARENT,
    OPTION_SOURCES,
    OPTION_TRUSTED_INTERFACES,
    NetworkSpec,
    parse_address,
)

# The name is quoted in firewall rules, where * (and + with iptables) is a wildcard
_INTERFACE_NAME = re.compile(r"(?!\.{1,2}$)[!-~]{1,15}")
_FORBIDDEN_CHARACTERS = frozenset('/:"\\*+')
_PREFIX = re.compile(r"[^\s/:%]{1,11}")  # leaves room for a number
# The limits of Ethernet. An MTU of 0 selects the default.
_MIN_MTU = 68
_MAX_MTU = 65535


def check_options(spec: NetworkSpec) -> None:
    """Raise InvalidArgument or Unsupported for a driver option that can't be used."""
    _check_mtu(spec.options.get(OPTION_MTU))
    _check_advertising(spec.options)
    prefix = spec.options.get(OPTION_IFACE_PREFIX)
    if prefix and not _PREFIX.fullmatch(prefix):
        raise InvalidArgument(f"invalid container interface prefix: {prefix}")
    if spec.driver == MACVLAN:
        _check_macvlan(spec)
    elif spec.driver == IPVLAN:
        _check_ipvlan(spec)
    else:
        _check_bridge(spec)


def _check_mtu(text: str | None) -> None:
    """Raise InvalidArgument unless the MTU is unset, 0, or an integer from 68 to 65535."""
    if text is None:
        return
    if not re.fullmatch(r"[+-]?\d+", text):
        raise InvalidArgument(
            f"failed to parse {OPTION_MTU} value: {text} "
            f'(strconv.Atoi: parsing "{text}": invalid syntax)'
        )
    if int(text) != 0 and not _MIN_MTU <= int(text) <= _MAX_MTU:
        raise InvalidArgument(f"invalid MTU number: {int(text)}")


def _check_advertising(options: Mapping[str, str]) -> None:
    """Validate the options for announcing addresses.

    Raises InvalidArgument for a non-integer, and Unsupported for any interval or a count other than
    0 or 1.
    """
    for option in OPTION_ADVERTISE:
        if option in options and not re.fullmatch(r"[+-]?\d+", options[option]):
            raise InvalidArgument(
                f'value for option {option} "{options[option]}" must be an integer'
            )
    count_option, interval_option = OPTION_ADVERTISE
    if options.get(count_option, "1") not in {"0", "1"}:
        raise Unsupported(
            f"{count_option}={options[count_option]}: an address is announced once, or with 0 never"
        )
    if interval_option in options:
        raise Unsupported(f"{interval_option} is not supported: an address is announced once")


def is_interface_name(text: str) -> bool:
    """Return whether the text is 1 to 15 visible ASCII characters, none of them forbidden.

    "." and ".." are not valid names.
    """
    return _INTERFACE_NAME.fullmatch(text) is not None and not _FORBIDDEN_CHARACTERS & set(text)


def parse_bool_option(option: str, text: str) -> bool:
    """Parse the option's value as a Go boolean, or raise InvalidArgument."""
    if text not in BOOLEANS:
        raise InvalidArgument(
            f"failed to parse {option} value: {text} "
            f'(strconv.ParseBool: parsing "{text}": invalid syntax)'
        )
    return BOOLEANS[text]


def _check_bridge(spec: NetworkSpec) -> None:
    """Validate a bridge's name, booleans, host addresses, trusted interfaces and gateway modes.

    Raises InvalidArgument, also if `default_bridge` is true, and Unsupported for some gateway
    modes.
    """
    options = spec.options
    name = options.get(OPTION_BRIDGE_NAME)
    if name and not is_interface_name(name):
        raise InvalidArgument(f"invalid bridge name: {name}")
    for option in (OPTION_ICC, OPTION_MASQUERADE, OPTION_DEFAULT, OPTION_INHIBIT_IPV4):
        if option in options:
            parse_bool_option(option, options[option])
    if BOOLEANS.get(options.get(OPTION_DEFAULT, "")):
        raise InvalidArgument(
            f"label {OPTION_DEFAULT} is for internally created predefined networks"
            " and cannot be applied by users"
        )
    _check_address(options, OPTION_HOST_IP, 4)
    for option, version in zip(OPTION_SOURCES, (4, 6), strict=True):
        _check_address(options, option, version)
    for trusted in list_trusted_interfaces(options):
        if not is_interface_name(trusted):
            raise InvalidArgument(
                f"invalid interface name in {OPTION_TRUSTED_INTERFACES}: {trusted}"
            )
    for option in OPTION_GATEWAY_MODES:
        _check_gateway_mode(option, options.get(option, "nat"), internal=spec.internal)


def list_trusted_interfaces(options: Mapping[str, str]) -> tuple[str, ...]:
    """Return the names in the option `trusted_host_interfaces`, which colons separate."""
    return tuple(filter(None, options.get(OPTION_TRUSTED_INTERFACES, "").split(":")))


def _check_address(options: Mapping[str, str], option: str, version: int) -> None:
    """Raise InvalidArgument if the option is set but isn't an IP address of this version."""
    if option not in options:
        return
    try:
        is_valid = parse_address(options[option]).version == version
    except ValueError:
        is_valid = False
    if not is_valid:
        raise InvalidArgument(f"failed to parse {option} value: {options[option]} (nil ip)")


def _check_gateway_mode(option: str, mode: str, *, internal: bool) -> None:
    """Accept "nat", and "isolated" in an internal network.

    Raises Unsupported for "routed" and "nat-unprotected", and InvalidArgument otherwise.
    """
    if mode in {"routed", "nat-unprotected"}:
        raise Unsupported(f"{option}={mode}: only nat and isolated are supported")
    if mode not in {"nat", "isolated"}:
        raise InvalidArgument(
            f"failed to parse {option} value: {mode} (unknown gateway mode {mode})"
        )
    if mode == "isolated" and not internal:
        raise InvalidArgument("gateway mode 'isolated' can only be used for an internal network")


def _check_macvlan(spec: NetworkSpec) -> None:
    """Raise InvalidArgument for an invalid macvlan mode or parent."""
    mode = spec.options.get(OPTION_MACVLAN_MODE) or "bridge"
    if mode not in MACVLAN_MODES:
        raise InvalidArgument(
            f"requested macvlan mode '{mode}' is not valid, "
            "'bridge' mode is the macvlan driver default"
        )
    _check_parent(spec)


def _check_ipvlan(spec: NetworkSpec) -> None:
    """Raise InvalidArgument for an invalid ipvlan mode, flag or parent."""
    mode = spec.options.get(OPTION_IPVLAN_MODE) or "l2"
    if mode not in IPVLAN_MODES:
        raise InvalidArgument(
            f"requested ipvlan mode '{mode}' is not valid, 'l2' mode is the ipvlan driver default"
        )
    flag = spec.options.get(OPTION_IPVLAN_FLAG) or "bridge"
    if flag not in IPVLAN_FLAGS:
        raise InvalidArgument(
            f"requested ipvlan flag '{flag}' is not valid, "
            "'bridge' is the ipvlan driver default flag"
        )
    _check_parent(spec)


def _check_parent(spec: NetworkSpec) -> None:
    """Raise InvalidArgument if the `parent` option is `lo` or not a valid interface name."""
    parent = spec.options.get(OPTION_PARENT)
    if parent is None:
        return
    if parent == "lo":
        raise InvalidArgument(f"loopback interface is not a valid {spec.driver} parent link")
    if not is_interface_name(parent):
        split_vlan(parent)
        raise InvalidArgument(f"invalid parent interface name: {parent}")
