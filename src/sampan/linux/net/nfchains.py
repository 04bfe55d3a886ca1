"""Read any program's nf_tables tables and chains, and build simple rules for them.

Uses raw netlink in the thread's network namespace, so the contents of other tables don't matter
(see `nfmessages` for why they do with libnftables).
"""

import struct
from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple

from msgspec import Struct

from sampan.linux.net import nfmessages as nf
from sampan.linux.net.nfmessages import NftMessage
from sampan.linux.net.rtmessages import CREATE, attr, attributes, nest, pack_text

# NF_INET_*
PREROUTING = 0
FORWARD = 2
OUTPUT = 3
POSTROUTING = 4
# NF_*, NFT_JUMP
ACCEPT = 1
DROP = 0
JUMP = -3
_FAMILY_NAMES = {number: name for name, number in nf.FAMILIES.items()}
_META_KEYS = {"iifname": 6, "oifname": 7}  # NFT_META_*
_META_KEY_NAMES = {number: name for name, number in _META_KEYS.items()}
_NAME_BYTES = 16  # IFNAMSIZ

# Each expression's name and attributes.
NftExpressions = tuple[tuple[str, Mapping[int, bytes]], ...]


class Chain(NamedTuple):
    family: str
    table: str
    name: str

    def sibling(self, name: str) -> "Chain":
        """Return the chain with this name in the same table."""
        return self._replace(name=name)

    def __str__(self) -> str:
        return " ".join(self)


class ChainHook(NamedTuple):
    """The netfilter hook that calls a base chain; `drops` means that its policy is drop."""

    number: int
    drops: bool


class NftRule(Struct, frozen=True):
    handle: int
    expressions: NftExpressions
    comment: str = ""
    # ("iifname" or "oifname", name) that the rule matches first; ("", "") for any other rule
    interface: tuple[str, str] = ("", "")


def list_tables() -> set[tuple[str, str]]:
    """Return family and name of all tables."""
    return {
        (_FAMILY_NAMES.get(family, ""), nf.read_text(dict(attributes(data)), 1))
        for family, data in nf.dump(nf.GET_TABLE)
    }


def list_chains() -> dict[Chain, ChainHook | None]:
    """Return all chains, each with its hook; None for a chain that is only jumped to."""
    chains = {}
    for family, data in nf.dump(nf.GET_CHAIN):
        entry = dict(attributes(data))
        chain = Chain(_FAMILY_NAMES.get(family, ""), nf.read_text(entry, 1), nf.read_text(entry, 3))
        hook = dict(attributes(entry[4])) if 4 in entry else None
        policy = _read_number(entry.get(5), ACCEPT)
        chains[chain] = (
            None if hook is None else ChainHook(_read_number(hook.get(1)), policy == DROP)
        )
    return chains


def list_rules(chain: Chain) -> list[NftRule]:
    """Return the chain's rules in order; [] if the chain doesn't exist."""
    selector = pack_text(1, chain.table) + pack_text(2, chain.name)
    responses = nf.dump(nf.GET_RULE, nf.FAMILIES[chain.family], selector)
    parsed = (_read_rule(data) for _, data in responses)
    return [rule for location, rule in parsed if location == (chain.table, chain.name)]


@lru_cache(4096)  # with hundreds of bridges, each change rereads all of their rules
def _read_rule(data: bytes) -> tuple[tuple[str, str], NftRule]:
    """Parse a rule's message into (table, chain) and the rule."""
    entry = dict(attributes(data))
    expressions = tuple(nf.read_expressions(entry.get(4, b"")))
    (handle,) = struct.unpack(">Q", entry[3])
    rule = NftRule(
        handle, expressions, _read_comment(entry.get(7, b"")), _read_interface(expressions)
    )
    return (nf.read_text(entry, 1), nf.read_text(entry, 2)), rule


def _read_interface(expressions: NftExpressions) -> tuple[str, str]:
    """Return the meta key and interface name that a rule begins by comparing, or two ""."""
    if [name for name, _ in expressions[:2]] != ["meta", "cmp"]:
        return "", ""
    key = _META_KEY_NAMES.get(_read_number(expressions[0][1].get(2)), "")
    return (
        (key, nf.read_text(dict(attributes(expressions[1][1].get(3, b""))), 1)) if key else ("", "")
    )


def read_verdict(expression: tuple[str, Mapping[int, bytes]]) -> tuple[int, str] | None:
    """Return an expression's verdict and target chain, or None; a jump's verdict is negative."""
    name, data = expression
    value = dict(attributes(data.get(2, b""))) if name == "immediate" else {}
    if 2 not in value:
        return None
    verdict = dict(attributes(value[2]))
    return struct.unpack(">i", verdict[1])[0], nf.read_text(verdict, 2)


def read_value(data: Mapping[int, bytes]) -> bytes:
    """Return the value that an "immediate" expression puts into its register."""
    return dict(attributes(data.get(2, b""))).get(1, b"")


def is_target(expression: tuple[str, Mapping[int, bytes]], target: str) -> bool:
    """Return whether the expression is the iptables target of this name."""
    name, data = expression
    return name == "target" and nf.read_text(dict(data), 1) == target


def _read_comment(userdata: bytes) -> str:
    """Return the comment if it is the first type-length-value entry of the user data, else ""."""
    if len(userdata) < 2 or userdata[0] != 0:
        return ""
    return userdata[2 : 2 + userdata[1]].rstrip(b"\0").decode(errors="replace")


def _read_number(data: bytes | None, default: int = 0) -> int:
    """Decode a big-endian integer, or return `default` for None."""
    return default if data is None else int.from_bytes(data)


# --- changes, for `nfmessages.commit` -------------------------------------------------------------


@lru_cache(64)
def add_table(family: str, name: str) -> NftMessage:
    """Return the message that adds a table unless it exists."""
    return NftMessage(nf.NEW_TABLE, nf.FAMILIES[family], pack_text(1, name), CREATE)


def delete_table(family: str, name: str) -> NftMessage:
    return NftMessage(nf.DELETE_TABLE, nf.FAMILIES[family], pack_text(1, name))


def add_chain(chain: Chain) -> NftMessage:
    """Return the message that adds a chain without a hook, unless it exists."""
    return NftMessage(nf.NEW_CHAIN, nf.FAMILIES[chain.family], _pack_names(chain, 3), CREATE)


@lru_cache(64)
def add_base_chain(
    chain: Chain, hook: int, *, kind: str = "filter", priority: int = 0, policy: int | None = None
) -> NftMessage:
    """Return the message that adds a chain at a hook, or sets an existing one's policy."""
    body = _pack_names(chain, 3)
    body += nest(4, nf.be32(1, hook), attr(2, struct.pack(">i", priority))) + pack_text(7, kind)
    if policy is not None:
        body += nf.be32(5, policy)
    return NftMessage(nf.NEW_CHAIN, nf.FAMILIES[chain.family], body, CREATE)


@lru_cache(64)
def flush_chain(chain: Chain) -> NftMessage:
    return NftMessage(nf.DELETE_RULE, nf.FAMILIES[chain.family], _pack_names(chain, 2))


def delete_chain(chain: Chain) -> NftMessage:
    return NftMessage(nf.DELETE_CHAIN, nf.FAMILIES[chain.family], _pack_names(chain, 3))


def delete_rule(chain: Chain, handle: int) -> NftMessage:
    body = _pack_names(chain, 2) + attr(3, struct.pack(">Q", handle))
    return NftMessage(nf.DELETE_RULE, nf.FAMILIES[chain.family], body)


def accept_interface(chain: Chain, key: str, name: str) -> NftMessage:
    """Return the message that appends a counted accept rule for an "iifname" or "oifname"."""
    match = (
        nf.load_meta(_META_KEYS[key]),
        nf.compare_register(name.encode().ljust(_NAME_BYTES, b"\0")),
    )
    return add_rule(chain, *match, nf.make_expression("counter"), nf.make_verdict(ACCEPT))


def jump(chain: Chain, target: str, *match: bytes, before: int = 0) -> NftMessage:
    """Return the message for a counted rule that jumps to `target` if all of `match` holds.

    The rule is appended, or inserted before the handle `before`.
    """
    return add_rule(
        chain, *match, nf.make_expression("counter"), nf.make_verdict(JUMP, target), before=before
    )


def add_rule(chain: Chain, *expressions: bytes, before: int = 0) -> NftMessage:
    """Build the message that appends a rule, or inserts it before the handle `before`."""
    return nf.make_rule(
        nf.FAMILIES[chain.family], chain.table, chain.name, *expressions, before=before
    )


def _pack_names(chain: Chain, kind: int) -> bytes:
    """Pack the table's name, and the chain's name as the netlink attribute `kind`."""
    return pack_text(1, chain.table) + pack_text(kind, chain.name)
