"""Run undo steps so that neither cancellation nor a failure keeps the others from running."""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from sampan.lib.concurrency.workers import await_completion

CLEANUP_TIMEOUT_S = 10.0

log = logging.getLogger(__name__)


async def run_shielded(action: Callable[[], Awaitable[object]], *, what: str) -> None:
    """Await `action()` even if the caller is being cancelled, for 10 s at most; log a failure.

    On timeout, the action is cancelled and not awaited. Work that hangs in a thread, such as an
    unmount, is left running. A cancellation of the caller is raised after the wait. `what` names
    the action in the log.
    """
    work = asyncio.ensure_future(_await_logging_errors(action, what))
    await await_completion(asyncio.ensure_future(asyncio.wait([work], timeout=CLEANUP_TIMEOUT_S)))
    if not work.done():
        log.error("cleanup timed out what=%s limit_s=%s", what, CLEANUP_TIMEOUT_S)
        work.cancel()


async def _await_logging_errors(action: Callable[[], Awaitable[object]], what: str) -> None:
    """Await the cleanup action, and log its failure under `what` instead of raising it."""
    try:
        await action()
    except Exception:
        log.exception("cleanup failed what=%s", what)


def call_logging_errors(action: Callable[..., object], *args: object, what: str) -> None:
    """Call `action(*args)`, and log its failure under the name `what` instead of raising it."""
    try:
        action(*args)
    except Exception:
        log.exception("cleanup failed what=%s", what)
