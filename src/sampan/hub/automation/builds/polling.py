"""Polling of sources whose git server sends no webhooks to the hub.

Each poll compares all refs with those of the last one, which are in the database, so a restart
misses nothing. The first poll only records them, so that linking doesn't build every old tag.
"""

import asyncio
import logging
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from weakref import WeakValueDictionary

from msgspec import field
from sqlalchemy import Connection

from sampan.errors import SampanError
from sampan.hub.automation.builds import queue, sources
from sampan.hub.automation.builds.checkout import Checkout
from sampan.hub.automation.builds.queue import Trigger
from sampan.hub.automation.builds.remotes import parse_remote
from sampan.hub.automation.builds.rules import SourceRef, list_matches, parse_ref
from sampan.hub.automation.builds.sources import GitBuildSource
from sampan.hub.automation.encryption import SecretCipher
from sampan.hub.automation.rights import explain_lost_access
from sampan.hub.db.engine import HubDatabase
from sampan.lib.concurrency.tasks import TaskGroup, run_periodically
from sampan.lib.structs import BaseComponent

log = logging.getLogger(__name__)

CHECK_INTERVAL_S = 10.0
POLL_TIMEOUT_S = 120
MAX_CONCURRENT = 64
MAX_PER_HOST = 4


def enqueue_matching(
    connection: Connection, repository_id: int, ref: SourceRef, commit: str, trigger: Trigger
) -> list[int]:
    """Queue a build for each automatic rule that matches the ref, and return the ids.

    A poll skips a commit if the tag's newest build already has it and did not fail.
    """
    rules = [rule for rule in sources.list_rules(connection, repository_id) if rule.autobuild]
    return [
        queue.enqueue(connection, repository_id, ref, rule, tag, trigger=trigger, commit=commit)
        for rule, tag in list_matches(rules, ref)
        if trigger is not Trigger.POLL
        or not queue.is_up_to_date(connection, repository_id, ref, rule, tag, commit=commit)
    ]


class Poller(BaseComponent):
    database: HubDatabase
    cipher: SecretCipher
    checkout: Checkout
    scratch: Path
    on_queued: Callable[[], None]
    clock_ns: Callable[[], int] = time.time_ns
    _semaphore: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(MAX_CONCURRENT))
    _host_semaphores: WeakValueDictionary[str, asyncio.Semaphore] = field(
        default_factory=WeakValueDictionary
    )
    _in_progress: set[int] = field(default_factory=set)  # repository IDs

    async def run(self) -> None:
        """Poll each source in its own task when it becomes due, until cancelled."""
        async with TaskGroup() as tasks:
            start = partial(self.start_due, tasks)
            await run_periodically(
                start, interval_s=CHECK_INTERVAL_S, error_message="sources not polled"
            )

    async def start_due(self, tasks: TaskGroup) -> None:
        """Start a task for each source that is due and isn't being polled."""
        now = self.clock_ns()
        in_progress = set(self._in_progress)
        for source in await self.database.read(sources.list_due, now_ns=now):
            if source.repository_id not in in_progress:
                self._in_progress.add(source.repository_id)
                tasks.create_task(self._poll_once(source))

    async def _poll_once(self, source: GitBuildSource) -> None:
        """Poll the source, log any failure, and mark the source as no longer busy."""
        try:
            await self._poll(source)
        except Exception:  # keep the task group alive: the source remains due
            log.exception("poll not recorded repository=%s", source.repository_id)
        finally:
            self._in_progress.discard(source.repository_id)

    async def _poll(self, source: GitBuildSource) -> None:
        """Fetch the source's refs, record the poll, and queue builds for refs that moved.

        A fetch failure or a holder's lost access is stored as the poll's error and leaves the known
        refs unchanged. Calls `on_queued` if builds were queued.
        """
        error = ""
        refs = {}
        try:
            refs = await self._fetch_refs(source)
        except TimeoutError:
            error = f"no answer within {POLL_TIMEOUT_S} s"
        except SampanError as failure:
            error = failure.message
        except Exception:  # one failing source must not affect the others
            log.exception("source not polled repository=%s", source.repository_id)
            error = "internal error; see the hub's log for details"
        now = self.clock_ns()

        def record_poll(connection: Connection) -> list[int]:
            # If the holder lost permission, keep the old refs, so that changes are built after
            # another account takes over the source.
            poll_error = error or explain_lost_access(
                connection, source.linked_by, source.repository_id
            )
            sources.record_poll(connection, source.repository_id, now, poll_error)
            return [] if poll_error else _enqueue_changed(connection, source.repository_id, refs)

        if await self.database.write(record_poll):
            self.on_queued()

    async def _fetch_refs(self, source: GitBuildSource) -> dict[str, str]:
        """List the source's refs under the concurrency limits. May raise TimeoutError."""
        remote = parse_remote(source.url, self.checkout.directories)
        key = self.cipher.decrypt(source.deploy_key) if source.deploy_key else ""
        host_semaphore = self._host_semaphores.setdefault(
            remote.host, asyncio.Semaphore(MAX_PER_HOST)
        )
        async with host_semaphore, self._semaphore, asyncio.timeout(POLL_TIMEOUT_S):
            with tempfile.TemporaryDirectory(prefix="poll-", dir=self.scratch) as scratch:
                return await self.checkout.list_refs(remote, Path(scratch), key=key)


def _enqueue_changed(connection: Connection, repository_id: int, refs: dict[str, str]) -> list[int]:
    """Store the refs, queue builds for new and moved refs, and return the IDs.

    Queues nothing if no refs were known before, as on the first poll.
    """
    # An empty repository is stored as an unborn HEAD, so that its first push is a change.
    refs = refs or {"HEAD": ""}
    previous = sources.read_known_refs(connection, repository_id)
    if refs != previous:
        sources.set_refs(connection, repository_id, refs)
    build_ids: list[int] = []
    for name, commit in refs.items():
        ref = parse_ref(name)
        if previous and ref is not None and previous.get(name) != commit:
            build_ids += enqueue_matching(connection, repository_id, ref, commit, Trigger.POLL)
    return build_ids
