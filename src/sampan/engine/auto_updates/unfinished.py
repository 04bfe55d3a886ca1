"""Keep the releases that a project has begun to install, and report those left half installed.

A release is stored before its first step, so a killed daemon loses none. It is forgotten when the
project is whole again (mixture.py). While its installation goes on, it is no problem yet.
"""

import asyncio
import math
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager

import msgspec
from msgspec import field
from msgspec.structs import replace

from sampan.engine.auto_updates.mixture import (
    BegunRelease,
    describe_mixture,
    find_mixture,
    is_settled,
)
from sampan.engine.auto_updates.project import ProjectReplicas
from sampan.engine.containers.record import Container
from sampan.engine.findings import ProblemFinding
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import Collaborator
from sampan.store.metadata import Documents
from sampan.wire.replacement import ProjectChange

RESUME_S = 180.0  # in which a new daemon goes on with an installation, before it is reported
KEPT_S = 90 * 86400  # for a project that isn't mixed, but has services that are gone or stopped


class UnfinishedReleases(Collaborator, kw_only=True):
    """`list_changes` returns a project's history, with the failed changes."""

    documents: Documents
    workers: Workers
    list_lasting: Callable[[], Sequence[Container]]
    list_changes: Callable[[str], Sequence[ProjectChange]]
    _begun: dict[str, BegunRelease] = field(default_factory=dict)  # by group
    _underway_until_s: dict[str, float] = field(default_factory=dict)
    _writing: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def load(self) -> None:
        for group, body in await self.workers.run(self.documents.all):
            self._begun[group] = msgspec.json.decode(body, type=BegunRelease)
            self._underway_until_s[group] = time.monotonic() + RESUME_S

    @asynccontextmanager
    async def installing(self, group: str, begun: BegunRelease) -> AsyncIterator[None]:
        """Store a release for the block that installs it; forget it if the project ends whole."""
        self._underway_until_s[group] = math.inf
        try:
            await self._store(group, self._join_earlier(group, begun))
            yield
        finally:
            del self._underway_until_s[group]
        await self._review(group)

    def _join_earlier(self, group: str, begun: BegunRelease) -> BegunRelease:
        """Add the group's earlier release, if that is still half installed."""
        earlier = self._begun.get(group)
        if earlier is None or not find_mixture(earlier, self._list_replicas(earlier)):
            return begun
        older = [image for image in earlier.images if image not in begun.images]
        return replace(
            earlier,
            tag=begun.tag,
            images=[*older, *begun.images],
            formers=begun.formers | earlier.formers,
            migrations=sorted({*earlier.migrations, *begun.migrations}),
            waiting=begun.waiting,
        )

    async def note_failed_migration(self, group: str, put_back: Container) -> None:
        if begun := self._begun.get(group):
            await self._store(group, replace(begun, failed_migration=put_back.id))

    async def list_findings(self) -> list[ProblemFinding]:
        findings = [await self._review(group) for group in list(self._begun)]
        return [finding for finding in findings if finding]

    async def _review(self, group: str) -> ProblemFinding | None:
        """Return the group's problem, or else forget its release if that is settled."""
        begun = self._begun.get(group)
        if begun is None:
            return None
        replicas = self._list_replicas(begun)
        is_underway = time.monotonic() < self._underway_until_s.get(group, 0)
        mixture = find_mixture(begun, replicas)
        if mixture is None:
            is_stale = time.time() > begun.begun_s + KEPT_S
            if not is_underway and (is_stale or is_settled(begun, replicas)):
                await self._store(group, None)
            return None
        is_held_up = any(replica.state.paused for replica in mixture.behind)
        if is_underway and not is_held_up and not begun.is_reported:
            return None
        if not begun.is_reported:  # from now on a further attempt doesn't hide the problem
            await self._store(group, replace(begun, is_reported=True))
        return describe_mixture(begun, mixture, self.list_changes(begun.project))

    def _list_replicas(self, begun: BegunRelease) -> list[Container]:
        return ProjectReplicas(begun.project, self.list_lasting()).replicas

    async def _store(self, group: str, begun: BegunRelease | None) -> None:
        if begun is None:
            del self._begun[group]
        else:
            self._begun[group] = begun
        async with self._writing:
            if newest := self._begun.get(group):
                await self.workers.run(self.documents.put, group, msgspec.json.encode(newest))
            else:
                await self.workers.run(self.documents.remove, group)
