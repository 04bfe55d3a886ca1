"""Let automatic updates replace only one container at a time, across all projects.

An update stalls while its container is paused, possibly forever, so it does not block others.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from sampan.engine.containers.registry import ContainerRegistry

POLL_INTERVAL_S = 0.1


class ReplacementThrottle:
    def __init__(self, registry: ContainerRegistry) -> None:
        self._registry = registry
        self._replacing: set[str] = set()  # the IDs of the old containers

    @asynccontextmanager
    async def acquire(self, identifier: str) -> AsyncIterator[None]:
        """Wait until all other replacements have finished or are paused, then hold the slot."""
        while not all(map(self._is_paused, self._replacing)):  # noqa: ASYNC110 - no event says so
            await asyncio.sleep(POLL_INTERVAL_S)
        self._replacing.add(identifier)
        try:
            yield
        finally:
            self._replacing.discard(identifier)

    def _is_paused(self, identifier: str) -> bool:
        """Return whether a container that is being replaced, or its successor, is paused."""
        old = self._registry.find(identifier)
        versions = [old, *self._registry.list_counterparts(old.id)] if old else []
        return any(container.state.paused for container in versions)
