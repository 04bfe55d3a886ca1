"""The firewall for `iptables: false`, which writes no rules.

Userland proxies then serve published ports (relays.py). Isolating networks and masquerading are
left to the administrator's own rules.
"""

from collections.abc import Iterable

from sampan.linux.net.nfchains import list_tables
from sampan.network.ports.firewall import Firewall
from sampan.network.ports.foreign_chains import ForeignChains
from sampan.network.ports.legacy_chains import LegacyChains
from sampan.network.ports.ruleset import IPV4, IPV6, BridgeRules, render_removal


class NoFirewall(Firewall):
    """A firewall that knows no bridge and no address, so that ports and links get no rules."""

    def start(self) -> None:
        """Remove the rules that a daemon with other settings left.

        DOCKER-USER remains, as it belongs to the administrator. So does a FORWARD drop policy,
        which protects the host.
        """
        families = {family for family, name in list_tables() if name == self._table}
        commands = [
            render_removal(family, self._table) for family in (IPV4, IPV6) if family.ip in families
        ]
        if commands:
            self._nft.run("".join(commands))
        ForeignChains(self._table, iptables=False).allow_bridges([], with_ipv6=True)
        LegacyChains(self._table, is_default_backend=False).allow_bridges([], with_ipv6=False)

    def has_rules_for(self, _host_ip: str) -> bool:
        return False

    def set_forward_policy_drop(self, version: int) -> None: ...

    def add_bridge(self, bridge: BridgeRules) -> None: ...

    def add_bridges(self, bridges: Iterable[BridgeRules]) -> None: ...

    def repair(self, *, rewrite_tables: bool) -> None: ...

    def repair_unwatched(self) -> None: ...

    def remove(self) -> None: ...
