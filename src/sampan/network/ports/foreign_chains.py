"""Allow our bridges' traffic through third-party nftables firewalls that drop by default.

A default-drop chain (dockerd's FORWARD, ufw's, a router's) gets a jump to our chain, named after
our table, which accepts traffic from and to our bridges; `forward_order` chooses the position.
Unpublished ports stay closed, because our own table drops their traffic.

iptables uses the tables `ip filter` and `ip6 filter`. They contain DOCKER-USER, which the top of
FORWARD always jumps to. It is created if missing, and then belongs to the administrator.

An engine that enables IP forwarding sets the FORWARD policy to drop (`set_policy_drop`). The empty
chain `sampan-closed` records this for all engines, including later ones: the drop policy is
restored after a ruleset flush, while an administrator's "accept" is retained.
"""

import logging
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from sampan.lib.log import fields
from sampan.linux.net import nfchains
from sampan.linux.net.nfchains import Chain, ChainHook, NftRule
from sampan.linux.net.nfmessages import NftMessage, commit
from sampan.network.ports.forward_order import (
    OUR_PREFIX,
    USER_CHAIN,
    ForwardRule,
    drops_by_default,
    find_iptables_position,
    find_jump,
    find_native_position,
)

log = logging.getLogger(__name__)

CLOSED_CHAIN = "sampan-closed"
# iptables' names
_TABLE = "filter"
_FORWARD = "FORWARD"
_FIREWALLD = "firewalld"
_SKIPPED_TABLE_PREFIXES = (OUR_PREFIX, _FIREWALLD)
_HOST_IPV6 = Path("/proc/thread-self/net/if_inet6")  # missing if the kernel has no IPv6


Chains = Mapping[Chain, ChainHook | None]


class ForeignChains:
    """Our rules in other programs' forward chains. Owned by the networking thread.

    `iptables` is true if the host's `iptables` command uses the nftables backend.
    """

    def __init__(self, table: str, *, iptables: bool = True) -> None:
        self._table = table
        self._iptables = iptables
        self._drop_families: set[str] = set()  # families whose FORWARD drops because of us
        self.has_firewalld = False  # at the last check; our rules have no effect in its tables
        self._cleaned = False  # the rules of earlier versions were deleted

    def set_policy_drop(self, family: str) -> None:
        """Set the policy of iptables' FORWARD chain to drop, and add the marker chain.

        Raises OSError.
        """
        commit(_make_forward(family, drops=True))
        self._drop_families.add(family)

    def allow_bridges(self, bridges: Iterable[str], *, with_ipv6: bool, keep: bool = False) -> None:
        """Make default-drop chains accept exactly these bridges; log rejected changes. Idempotent.

        Also restores FORWARD and DOCKER-USER if `iptables` is set, and updates `has_firewalld`. Set
        `with_ipv6` only if our IPv6 table exists, or nothing would block unpublished ports. `keep`
        removes no rules, because more bridges will follow.
        """
        matches = [(direction, name) for name in bridges for direction in ("iifname", "oifname")]
        families = {"ip", "inet", "ip6"} if with_ipv6 else {"ip", "inet"}
        chains = nfchains.list_chains()
        if self._iptables and (missing := self._plan_user_chains(chains)):
            _try_commit(missing)
            chains = nfchains.list_chains()
        self.has_firewalld = any(chain.table == _FIREWALLD for chain in chains)
        for chain, hook in chains.items():
            if hook is None or hook.number != nfchains.FORWARD:
                continue
            if chain.table.startswith(_SKIPPED_TABLE_PREFIXES):
                continue
            rules = nfchains.list_rules(chain)
            own_chain = chain.sibling(self._table)
            existing = nfchains.list_rules(own_chain) if own_chain in chains else None
            changes: list[NftMessage] = []
            if is_default_drop(rules, hook) and matches and chain.family in families:
                changes = self._plan_accept_chain(chain, rules, existing, matches, keep=keep)
            elif existing is not None and not keep:
                changes = self._plan_jump_removal(chain, rules)
                changes += [nfchains.flush_chain(own_chain), nfchains.delete_chain(own_chain)]
            _try_commit(changes)  # one transaction per chain: a table may reject changes by others
        if not keep:
            _try_commit(self._plan_obsolete_removal(chains))

    def _plan_accept_chain(
        self,
        chain: Chain,
        rules: Sequence[NftRule],
        existing: Sequence[NftRule] | None,
        matches: Sequence[tuple[str, str]],
        *,
        keep: bool,
    ) -> list[NftMessage]:
        """Return the messages that fill our accepting chain and place the jump to it.

        `existing` is None if our chain is missing. Unless `keep`, rules outside `matches` are
        deleted.
        """
        own_chain = chain.sibling(self._table)
        changes = [nfchains.add_chain(own_chain)] if existing is None else []
        rules_by_match = {rule.interface: rule for rule in existing or ()}
        changes += [
            nfchains.accept_interface(own_chain, *match)
            for match in matches
            if match not in rules_by_match
        ]
        if not keep:
            desired = frozenset(matches)
            changes += [
                nfchains.delete_rule(own_chain, rule.handle)
                for match, rule in rules_by_match.items()
                if match not in desired
            ]
        rows = [_classify(rule) for rule in rules]
        find_position = (
            find_iptables_position if chain[1:] == (_TABLE, _FORWARD) else find_native_position
        )
        index = find_position(rows, self._table)
        if index is None:
            return changes
        before = rules[index].handle if index < len(rules) else 0
        changes.append(nfchains.jump(chain, self._table, before=before))
        return changes + self._plan_jump_removal(chain, rules)

    def _plan_jump_removal(self, chain: Chain, rules: Sequence[NftRule]) -> list[NftMessage]:
        """Return the messages that delete the chain's jumps to our own chain."""
        jumps = [rule for rule in rules if _classify(rule).jump_target == self._table]
        return [nfchains.delete_rule(chain, rule.handle) for rule in jumps]

    def _plan_user_chains(self, chains: Chains) -> list[NftMessage]:
        """Return the messages that restore FORWARD, DOCKER-USER and the jump to it where missing.

        Also records whether an existing FORWARD still has our drop policy, which a restored one
        then gets.
        """
        changes = []
        for family in ("ip", "ip6") if _HOST_IPV6.exists() else ("ip",):
            forward = Chain(family, _TABLE, _FORWARD)
            rules: list[NftRule] = []
            if forward not in chains:
                changes += _make_forward(family, drops=family in self._drop_families)
            else:
                rules = nfchains.list_rules(forward)
                hook = chains[forward]
                is_our_policy = (
                    forward.sibling(CLOSED_CHAIN) in chains and hook is not None and hook.drops
                )
                (self._drop_families.add if is_our_policy else self._drop_families.discard)(family)
            if forward.sibling(USER_CHAIN) not in chains:
                changes.append(nfchains.add_chain(forward.sibling(USER_CHAIN)))
            if find_jump([_classify(rule) for rule in rules]) is None:
                first = rules[0].handle if rules else 0
                changes.append(nfchains.jump(forward, USER_CHAIN, before=first))
        return changes

    def _plan_obsolete_removal(self, chains: Chains) -> list[NftMessage]:
        """Return, only once, the messages that delete the rules of earlier versions."""
        if self._cleaned:
            return []
        self._cleaned = True
        marker = f"sampan:{self._table}"
        return [
            nfchains.delete_rule(chain, rule.handle)
            for chain, hook in chains.items()
            if chain.name == USER_CHAIN or (hook and hook.number == nfchains.FORWARD)
            for rule in nfchains.list_rules(chain)
            if rule.comment == marker
        ]


def is_default_drop(rules: Sequence[NftRule], hook: ChainHook) -> bool:
    """Return whether a base chain drops the packets that none of its rules accepts."""
    return drops_by_default([_classify(rule) for rule in rules], "drop" if hook.drops else "")


def _try_commit(changes: Sequence[NftMessage]) -> None:
    """Commit the nftables changes as one transaction; only log a failure."""
    try:
        commit(changes)
    except OSError as failure:  # a concurrent change, for which a notification follows
        log.warning(fields("firewall.foreign_chain", reason=failure.strerror))


def _make_forward(family: str, *, drops: bool) -> list[NftMessage]:
    """Return the messages that add iptables' FORWARD chain; `drops` sets and marks the policy."""
    forward = Chain(family, _TABLE, _FORWARD)
    policy = nfchains.DROP if drops else None
    return [
        nfchains.add_table(family, _TABLE),
        nfchains.add_base_chain(forward, nfchains.FORWARD, policy=policy),
        *([nfchains.add_chain(forward.sibling(CLOSED_CHAIN))] if drops else []),
    ]


def _classify(rule: NftRule) -> ForwardRule:
    """Return whether the rule jumps, drops or rejects unconditionally, or only counts and logs."""
    expressions = [
        expression for expression in rule.expressions if expression[0] not in {"counter", "log"}
    ]
    if len(expressions) != 1:
        return ForwardRule(is_passive=not expressions)
    (expression,) = expressions
    if expression[0] == "reject" or nfchains.is_target(expression, "REJECT"):
        return ForwardRule(drops_all=True)
    verdict, target = nfchains.read_verdict(expression) or (nfchains.ACCEPT, "")
    return ForwardRule(
        jump_target=target if verdict == nfchains.JUMP else "", drops_all=verdict == nfchains.DROP
    )
