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

_SETTLE_S = 0.2  # wait for the rest of a foreign change
_SILENT_CHECK_S = 30.0

Call = Callable[..., Awaitable[Any]]  # runs a function on the networking thread


class RuleRepairs:
    def __init__(self, *, table: str, watch: RulesetWatch, firewall: Firewall, call: Call) -> None:
        self._table = table
        self._watch = watch
        self._firewall = firewall
        self._call = call
        self._repair: asyncio.Task[None] | None = None
        self._silent: asyncio.Task[None] | None = None
        self._damaged = False  # others changed our table
        self._rearranged = False  # others changed chains or rules of theirs

    def start(self) -> None:
        loop = asyncio.get_running_loop()
        loop.add_reader(self._watch.fileno(), self._on_change)
        self._silent = loop.create_task(self._repair_unwatched())

    async def aclose(self) -> None:
        """Stop watching, and wait for a running repair. The watch's socket stays open."""
        asyncio.get_running_loop().remove_reader(self._watch.fileno())
        if self._silent:
            self._silent.cancel()
        tasks = [task for task in (self._repair, self._silent) if task]
        await asyncio.gather(*tasks, return_exceptions=True)

    def _on_change(self) -> None:
        """Read the ruleset's change notifications, and start a repair if our rules may be affected."""
        change = self._watch.drain()
        self._damaged |= change.lost_notices or self._table in change.tables
        self._rearranged |= bool(change.structure)
        if (self._damaged or self._rearranged) and self._repair is None:
            self._repair = asyncio.get_running_loop().create_task(self._put_right())

    async def _put_right(self) -> None:
        """Repair the firewall after a debounce delay, until no change is pending; log failures."""
        try:
            while self._damaged or self._rearranged:
                await asyncio.sleep(_SETTLE_S)
                own, self._damaged, self._rearranged = self._damaged, False, False
                await self._call(self._firewall.repair, own=own)
        except (OSError, SampanError):  # `_repair_unwatched` tries again
            log.exception(fields("firewall.repair_failed", table=self._table))
        finally:
            self._repair = None

    async def _repair_unwatched(self) -> None:
        """Periodically repair the firewall rules whose changes send no notifications."""
        while True:
            await asyncio.sleep(_SILENT_CHECK_S)
            try:
                await self._call(self._firewall.repair_unwatched)
            except (OSError, SampanError):
                log.exception(fields("firewall.repair_failed", table=self._table))
