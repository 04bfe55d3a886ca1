"""Two leaders at once, as there are for a moment when the lead changes.

Each has a replica of its own that is a little behind, and writes that take their time are judged by
what is true then.
"""

import asyncio
from contextlib import asynccontextmanager

from sampan.lib.concurrency.tasks import background_tasks
from sampan.swarm.components import make_components
from sampan.swarm.store.interface import StoreAction
from sampan.swarm.store.tables import Tables
from sampan.swarm.store.watch import Watchers


class Replica:
    """See store.interface.Store; `behind_s` behind the real one."""

    max_changes = 4096

    def __init__(self, store, behind_s, write_s):
        self._store = store
        self._behind_s = behind_s
        self._write_s = write_s
        self._watchers = Watchers()
        self._grew = asyncio.Event()
        self.tables = Tables()
        self.tables.revision = store.tables.revision
        for item in store.tables.iter_objects():
            self.tables.put(item)

    async def run(self):
        with self._store.watch() as commits:
            async for commit in commits:
                asyncio.get_running_loop().call_later(self._behind_s, self._take, commit)

    def _take(self, commit):
        for event in commit.events:
            if event.action is StoreAction.REMOVED:
                self.tables.drop(event.item.KIND, event.item.id)
            else:
                self.tables.put(event.item)
        self.tables.revision = commit.revision
        self._watchers.publish(commit)
        grew, self._grew = self._grew, asyncio.Event()
        grew.set()

    async def apply(self, *changes):
        """Returns when this replica has it, too."""
        await asyncio.sleep(self._write_s)
        revision = await self._store.apply(*changes)
        while self.tables.revision < revision:
            await self._grew.wait()
        return revision

    async def refresh(self):
        await asyncio.sleep(self._behind_s)

    def watch(self):
        return self._watchers.watch()


@asynccontextmanager
async def two_leaders(swarm, behind_s=0.01, write_s=0.04):
    """In place of the swarm's one."""
    swarm.end_leader()
    async with background_tasks() as group:
        for number in range(2):
            replica = Replica(swarm.store, behind_s, write_s * (1 + number / 10))
            group.create_task(replica.run())
            for part in make_components(replica, swarm.clock):
                group.create_task(part.run())
        await asyncio.sleep(0.01)
        yield
