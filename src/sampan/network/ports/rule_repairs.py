"""Repair our firewall rules after other programs have changed the ruleset.

The kernel reports changes in nftables; after a short wait for the rest of such a change, the
networking thread repairs the rules. iptables-legacy sends no reports, and firewalld may have failed
to answer, so both are checked every 30 seconds. Runs on the event loop.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Any

from sampan.errors import SampanError
from sampan.lib.log import fields
from sampan.linux.net.nfwatch import RulesetWatch
from sampan.network.ports.firewall import Firewall

log = logging.getLogger(__name__)

_DEBOUNCE_S = 0.2  # wait for the rest of a foreign change
_POLL_INTERVAL_S = 30.0

ThreadCall = Callable[..., Awaitable[Any]]  # runs a function on the networking thread


class RuleRepairer:
    def __init__(
        self, *, table: str, watch: RulesetWatch, firewall: Firewall, call: ThreadCall
    ) -> None:
        self._table = table
        self._watch = watch
        self._firewall = firewall
        self._call = call
        self._repair_task: asyncio.Task[None] | None = None
        self._poll_task: asyncio.Task[None] | None = None
        self._own_table_changed = False  # others changed our table
        self._foreign_rules_changed = False  # others changed chains or rules of theirs

    def start(self) -> None:
        """Start watching the ruleset for changes, and start the periodic repair task."""
        loop = asyncio.get_running_loop()
        loop.add_reader(self._watch.fileno(), self._on_change)
        self._poll_task = loop.create_task(self._repair_unwatched())

    async def aclose(self) -> None:
        """Stop watching, and wait for a running repair. The watch's socket stays open."""
        asyncio.get_running_loop().remove_reader(self._watch.fileno())
        if self._poll_task:
            self._poll_task.cancel()
        tasks = [task for task in (self._repair_task, self._poll_task) if task]
        await asyncio.gather(*tasks, return_exceptions=True)

    def _on_change(self) -> None:
        """Read ruleset change notifications, and start a repair if our rules may be affected.

        That is so if our table changed, notifications were lost, or any chains or rules changed. A
        running repair task picks up the change instead.
        """
        change = self._watch.drain()
        self._own_table_changed |= change.overflowed or self._table in change.tables
        self._foreign_rules_changed |= bool(change.restructured_tables)
        if (self._own_table_changed or self._foreign_rules_changed) and self._repair_task is None:
            self._repair_task = asyncio.get_running_loop().create_task(self._run_repairs())

    async def _run_repairs(self) -> None:
        """Repair the firewall after a debounce delay, until no change is pending; log failures."""
        try:
            while self._own_table_changed or self._foreign_rules_changed:
                await asyncio.sleep(_DEBOUNCE_S)
                rewrite_tables, self._own_table_changed, self._foreign_rules_changed = (
                    self._own_table_changed,
                    False,
                    False,
                )
                await self._call(self._firewall.repair, rewrite_tables=rewrite_tables)
        except (OSError, SampanError):  # `_repair_unwatched` tries again
            log.exception(fields("firewall.repair_failed", table=self._table))
        finally:
            self._repair_task = None

    async def _repair_unwatched(self) -> None:
        """Call `Firewall.repair_unwatched` every `_POLL_INTERVAL_S`; log failures and continue."""
        while True:
            await asyncio.sleep(_POLL_INTERVAL_S)
            try:
                await self._call(self._firewall.repair_unwatched)
            except (OSError, SampanError):
                log.exception(fields("firewall.repair_failed", table=self._table))
