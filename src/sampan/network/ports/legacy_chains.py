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
    find_jump,
    is_closing,
    place_in_iptables,
)

log = logging.getLogger(__name__)

# family -> (tool, the file that lists its loaded tables in the thread's namespace)
_TOOLS = {
    "ip": ("iptables-legacy", Path("/proc/thread-self/net/ip_tables_names")),
    "ip6": ("ip6tables-legacy", Path("/proc/thread-self/net/ip6_tables_names")),
}
_TABLE = "filter"
_CHAIN = "FORWARD"
_WAIT_S = "2"  # while another process holds the xtables lock
_LIMIT_S = 10.0
_IDLE_TARGETS = frozenset({"LOG", "NFLOG"})


class LegacyChains:
    """Our rules in iptables-legacy's FORWARD chain. Owned by the networking thread."""

    def __init__(self, table: str, *, leads: bool | None = None) -> None:
        self._own = table
        self._tools = {
            family: (path, names)
            for family, (tool, names) in _TOOLS.items()
            if (path := shutil.which(tool))
        }
        self.leads = self._is_default() if leads is None else leads

    def _is_default(self) -> bool:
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

    def close(self, family: str) -> None:
        """Set the policy of the FORWARD chain to drop."""
        if family in self._tools:
            _run(self._tools[family][0], "-P", _CHAIN, "DROP")

    def open_for(self, bridges: Iterable[str], *, six: bool, keep: bool = False) -> None:
        """Make a default-drop FORWARD accept exactly these bridges; log failures. Idempotent.

        `keep` removes no rules, because more bridges will follow.
        """
        # a trailing "+" is a wildcard in iptables
        names = [name for name in bridges if not name.endswith("+")]
        for family, (tool, loaded) in self._tools.items():
            if not self.leads and _TABLE not in _read(loaded).split():
                continue
            try:
                self._adjust(tool, names if six or family == "ip" else [], keep=keep)
            except (OSError, subprocess.SubprocessError) as error:
                log.warning(fields("firewall.legacy", tool=tool, reason=error))

    def _adjust(self, tool: str, bridges: Sequence[str], *, keep: bool) -> None:
        """Add, move or remove our accepting chain in one IP version's filter table."""
        listed = [shlex.split(line) for line in _run(tool, "-S").splitlines()]
        rules = [row[2:] for row in listed if row[:2] == ["-A", _CHAIN]]
        chains = {row[1] for row in listed if row[0] == "-N"}
        policy = next((row[2] for row in listed if row[:2] == ["-P", _CHAIN]), "")
        if self.leads:
            if USER_CHAIN not in chains:
                _run(tool, "-N", USER_CHAIN)
            if find_jump([_classify(rule) for rule in rules]) is None:
                _run(tool, "-I", _CHAIN, "-j", USER_CHAIN)
                rules.insert(0, ["-j", USER_CHAIN])
        present = [row[2:] for row in listed if row[:2] == ["-A", self._own]]
        if bridges and is_closing([_classify(rule) for rule in rules], policy):
            if self._own not in chains:
                _run(tool, "-N", self._own)
            self._fill(tool, bridges, present, keep=keep)
            self._place(tool, [_classify(rule) for rule in rules])
        elif self._own in chains and not keep:
            for _ in range(rules.count(["-j", self._own])):
                _run(tool, "-D", _CHAIN, "-j", self._own)
            _run(tool, "-F", self._own)
            _run(tool, "-X", self._own)
        if not keep:
            self._clean_former(tool, listed)

    def _fill(
        self, tool: str, bridges: Sequence[str], present: Sequence[list[str]], *, keep: bool
    ) -> None:
        """Add missing ACCEPT rules for the bridges to our chain; delete others unless `keep`."""
        wanted = [[way, name, "-j", "ACCEPT"] for name in bridges for way in ("-i", "-o")]
        for rule in wanted:
            if rule not in present:
                _run(tool, "-A", self._own, *rule)
        for rule in () if keep else present:
            if rule not in wanted:
                _run(tool, "-D", self._own, *rule)

    def _place(self, tool: str, rows: Sequence[ForwardRule]) -> None:
        """Insert the jump to our chain after the DOCKER-USER jump, and delete misplaced ones."""
        index = place_in_iptables(rows, self._own)
        if index is None:
            return
        misplaced = [number for number, row in enumerate(rows, 1) if row.jumps == self._own]
        _run(tool, "-I", _CHAIN, str(index + 1), "-j", self._own)
        for _ in misplaced:  # they precede the new jump, and -D deletes the first match
            _run(tool, "-D", _CHAIN, "-j", self._own)
        log.info(fields("firewall.legacy_opened", tool=Path(tool).name))

    def _clean_former(self, tool: str, listed: Iterable[list[str]]) -> None:
        """Delete the rules that earlier versions put into other programs' chains."""
        for row in listed:
            if row[0] == "-A" and f"sampan:{self._own}" in row:
                _run(tool, "-D", *row[1:])


def _classify(rule: Sequence[str]) -> ForwardRule:
    """Classify a rule as `iptables -S` shows it, without command and chain."""
    if not rule or rule[0] != "-j":
        return ForwardRule(idle=not rule)
    target = rule[1]
    return ForwardRule(
        jumps=target, ends=target in {"DROP", "REJECT"}, idle=target in _IDLE_TARGETS
    )


def _read(path: Path) -> str:
    """Return the file's text, or "" if it can't be read."""
    try:
        return path.read_text()
    except OSError:  # a kernel without legacy iptables
        return ""


def _run(tool: str, *arguments: str) -> str:
    """Run an iptables program and return its output. Raises OSError or SubprocessError."""
    done = subprocess.run(
        [tool, *(() if arguments == ("--version",) else ("-w", _WAIT_S)), *arguments],
        check=True,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=_LIMIT_S,
    )
    return done.stdout
