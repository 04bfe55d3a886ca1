"""The iptables-legacy counterpart of `foreign_chains`.

Legacy rules are invisible to nftables, override ours like any other chain's, and can be changed
only with the legacy tool. If the host's `iptables` is that tool, DOCKER-USER and the
FORWARD drop policy are here instead of in nftables. Otherwise the tool runs only if it is installed
and the filter table is loaded, as a dockerd may use it; a query would load the table.
"""

import logging
import shlex
import shutil
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path

from sampan.lib.log import fields
from sampan.network.ports.forward_order import (
    USER_CHAIN,
    ForwardRule,
    drops_by_default,
    find_iptables_position,
    find_jump,
)

log = logging.getLogger(__name__)

# family -> (tool, the file that lists its loaded tables in the thread's namespace)
_TOOLS = {
    "ip": ("iptables-legacy", Path("/proc/thread-self/net/ip_tables_names")),
    "ip6": ("ip6tables-legacy", Path("/proc/thread-self/net/ip6_tables_names")),
}
_TABLE = "filter"
_CHAIN = "FORWARD"
_LOCK_WAIT_S = "2"  # while another process holds the xtables lock
_PROCESS_TIMEOUT_S = 10.0
_LOG_TARGETS = frozenset({"LOG", "NFLOG"})


class LegacyChains:
    """Our rules in iptables-legacy's FORWARD chain. Owned by the networking thread."""

    def __init__(self, table: str, *, is_default_backend: bool | None = None) -> None:
        self._own_chain = table
        self._tools = {
            family: (path, names)
            for family, (tool, names) in _TOOLS.items()
            if (path := shutil.which(tool))
        }
        self.is_default_backend = (
            self._detect_default_backend() if is_default_backend is None else is_default_backend
        )

    def _detect_default_backend(self) -> bool:
        """Return whether `iptables` means iptables-legacy, and the kernel supports it."""
        if "ip" not in self._tools or not (default := shutil.which("iptables")):
            return False
        try:
            if "nf_tables" in _run(default, "--version"):
                return False
            _run(self._tools["ip"][0], "-S", _CHAIN)
        except (OSError, subprocess.SubprocessError):
            return False
        return True

    def set_policy_drop(self, family: str) -> None:
        """Set the FORWARD policy to drop, if the tool exists. Raises OSError or SubprocessError."""
        if family in self._tools:
            _run(self._tools[family][0], "-P", _CHAIN, "DROP")

    def allow_bridges(self, bridges: Iterable[str], *, with_ipv6: bool, keep: bool = False) -> None:
        """Make a default-drop FORWARD accept exactly these bridges; log failures.

        Idempotent. Names that end in "+" are skipped. Without `with_ipv6`, IPv6 accepts no bridge.
        `keep` removes no rules, because more bridges will follow.
        """
        # a trailing "+" is a wildcard in iptables
        names = [name for name in bridges if not name.endswith("+")]
        for family, (tool, names_file) in self._tools.items():
            if not self.is_default_backend and _TABLE not in _read(names_file).split():
                continue
            try:
                self._reconcile(tool, names if with_ipv6 or family == "ip" else [], keep=keep)
            except (OSError, subprocess.SubprocessError) as error:
                log.warning(fields("firewall.legacy", tool=tool, reason=error))

    def _reconcile(self, tool: str, bridges: Sequence[str], *, keep: bool) -> None:
        """Add, move or remove our accepting chain in one IP version's filter table.

        As the default backend, also ensures DOCKER-USER and the jump to it. Unless `keep`, deletes
        the rules of earlier versions.
        """
        listed = [shlex.split(line) for line in _run(tool, "-S").splitlines()]
        rules = [row[2:] for row in listed if row[:2] == ["-A", _CHAIN]]
        chains = {row[1] for row in listed if row[0] == "-N"}
        policy = next((row[2] for row in listed if row[:2] == ["-P", _CHAIN]), "")
        if self.is_default_backend:
            if USER_CHAIN not in chains:
                _run(tool, "-N", USER_CHAIN)
            if find_jump([_classify(rule) for rule in rules]) is None:
                _run(tool, "-I", _CHAIN, "-j", USER_CHAIN)
                rules.insert(0, ["-j", USER_CHAIN])
        existing = [row[2:] for row in listed if row[:2] == ["-A", self._own_chain]]
        if bridges and drops_by_default([_classify(rule) for rule in rules], policy):
            if self._own_chain not in chains:
                _run(tool, "-N", self._own_chain)
            self._sync_accept_rules(tool, bridges, existing, keep=keep)
            self._ensure_jump(tool, [_classify(rule) for rule in rules])
        elif self._own_chain in chains and not keep:
            for _ in range(rules.count(["-j", self._own_chain])):
                _run(tool, "-D", _CHAIN, "-j", self._own_chain)
            _run(tool, "-F", self._own_chain)
            _run(tool, "-X", self._own_chain)
        if not keep:
            self._delete_obsolete_rules(tool, listed)

    def _sync_accept_rules(
        self, tool: str, bridges: Sequence[str], existing: Sequence[list[str]], *, keep: bool
    ) -> None:
        """Add missing ACCEPT rules for the bridges to our chain; delete others unless `keep`."""
        desired = [
            [direction, name, "-j", "ACCEPT"] for name in bridges for direction in ("-i", "-o")
        ]
        for rule in desired:
            if rule not in existing:
                _run(tool, "-A", self._own_chain, *rule)
        for rule in () if keep else existing:
            if rule not in desired:
                _run(tool, "-D", self._own_chain, *rule)

    def _ensure_jump(self, tool: str, rows: Sequence[ForwardRule]) -> None:
        """Insert the jump to our chain after the DOCKER-USER jump, and delete misplaced ones."""
        index = find_iptables_position(rows, self._own_chain)
        if index is None:
            return
        misplaced = [
            number for number, row in enumerate(rows, 1) if row.jump_target == self._own_chain
        ]
        _run(tool, "-I", _CHAIN, str(index + 1), "-j", self._own_chain)
        for _ in misplaced:  # they precede the new jump, and -D deletes the first match
            _run(tool, "-D", _CHAIN, "-j", self._own_chain)
        log.info(fields("firewall.legacy_opened", tool=Path(tool).name))

    def _delete_obsolete_rules(self, tool: str, listed: Iterable[list[str]]) -> None:
        """Delete the rules that earlier versions put into other programs' chains."""
        for row in listed:
            if row[0] == "-A" and f"sampan:{self._own_chain}" in row:
                _run(tool, "-D", *row[1:])


def _classify(rule: Sequence[str]) -> ForwardRule:
    """Classify a rule as `iptables -S` shows it, without command and chain."""
    if not rule or rule[0] != "-j":
        return ForwardRule(is_passive=not rule)
    target = rule[1]
    return ForwardRule(
        jump_target=target,
        drops_all=target in {"DROP", "REJECT"},
        is_passive=target in _LOG_TARGETS,
    )


def _read(path: Path) -> str:
    """Return the file's text, or "" if it can't be read."""
    try:
        return path.read_text()
    except OSError:  # a kernel without legacy iptables
        return ""


def _run(tool: str, *arguments: str) -> str:
    """Run an iptables program and return its output. Raises OSError or SubprocessError."""
    result = subprocess.run(
        [tool, *(() if arguments == ("--version",) else ("-w", _LOCK_WAIT_S)), *arguments],
        check=True,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=_PROCESS_TIMEOUT_S,
    )
    return result.stdout
