"""Expire the conntrack entries of Caddy's upstream connections one second after they close.

Each request uses its own connection, which conntrack would retain for two minutes, filling a small
host's table. The rule has a separate nftables table, because a kernel may not support such
timeouts. It neither allows nor blocks traffic. All methods block.
"""

import logging

from sampan.engine.domains.targets import SLOTS
from sampan.errors import SampanError
from sampan.lib.log import fields
from sampan.linux.net.nftwin import NftTwin
from sampan.network.ports.ruleset import IPV4, render_removal
from sampan.wire.extensions.swarm_sites import MESH_PORT

log = logging.getLogger(__name__)

# The chain runs after connection tracking and before NAT.
_TABLE_TEMPLATE = """table ip {table} {{
  ct timeout brief {{ protocol tcp; l3proto ip; policy = {{ time_wait: 1, close: 1 }}; }}
  chain output {{
    type filter hook output priority -150; policy accept;
    ip daddr 127.128.0.0/9 tcp dport {first}-{last} ct timeout set "brief"
  }}
}}
"""


class ConntrackTimeoutRule:
    """`table` is the name of the nftables table; "" for an engine that writes no rules."""

    def __init__(self, table: str) -> None:
        self._table = table
        self._is_enabled: bool | None = None  # None: an earlier daemon may have left the table

    def set_enabled(self, *, enabled: bool) -> None:
        """Add or remove the table, unless it is already in that state. A failure is only logged.

        Does nothing on an engine that writes no rules. A failed change is not retried.
        """
        if not self._table or enabled == self._is_enabled:
            return
        self._is_enabled = enabled
        commands = render_removal(IPV4, self._table)
        if enabled:
            commands += _TABLE_TEMPLATE.format(table=self._table, first=SLOTS[0], last=MESH_PORT)
        try:
            with NftTwin() as nft:
                nft.run(commands)
        except (SampanError, OSError) as error:
            log.info(fields("domains.tracking_not_shortened", why=error))
