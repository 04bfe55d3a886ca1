"""The firewall of one daemon: published ports, masquerading, isolation (`ruleset`).

Owned by the networking thread. The complete desired state is kept here, so the tables can be
rewritten at any time in one transaction. Each incremental change is one transaction; if it fails
(for example after a ruleset flush), the tables are rewritten.

At daemon start, the tables may exist and serve running containers. They are kept, and only added
to, until the state is restored; `finish_restore` then replaces them in one transaction. The IPv6
table exists exactly while a bridge has an IPv6 subnet and IPv6 rules are enabled.

Third-party forward chains are opened for our bridges by `foreign_chains` (nftables),
`legacy_chains` (iptables-legacy) and `firewalld`.

With `firewall_mode`, the host's input rules filter connections to published ports (`admission`).

`ContainerLinkRules` opens ports between linked containers on a bridge with `icc` off, only while
both run: the next owner of a released address must not inherit its permissions.
"""

import logging
from collections.abc import Iterable, Sequence
from ipaddress import ip_address, ip_network
from itertools import chain

from sampan.lib.log import fields
from sampan.linux.net.nfchains import list_tables
from sampan.linux.net.nft import RulesetRejected
from sampan.linux.net.nftwin import NftTwin
from sampan.network.ports import admission
from sampan.network.ports.firewalld import Firewalld
from sampan.network.ports.foreign_chains import ForeignChains
from sampan.network.ports.legacy_chains import LegacyChains
from sampan.network.ports.ruleset import (
    IPV4,
    IPV6,
    BridgeRules,
    Family,
    LinkRule,
    PortRule,
    render_bridge_elements,
    render_direct_element,
    render_link_element,
    render_port_element,
    render_removal,
    render_table,
)

log = logging.getLogger(__name__)


class Firewall:
    def __init__(
        self, table: str, nft: NftTwin, *, ipv6: bool = True, firewall_mode: bool = False
    ) -> None:
        self._table = table
        self._firewall_mode = firewall_mode
        self._ipv6_enabled = ipv6
        self._nft = nft
        self._bridges: dict[str, BridgeRules] = {}
        self._ports: dict[tuple[str, str, int], PortRule] = {}
        self._firewalld = Firewalld()
        self._links: set[LinkRule] = set()
        self._keeps_old_tables = False
        self._has_ipv6_table = False  # the IPv6 table exists
        self._needs_rewrite = False  # the last rewrite failed
        self._legacy = LegacyChains(table)
        self._foreign = ForeignChains(table, iptables=not self._legacy.is_default_backend)

    def start(self) -> None:
        """Write the tables, or keep a previous daemon's tables until `finish_restore`.

        With `firewall_mode`, raises AdmissionUnsupported if the kernel rejects those rules.
        """
        if self._firewall_mode:
            self._prepare_admission()
        families = {family for family, name in list_tables() if name == self._table}
        self._has_ipv6_table = IPV6.ip in families
        self._keeps_old_tables = IPV4.ip in families
        if not self._keeps_old_tables:
            self._write_all()
            return
        for family in (IPV4, IPV6) if self._has_ipv6_table else (IPV4,):
            self._nft.translate(self._render_empty_table(family))  # twin only: the real table stays

    def _prepare_admission(self) -> None:
        """Test the `admission` rules in the twin, and loosen lo's reverse path filter.

        Raises AdmissionUnsupported if the kernel rejects the rules.
        """
        try:
            self._nft.translate(self._render_empty_table(IPV4))
        except RulesetRejected as error:
            raise admission.AdmissionUnsupported(error) from error
        admission.loosen_loopback_rp_filter()

    def has_rules_for(self, host_ip: str) -> bool:
        """Return whether rules translate the ports that are published on this host address."""
        return self._ipv6_enabled or ":" not in host_ip

    def finish_restore(self) -> None:
        """Replace an earlier daemon's tables, once all containers are restored."""
        if self._keeps_old_tables:
            self._keeps_old_tables = False
            self._write_all()

    def set_forward_policy_drop(self, version: int) -> None:
        """Make the host forward only packets that a rule accepts (forward policy drop).

        Known bridges are let through. Does nothing for IPv6 if IPv6 rules are disabled.
        """
        if version == IPV6.version and not self._ipv6_enabled:
            return
        family = IPV6.ip if version == IPV6.version else IPV4.ip
        (self._legacy if self._legacy.is_default_backend else self._foreign).set_policy_drop(family)
        if self._bridges:  # added before forwarding was enabled, as at daemon start
            self._open_foreign_firewalls()

    def add_bridge(self, bridge: BridgeRules) -> None:
        """Add the bridge's rules and open third-party firewalls for it. Idempotent."""
        if self._bridges.get(bridge.name) == bridge:
            return
        self._commit(self._record_bridges([bridge]))
        self._open_foreign_firewalls()

    def add_bridges(self, bridges: Iterable[BridgeRules]) -> None:
        """Add the rules of new or changed bridges in one transaction; open third-party firewalls.

        A rejection is only logged: no bridge is added, and `add_bridge` adds them individually.
        """
        added = [bridge for bridge in bridges if self._bridges.get(bridge.name) != bridge]
        if not added:
            return
        previous = dict(self._bridges)
        had_ipv6_table = self._has_ipv6_table
        try:
            self._nft.run(self._record_bridges(added))
        except RulesetRejected as failure:
            self._bridges = previous
            self._has_ipv6_table = had_ipv6_table
            log.info(fields("firewall.bridges_apart", table=self._table, reason=failure.message))
            return
        self._open_foreign_firewalls()

    def _record_bridges(self, bridges: Sequence[BridgeRules]) -> str:
        """Add the bridges to the desired state, and return the commands that write their rules.

        For the first IPv6 bridge, the commands include the whole IPv6 table.
        """
        self._bridges |= {bridge.name: bridge for bridge in bridges}
        commands = self._render_bridges(IPV4, "add", bridges)
        if self._has_ipv6_table:
            commands += self._render_bridges(IPV6, "add", bridges)
        elif self._is_ipv6_needed():
            self._has_ipv6_table = True
            commands += self._render_table(IPV6)
        return "".join(commands)

    def remove_bridges(self, names: Iterable[str]) -> None:
        """Remove the known bridges' rules in one transaction, then update third-party firewalls.

        The IPv6 table is removed with the last IPv6 bridge.
        """
        removed = [self._bridges.pop(name) for name in names if name in self._bridges]
        if not removed:
            return
        commands = self._render_bridges(IPV4, "delete", removed)
        removes_ipv6_table = (
            self._has_ipv6_table and not self._is_ipv6_needed() and not self._keeps_old_tables
        )
        if removes_ipv6_table:
            commands.append(render_removal(IPV6, self._table))
        elif self._has_ipv6_table:
            commands += self._render_bridges(IPV6, "delete", removed)
        self._commit("".join(commands))
        self._has_ipv6_table = self._has_ipv6_table and not removes_ipv6_table
        self._open_foreign_firewalls()

    def _render_bridges(
        self, family: Family, action: str, bridges: Iterable[BridgeRules]
    ) -> list[str]:
        lines = (render_bridge_elements(family, self._table, action, bridge) for bridge in bridges)
        return list(chain.from_iterable(lines))

    def _is_ipv6_needed(self) -> bool:
        return self._ipv6_enabled and any(bridge.subnet6 for bridge in self._bridges.values())

    def add_ports(self, rules: Iterable[PortRule]) -> None:
        """Add rules for published ports; a rule for the same host port replaces the one before.

        IPv6 ports are skipped if IPv6 rules are disabled. Also updates the ports that trusted
        interfaces may reach.
        """
        commands = []
        direct = self._list_direct_targets()
        for rule in rules:
            if not self.has_rules_for(rule.host_ip):
                continue
            old = self._ports.get(rule.key)
            if old:
                commands.append(self._render_port("delete", old))
            self._ports[rule.key] = rule
            commands.append(self._render_port("add", rule))
        self._commit("".join(commands + self._render_target_changes(direct)))

    def restore_ports(self, rules: Iterable[PortRule]) -> None:
        """Record an earlier daemon's ports; while its table is kept, nothing is written."""
        if self._keeps_old_tables:
            self._ports.update(
                (rule.key, rule) for rule in rules if self.has_rules_for(rule.host_ip)
            )
        else:
            self.add_ports(rules)

    def remove_ports(self, rules: Iterable[PortRule]) -> None:
        """Remove the port rules, skipping any that another rule has replaced.

        Also updates the ports that trusted interfaces may reach.
        """
        direct = self._list_direct_targets()
        removed = [rule for rule in rules if self._ports.get(rule.key) == rule]
        for rule in removed:
            del self._ports[rule.key]
        commands = [self._render_port("delete", rule) for rule in removed]
        self._commit("".join(commands + self._render_target_changes(direct)))

    def _list_direct_targets(self) -> set[tuple[str, str, int]]:
        """Return the ports that trusted interfaces may reach at the container's address.

        Ports that are published only on loopback don't count.
        """
        subnets = [
            ip_network(subnet)
            for bridge in self._bridges.values()
            for subnet in (bridge.subnet, bridge.subnet6)
            if bridge.trusted and subnet
        ]
        return {
            rule.target
            for rule in (self._ports.values() if subnets else ())
            if any(ip_address(rule.target_ip) in subnet for subnet in subnets)
            and not ip_address(rule.host_ip).is_loopback
        }

    def _render_target_changes(self, before: set[tuple[str, str, int]]) -> list[str]:
        """Render the changes since `before` to the ports that trusted interfaces may reach."""
        after = self._list_direct_targets()
        removed = [
            render_direct_element(self._table, "delete", target) for target in before - after
        ]
        return removed + [
            render_direct_element(self._table, "add", target) for target in after - before
        ]

    def allow_links(self, links: Iterable[LinkRule]) -> None:
        """Open ports between linked containers on a bridge with `icc` off.

        Skips links that are already open, and IPv6 links if IPv6 rules are disabled.
        """
        added = {link for link in links if self.has_rules_for(link.source_ip)} - self._links
        self._links |= added
        self._commit("".join(render_link_element(self._table, "add", link) for link in added))

    def remove_links(self, links: Iterable[LinkRule]) -> None:
        """Delete the rules that let these linked containers reach each other."""
        removed = self._links.intersection(links)
        self._links -= removed
        self._commit("".join(render_link_element(self._table, "delete", link) for link in removed))

    def repair(self, *, rewrite_tables: bool) -> None:
        """Reopen third-party firewalls after an external change.

        With `rewrite_tables`, also logs a warning and rewrites our tables, unless an earlier
        daemon's tables are still kept.
        """
        if rewrite_tables and not self._keeps_old_tables:
            log.warning(fields("firewall.restored", table=self._table))
            self._write_all()
        else:
            self._open_foreign_firewalls()

    def repair_unwatched(self) -> None:
        """Repair the rules whose changes cause no notification.

        Those are iptables-legacy's, firewalld's after a failed call, and our tables after a failed
        write. In firewall mode, also loosens lo's reverse path filter again.
        """
        if self._needs_rewrite and not self._keeps_old_tables:
            self._write_all()
        if self._firewall_mode:
            admission.loosen_loopback_rp_filter()  # `sysctl --system` may have reverted it
        self._legacy.allow_bridges(
            self._bridges, with_ipv6=self._has_ipv6_table, keep=self._keeps_old_tables
        )
        if self._foreign.has_firewalld and self._firewalld.failed:
            self._firewalld.trust(self._bridges, keep=self._keeps_old_tables)

    def remove(self) -> None:
        """Remove our tables, and our rules in third-party firewalls."""
        self._bridges.clear()
        self._ports.clear()
        self._links.clear()
        ipv6_removal = render_removal(IPV6, self._table) if self._has_ipv6_table else ""
        self._nft.run(render_removal(IPV4, self._table) + ipv6_removal)
        self._open_foreign_firewalls()
        self._has_ipv6_table = False

    # --- writing ------------------------------------------------------------------------

    def _open_foreign_firewalls(self) -> None:
        """Open other programs' forward chains and firewalld for our bridges."""
        for chains in (self._foreign, self._legacy):
            chains.allow_bridges(
                self._bridges, with_ipv6=self._has_ipv6_table, keep=self._keeps_old_tables
            )
        if self._foreign.has_firewalld:
            self._firewalld.trust(self._bridges, keep=self._keeps_old_tables)

    def _commit(self, commands: str) -> None:
        """Apply commands to our tables; if they are refused, log it and rewrite the tables.

        After a failed rewrite, rewrites at once instead. While a previous daemon's tables are kept,
        a rejection is only logged.
        """
        if not commands:
            return
        if self._needs_rewrite and not self._keeps_old_tables:
            self._write_all()
            return
        try:
            self._nft.run(commands)
        except RulesetRejected as failure:
            if self._keeps_old_tables:  # the old tables differ; `finish_restore` replaces them
                log.info(fields("firewall.held", table=self._table, reason=failure.message))
                return
            log.warning(fields("firewall.rewritten", table=self._table, reason=failure.message))
            self._write_all()

    def _write_all(self) -> None:
        """Rewrite our whole nftables tables, and open other firewalls for our bridges.

        Removes an unneeded IPv6 table. Raises RulesetRejected, and then the next change rewrites
        again.
        """
        parts = self._render_table(IPV4)
        needs_ipv6 = self._is_ipv6_needed()
        if needs_ipv6:
            parts += self._render_table(IPV6)
        elif self._has_ipv6_table:
            parts.append(render_removal(IPV6, self._table))
        self._needs_rewrite = True
        self._nft.run("".join(parts))
        self._needs_rewrite = False
        self._has_ipv6_table = needs_ipv6
        self._open_foreign_firewalls()

    def _render_empty_table(self, family: Family) -> str:
        return render_table(family, self._table, firewall_mode=self._firewall_mode)

    def _render_port(self, action: str, rule: PortRule) -> str:
        return render_port_element(self._table, action, rule, firewall_mode=self._firewall_mode)

    def _render_table(self, family: Family) -> list[str]:
        """Return the commands that recreate one IP version's table with the desired state."""
        parts = [self._render_empty_table(family)]
        parts += self._render_bridges(family, "add", self._bridges.values())
        is_ipv6 = family is IPV6
        rules = [rule for rule in self._ports.values() if (":" in rule.host_ip) == is_ipv6]
        parts += [self._render_port("add", rule) for rule in rules]
        direct = [target for target in self._list_direct_targets() if (":" in target[0]) == is_ipv6]
        parts += [render_direct_element(self._table, "add", target) for target in direct]
        links = [link for link in self._links if (":" in link.source_ip) == is_ipv6]
        return parts + [render_link_element(self._table, "add", link) for link in links]


class ContainerLinkRules:
    def __init__(self, firewall: Firewall) -> None:
        self._firewall = firewall
        self._rules: dict[tuple[str, str], frozenset[LinkRule]] = {}  # by both containers' ids

    def allow(self, source: str, target: str, rules: Iterable[LinkRule]) -> None:
        """Replace the rules that let the container `source` reach `target`."""
        self._remove_pairs([(source, target)])
        self._rules[source, target] = frozenset(rules)
        self._firewall.allow_links(self._rules[source, target])

    def forget(self, container_id: str) -> None:
        """Remove all rules from and to the container."""
        self._remove_pairs([pair for pair in self._rules if container_id in pair])

    def _remove_pairs(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Delete the firewall rules of the links between these pairs of containers."""
        removed = [rule for pair in pairs for rule in self._rules.pop(pair, ())]
        if removed:
            self._firewall.remove_links(removed)
