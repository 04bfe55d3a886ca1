"""One sandbox's egress table in the kernel.

The table lives as long as the namespace, so it needs neither the daemon nor any cleanup, and the
host's firewall cannot affect it. The two sockets keep the namespace alive until `close`.
"""

import socket
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from threading import Lock

from sampan.linux.namespaces import enter_netns_at, is_netns
from sampan.linux.net import nfchains, nflog
from sampan.linux.net import nfmessages as nf
from sampan.linux.net.nft import Nft
from sampan.network.egress import rules
from sampan.network.model import LocalNetwork
from sampan.wire.extensions.egress import Allowlist, Subnet

_BUFFER_BYTES = 1 << 16


def has_table(sandbox: Path) -> bool:
    """Return whether a sandbox enforces an allowlist. Call it on the networking thread."""
    if not is_netns(sandbox):
        return False
    with enter_netns_at(sandbox):
        return bool(nfchains.list_rules(rules.OUTPUT))


class EgressTable:
    """Create it on the networking thread. Afterwards, any thread may use it."""

    def __init__(self, sandbox: Path, allowlist: Allowlist, *, is_adopted: bool) -> None:
        """Write the table, unless an earlier daemon has. Raises OSError and RulesetRejected."""
        self._lock = Lock()
        # The rules of the chains that change. Those of an adopted table are unknown.
        self._rules: dict[nfchains.Chain, set[nf.NftMessage]] = {}
        with enter_netns_at(sandbox), ExitStack() as undo:
            if not is_adopted:
                with Nft() as nft:
                    nft.run(rules.render_table(allowlist))
                self._rules = {rules.PEERS: set(), rules.HOST: set()}
            self._channel = undo.enter_context(nf.open_channel(_BUFFER_BYTES))
            self.packet_log = nflog.subscribe(rules.LOG_GROUP)
            undo.pop_all()

    def close(self) -> None:
        with self._lock:
            self._channel.close()
        self.packet_log.close()

    def commit(self, changes: Sequence[nf.NftMessage]) -> None:
        """Apply changes as one transaction. Raises OSError."""
        with self._lock:
            try:
                nf.commit(changes, self._channel)
            except OSError:
                with suppress(OSError):  # unread replies would be taken for the next transaction's
                    while True:
                        self._channel.recv(_BUFFER_BYTES, socket.MSG_DONTWAIT)
                raise

    def set_networks(self, networks: Iterable[LocalNetwork]) -> None:
        """Allow the containers of exactly these networks."""
        self._set_rules(rules.PEERS, set(rules.list_peer_rules(networks)))

    def set_host_subnets(self, subnets: Iterable[Subnet]) -> None:
        """Keep exactly these subnets out of `public`."""
        self._set_rules(rules.HOST, set(rules.list_host_rules(subnets)))

    def _set_rules(self, chain: nfchains.Chain, wanted: set[nf.NftMessage]) -> None:
        current = self._rules.get(chain)
        if current is not None and current <= wanted:  # a flush would slow each start down
            self.commit(list(wanted - current))
        else:
            self.commit([nfchains.flush_chain(chain), *wanted])
        self._rules[chain] = wanted
