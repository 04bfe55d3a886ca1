"""Keep a copy of every built image that the swarm needs on this manager.

An image that no registry has would otherwise be lost with the manager that built it. Copies are
made one at a time, and no deploy depends on them. A failure is logged once and retried.
"""

import asyncio
import logging
from collections.abc import Iterable
from contextlib import suppress

from sampan.daemon.tasks.image_layers import DESCRIBE_IMAGE, LayerQuery
from sampan.daemon.tasks.images import SharedImages
from sampan.errors import SampanError, Unavailable
from sampan.lib.log import fields
from sampan.swarm.concurrency import run_until_first
from sampan.swarm.model import Node, Task
from sampan.swarm.node.role_factories import ManagerContext
from sampan.swarm.peer.methods import PeerMethod
from sampan.swarm.peer.server import MANAGERS
from sampan.swarm.retained_images import list_retained_images
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import Store

log = logging.getLogger(__name__)

MIN_INTERVAL_S = 0.5  # batches the changes of a deploy
RETRY_INTERVAL_S = 5.0
SECOND_COPY_TIMEOUT_S = 60.0
CHECK_INTERVAL_S = 300.0  # a user may remove an image

COPY_IMAGE = PeerMethod("/images/copy", LayerQuery, str, MANAGERS, timeout_s=900)


class ImageCopies:
    """A component of every manager."""

    def __init__(self, store: Store, images: SharedImages) -> None:
        self._store = store
        self._images = images
        self._changed = asyncio.Event()
        self._failures: dict[str, str] = {}  # by image ID

    async def run(self) -> None:
        await run_until_first(self._watch(), self._copy_forever())

    async def _watch(self) -> None:
        with self._store.watch() as commits:
            async for commit in commits:
                if not all(isinstance(event.item, Task) for event in commit.events):
                    self._changed.set()

    async def _copy_forever(self) -> None:
        """Copy after each change, and after failures at growing intervals."""
        delay_s = RETRY_INTERVAL_S
        while True:
            await asyncio.sleep(MIN_INTERVAL_S)
            self._changed.clear()
            await self._copy_missing()
            with suppress(TimeoutError):
                async with asyncio.timeout(delay_s if self._failures else CHECK_INTERVAL_S):
                    await self._changed.wait()
            is_retry = not self._changed.is_set()
            delay_s = min(2 * delay_s, CHECK_INTERVAL_S) if is_retry else RETRY_INTERVAL_S

    async def _copy_missing(self) -> None:
        failures = {}
        for image_id, tag in list_retained_images(self._store.tables).items():
            failure = await self._images.fetch_by_id(LayerQuery(image=image_id), tag)
            if await self._images.has_image(image_id):
                continue
            failures[image_id] = failure or "no manager has it"
            if image_id not in self._failures:
                log.warning(fields("image.not_copied", id=image_id, why=failures[image_id]))
        self._failures = failures


async def await_second_copies(context: ManagerContext, image_ids: Iterable[str]) -> bool:
    """Wait up to a minute until two managers have each retained image; return whether they do.

    Returns True at once if only one manager is up.
    """
    with suppress(TimeoutError):
        async with asyncio.timeout(SECOND_COPY_TIMEOUT_S):
            for image_id in image_ids:
                while not await _has_second_copy(context, image_id):  # noqa: ASYNC110 - remote
                    await asyncio.sleep(MIN_INTERVAL_S)
            return True
    return False


async def copy_to_managers(context: ManagerContext, image_id: str) -> None:
    """Have every live manager fetch an image that no service uses yet. Raises Unavailable."""

    async def request_copy(address: str) -> str:
        try:
            return await context.client.call(address, COPY_IMAGE, LayerQuery(image=image_id))
        except SampanError as error:
            return error.message

    failures = await asyncio.gather(*map(request_copy, _list_live_managers(context)))
    if any(failures):
        raise Unavailable("; ".join(filter(None, failures)))


def _list_live_managers(context: ManagerContext) -> list[str]:
    return [
        node.manager.addr
        for node in context.store.tables.all(Node)
        if node.manager and node.status.state != NodeState.DOWN
    ]


async def _has_second_copy(context: ManagerContext, image_id: str) -> bool:
    addresses = _list_live_managers(context)
    copies = 0
    for address in addresses:
        with suppress(SampanError):
            await context.client.call(address, DESCRIBE_IMAGE, LayerQuery(image=image_id))
            copies += 1
    return copies > 1 or len(addresses) < 2
