"""Open ports between linked containers on a bridge with `icc` off.

Owned by the networking thread. A rule is there while both containers run: an address that is given
back must not take a stranger's permission along.
"""

from collections.abc import Iterable

from sampan.network.ports.firewall import Firewall
from sampan.network.ports.ruleset import LinkRule


class Linking:
    def __init__(self, firewall: Firewall) -> None:
        self._firewall = firewall
        self._rules: dict[tuple[str, str], frozenset[LinkRule]] = {}  # by both containers' ids

    def allow(self, source: str, target: str, rules: Iterable[LinkRule]) -> None:
        """Replace the rules that let the container `source` reach `target`."""
        self._forget([(source, target)])
        self._rules[source, target] = frozenset(rules)
        self._firewall.allow_links(self._rules[source, target])

    def forget(self, container_id: str) -> None:
        """Remove all rules from and to the container."""
        self._forget([pair for pair in self._rules if container_id in pair])

    def _forget(self, pairs: Iterable[tuple[str, str]]) -> None:
        gone = [rule for pair in pairs for rule in self._rules.pop(pair, ())]
        if gone:
            self._firewall.forget_links(gone)
