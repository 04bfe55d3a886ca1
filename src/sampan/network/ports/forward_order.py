"""Choose the position of our rules in other programs' forward chains. Pure.

An accept in our own table doesn't overrule another chain's drop, so each default-drop chain jumps
to a chain of ours, which accepts traffic from and to our bridges:

    iptables' FORWARD     DOCKER-USER, ours, all the rest: Docker's order
    any other chain       its rules, ours, a last "drop all" or "reject all"

So an administrator's rules take precedence: those in DOCKER-USER, those above the jump to it, and
in a native nftables chain every rule except the final drop.
"""

from collections.abc import Sequence
from typing import NamedTuple

USER_CHAIN = "DOCKER-USER"
OUR_PREFIX = "sampan"  # the name prefix of every engine's tables and chains


class ForwardRule(NamedTuple):
    """The properties of a rule that decide where our jump goes."""

    jump_target: str = ""  # everything goes to this chain
    drops_all: bool = False  # everything is dropped or rejected
    is_passive: bool = False  # counts or logs, decides nothing


def drops_by_default(rules: Sequence[ForwardRule], policy: str) -> bool:
    """Return whether the chain drops the packets that none of its rules accepts."""
    return policy.lower() == "drop" or any(rule.drops_all for rule in rules)


def find_jump(rules: Sequence[ForwardRule], chain: str = USER_CHAIN) -> int | None:
    """Return the index of the rule that jumps to the chain, or None."""
    return next((index for index, rule in enumerate(rules) if rule.jump_target == chain), None)


def find_iptables_position(rules: Sequence[ForwardRule], own_chain: str) -> int | None:
    """Return the index after the DOCKER-USER jump; None if our jump is already anywhere below.

    If nothing jumps to DOCKER-USER yet, the index is 0, and the caller must insert that jump at the
    top.
    """
    user_jump = find_jump(rules)
    after = -1 if user_jump is None else user_jump
    own_jump = find_jump(rules, own_chain)
    return None if own_jump is not None and own_jump > after else after + 1


def find_native_position(rules: Sequence[ForwardRule], own_chain: str) -> int | None:
    """Return where to insert our jump in a native chain; None if it is already there.

    The position is before the first unconditional drop or reject, or else the end, and before the
    passive rules that precede it. Other engines' jumps may follow ours.
    """
    end = next((index for index, rule in enumerate(rules) if rule.drops_all), len(rules))
    while end and rules[end - 1].is_passive:
        end -= 1
    own_jump = find_jump(rules[:end], own_chain)
    if own_jump is not None and all(
        rule.jump_target.startswith(OUR_PREFIX) for rule in rules[own_jump:end]
    ):
        return None
    return end
