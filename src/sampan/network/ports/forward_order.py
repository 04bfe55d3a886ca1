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

    jumps: str = ""  # everything goes to this chain
    ends: bool = False  # everything is dropped or rejected
    idle: bool = False  # counts or logs, decides nothing


def is_closing(rows: Sequence[ForwardRule], policy: str) -> bool:
    """Return whether the chain drops the packets that none of its rules accepts."""
    return policy.lower() == "drop" or any(row.ends for row in rows)


def find_jump(rows: Sequence[ForwardRule], chain: str = USER_CHAIN) -> int | None:
    """Return the index of the rule that jumps to the chain, or None."""
    return next((index for index, row in enumerate(rows) if row.jumps == chain), None)


def place_in_iptables(rows: Sequence[ForwardRule], own: str) -> int | None:
    """Return where to insert our jump in iptables' FORWARD; None if it is already there.

    If nothing jumps to DOCKER-USER yet, the caller must insert that jump at the top.
    """
    user = find_jump(rows)
    after = -1 if user is None else user
    ours = find_jump(rows, own)
    return None if ours is not None and ours > after else after + 1


def place_in_other(rows: Sequence[ForwardRule], own: str) -> int | None:
    """Return where to insert our jump in a native chain; None if it is already there."""
    end = next((index for index, row in enumerate(rows) if row.ends), len(rows))
    while end and rows[end - 1].idle:
        end -= 1
    ours = find_jump(rows[:end], own)
    if ours is not None and all(row.jumps.startswith(OUR_PREFIX) for row in rows[ours:end]):
        return None
    return end
