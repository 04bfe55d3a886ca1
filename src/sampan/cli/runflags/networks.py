"""`--network`, its long form, and the flags that configure the first network."""

from __future__ import annotations

from sampan.cli.runflags.addresses import parse_address
from sampan.errors import InvalidArgument
from sampan.lib.text.csvfields import split_fields

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.lib.text.flags import Flags

_PREDEFINED_NETWORKS = frozenset({"default", "bridge", "host", "none"})


class RequestedNetwork:
    """A network to connect a container to, with its endpoint settings."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.aliases: list[str] = []
        self.driver_opts: dict[str, str] = {}
        self.ipv4 = self.ipv6 = self.mac = ""
        self.link_local: list[str] = []
        self.links: list[str] = []
        self.priority = 0
        self.is_implicit = False

    @property
    def is_user_defined(self) -> bool:
        return self.name not in _PREDEFINED_NETWORKS and not self.name.startswith("container:")

    @property
    def has_endpoint(self) -> bool:
        """Return whether to send endpoint settings.

        That is so for the implicit network, a user-defined one, and any with an address, a driver
        option or a gateway priority.
        """
        settings = self.ipv4, self.ipv6, self.mac, self.link_local, self.driver_opts, self.priority
        return self.is_implicit or self.is_user_defined or any(settings)

    def make_endpoint_config(self) -> dict[str, object]:
        """Build the API's endpoint settings for joining this network."""
        ipam = {
            "IPv4Address": self.ipv4,
            "IPv6Address": self.ipv6,
            "LinkLocalIPs": self.link_local,
        }
        ipam_config = {key: value for key, value in ipam.items() if value}
        return {
            "IPAMConfig": ipam_config or None,
            "Links": self.links or None,
            "Aliases": self.aliases or None,
            "MacAddress": self.mac,
            "DriverOpts": self.driver_opts or None,
            "GwPriority": self.priority,
        }


def parse_network(text: str) -> RequestedNetwork:
    """Parse one `--network`: a name, or `name=..,alias=..,ip=..`.

    Raises ValueError if the long form has an invalid field or no name.
    """
    if "=" not in text:
        return RequestedNetwork(text)
    attachment = RequestedNetwork("")
    for field in split_fields(text):
        name, equals, value = field.partition("=")
        if not equals:
            raise ValueError(f"invalid field {field}")
        _set_field(attachment, name.strip().lower(), value.strip(), field)
    if not attachment.name:
        raise ValueError("network name/id is not specified")
    return attachment


def _set_field(attachment: RequestedNetwork, key: str, value: str, field: str) -> None:
    """Apply one field of `--network`'s long form. Raises ValueError for a bad key or value."""
    if key == "name":
        attachment.name = value
    elif key == "alias":
        attachment.aliases.append(value)
    elif key == "ip":
        attachment.ipv4 = parse_address(value)
    elif key == "ip6":
        attachment.ipv6 = parse_address(value)
    elif key == "mac-address":
        attachment.mac = parse_mac_address(value)
    elif key == "link-local-ip":
        attachment.link_local.append(parse_address(value))
    elif key == "driver-opt":
        option, _, text = value.partition("=")
        attachment.driver_opts[option] = text
    elif key == "gw-priority":
        if not value.removeprefix("-").isdecimal():
            raise ValueError(f"invalid gw-priority: {value}")
        attachment.priority = int(value)
    else:
        raise ValueError(f"invalid field key {key} in {field}")


def parse_mac_address(text: str) -> str:
    """Return the address in lower case with colons; hyphens are accepted. Raises ValueError."""
    parts = text.split("-" if "-" in text else ":")
    digits = set("0123456789abcdefABCDEF")
    if len(parts) != 6 or not all(len(part) == 2 and set(part) <= digits for part in parts):
        raise ValueError(f"{text} is not a valid mac address")
    return ":".join(parts).lower()


def list_networks(flags: Flags) -> list[RequestedNetwork]:
    """Return the networks to join. Flags such as --ip and --network-alias apply to the first.

    Without --network, returns the implicit network "default". Raises InvalidArgument for empty,
    duplicate or conflicting networks and options.
    """
    networks = [item for item in flags.get_objects("network") if isinstance(item, RequestedNetwork)]
    if not networks:
        networks = [RequestedNetwork("default")]
        networks[0].is_implicit = True
    modes = {attachment.is_user_defined for attachment in networks}
    if len(modes) > 1:
        raise InvalidArgument(
            "conflicting options: cannot attach both user-defined and non-user-defined "
            "network-modes"
        )
    names = [attachment.name for attachment in networks]
    for name in names:
        if not name.strip():
            raise InvalidArgument("no name set for network")
        if names.count(name) > 1:
            raise InvalidArgument(f'network "{name}" is specified multiple times')
    _apply_to_first(networks[0], flags)
    for attachment in networks:
        if attachment.aliases and not attachment.is_user_defined:
            raise InvalidArgument(
                "network-scoped aliases are only supported for user-defined networks"
            )
    return networks


def _apply_to_first(first: RequestedNetwork, flags: Flags) -> None:
    """Add the alias, link and address flags to the first network, in place.

    Links are added only to a user-defined network. Raises InvalidArgument if a flag conflicts with
    a per-network option, and ValueError for an invalid MAC address.
    """
    if first.aliases and flags.get_list("network-alias"):
        raise InvalidArgument(
            "conflicting options: cannot specify both --network-alias and per-network alias"
        )
    first.aliases += flags.get_list("network-alias")
    if first.is_user_defined:
        first.links += flags.get_list("link")
    for flag, name in (("ip", "ipv4"), ("ip6", "ipv6"), ("mac-address", "mac")):
        if value := flags.get_text(flag):
            if getattr(first, name):
                raise InvalidArgument(
                    f"conflicting options: cannot specify both --{flag} and per-network {flag}"
                )
            setattr(first, name, parse_mac_address(value.strip()) if name == "mac" else value)
    first.link_local += filter(None, flags.get_list("link-local-ip"))
