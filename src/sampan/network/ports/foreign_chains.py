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
    find_jump,
    is_closing,
    place_in_iptables,
    place_in_other,
)

log = logging.getLogger(__name__)

CLOSED_CHAIN = "sampan-closed"
_TABLE, _FORWARD = "filter", "FORWARD"  # iptables' names
_FIREWALLD = "firewalld"
_LEFT_ALONE = (OUR_PREFIX, _FIREWALLD)
_HOST_IPV6 = Path("/proc/thread-self/net/if_inet6")  # missing if the kernel has no IPv6


Chains = Mapping[Chain, ChainHook | None]


class ForeignChains:
    """Our rules in other programs' forward chains. Owned by the networking thread.

    `iptables` is true if the host's `iptables` command uses the nftables backend.
    """

    def __init__(self, table: str, *, iptables: bool = True) -> None:
        self._table = table
        self._iptables = iptables
        self._closed: set[str] = set()  # families whose FORWARD drops because of us
        self.has_firewalld = False  # at the last check; our rules have no effect in its tables
        self._cleaned = False  # the rules of earlier versions were deleted

    def close(self, family: str) -> None:
        """Set the policy of iptables' FORWARD chain to drop. Raises OSError."""
        commit(_make_forward(family, closed=True))
        self._closed.add(family)

    def open_for(self, bridges: Iterable[str], *, six: bool, keep: bool = False) -> None:
        """Make default-drop chains accept exactly these bridges; log rejected changes. Idempotent.

        Set `with_ipv6` only if our IPv6 table exists, or nothing would block unpublished ports.
        `keep` removes no rules, because more bridges will follow.
        """
        matches = [(way, name) for name in bridges for way in ("iifname", "oifname")]
        families = {"ip", "inet", "ip6"} if six else {"ip", "inet"}
        chains = nfchains.list_chains()
        if self._iptables and (missing := self._plan_user_chains(chains)):
            _run(missing)
            chains = nfchains.list_chains()
        self.has_firewalld = any(chain.table == _FIREWALLD for chain in chains)
        for chain, hook in chains.items():
            if hook is None or hook.number != nfchains.FORWARD:
                continue
            if chain.table.startswith(_LEFT_ALONE):
                continue
            rules = nfchains.list_rules(chain)
            own = chain.sibling(self._table)
            present = nfchains.list_rules(own) if own in chains else None
            changes: list[NftMessage] = []
            if closes(rules, hook) and matches and chain.family in families:
                changes = self._admit(chain, rules, present, matches, keep=keep)
            elif present is not None and not keep:
                changes = self._delete_own_jumps(chain, rules)
                changes += [nfchains.flush_chain(own), nfchains.delete_chain(own)]
            _run(changes)  # one transaction per chain: a table may reject changes by others
        if not keep:
            _run(self._clean_former(chains))

    def _admit(
        self,
        chain: Chain,
        rules: Sequence[NftRule],
        present: Sequence[NftRule] | None,
        matches: Sequence[tuple[str, str]],
        *,
        keep: bool,
    ) -> list[NftMessage]:
        """Return the messages that fill our accepting chain and place the jump to it."""
        own = chain.sibling(self._table)
        changes = [nfchains.add_chain(own)] if present is None else []
        there = {rule.interface: rule for rule in present or ()}
        changes += [
            nfchains.accept_interface(own, *match) for match in matches if match not in there
        ]
        if not keep:
            wanted = frozenset(matches)
            changes += [
                nfchains.delete_rule(own, rule.handle)
                for match, rule in there.items()
                if match not in wanted
            ]
        rows = [_classify(rule) for rule in rules]
        place = place_in_iptables if chain[1:] == (_TABLE, _FORWARD) else place_in_other
        index = place(rows, self._table)
        if index is None:
            return changes
        before = rules[index].handle if index < len(rules) else 0
        changes.append(nfchains.jump(chain, self._table, before=before))
        return changes + self._delete_own_jumps(chain, rules)

    def _delete_own_jumps(self, chain: Chain, rules: Sequence[NftRule]) -> list[NftMessage]:
        """Return the messages that delete the chain's jumps to our own chain."""
        ours = [rule for rule in rules if _classify(rule).jumps == self._table]
        return [nfchains.delete_rule(chain, rule.handle) for rule in ours]

    def _plan_user_chains(self, chains: Chains) -> list[NftMessage]:
        """Return the messages that restore FORWARD and DOCKER-USER where they are missing."""
        changes = []
        for family in ("ip", "ip6") if _HOST_IPV6.exists() else ("ip",):
            forward = Chain(family, _TABLE, _FORWARD)
            rules: list[NftRule] = []
            if forward not in chains:
                changes += _make_forward(family, closed=family in self._closed)
            else:
                rules = nfchains.list_rules(forward)
                hook = chains[forward]
                ours = forward.sibling(CLOSED_CHAIN) in chains and hook is not None and hook.drops
                (self._closed.add if ours else self._closed.discard)(family)
            if forward.sibling(USER_CHAIN) not in chains:
                changes.append(nfchains.add_chain(forward.sibling(USER_CHAIN)))
            if find_jump([_classify(rule) for rule in rules]) is None:
                first = rules[0].handle if rules else 0
                changes.append(nfchains.jump(forward, USER_CHAIN, before=first))
        return changes

    def _clean_former(self, chains: Chains) -> list[NftMessage]:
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


def closes(rules: Sequence[NftRule], hook: ChainHook) -> bool:
    """Return whether a base chain drops the packets that none of its rules accepts."""
    return is_closing([_classify(rule) for rule in rules], "drop" if hook.drops else "")


def _run(changes: Sequence[NftMessage]) -> None:
    """Commit the nftables changes as one transaction; only log a failure."""
    try:
        commit(changes)
    except OSError as failure:  # a concurrent change, for which a notification follows
        log.warning(fields("firewall.foreign_chain", reason=failure.strerror))


def _make_forward(family: str, *, closed: bool) -> list[NftMessage]:
    """Return the messages that add iptables' FORWARD chain; `drops` sets and marks the policy."""
    forward = Chain(family, _TABLE, _FORWARD)
    policy = nfchains.DROP if closed else None
    return [
        nfchains.add_table(family, _TABLE),
        nfchains.add_base_chain(forward, nfchains.FORWARD, policy=policy),
        *([nfchains.add_chain(forward.sibling(CLOSED_CHAIN))] if closed else []),
    ]


def _classify(rule: NftRule) -> ForwardRule:
    """Return whether the rule jumps, drops or rejects unconditionally, or only counts and logs."""
    deciding = [part for part in rule.parts if part[0] not in {"counter", "log"}]
    if len(deciding) != 1:
        return ForwardRule(idle=not deciding)
    (part,) = deciding
    if part[0] == "reject" or nfchains.is_target(part, "REJECT"):
        return ForwardRule(ends=True)
    verdict, target = nfchains.read_verdict(part) or (nfchains.ACCEPT, "")
    return ForwardRule(
        jumps=target if verdict == nfchains.JUMP else "", ends=verdict == nfchains.DROP
    )
