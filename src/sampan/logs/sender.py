"""The log sender: one process that delivers the queues (queue.py) of all remote log drivers.

    python -m sampan.logs.sender ROOT [CGROUP.PROCS ...]

Each queue has its own task and connection, so an unreachable receiver delays only its own
containers. A line leaves the queue once it is delivered; after a sender crash, the last batch may
arrive twice. An exited container's undeliverable queue is discarded after `RETENTION_S`, or when
the disk is nearly full.

Standard input is a socket to the daemon, which logs the reports sent over it. The sender outlives
the daemon while a container runs or a receiver accepts lines. `<root>/sender` names the newest
sender. The previous sender sees that and exits, which releases the lock on the root.
"""

import asyncio
import fcntl
import json
import os
import shutil
import socket
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, suppress
from pathlib import Path

from sampan.logs.destinations import Destination
from sampan.logs.queue import BATCH_BYTES, LogQueue, QueuedLine
from sampan.logs.remotes import REMOTE_DRIVERS

RETENTION_S = 24 * 3600
MIN_FREE_BYTES = 1 << 30
TICK_S = 0.2
POLL_INTERVAL_S = 5.0  # a killed monitor sends no wake-up
SHUTDOWN_GRACE_S = 2.0  # grace period for batches in flight at shutdown
_LOOKUP_THREADS = 1024  # so that hanging DNS lookups delay no other queue


class QueueDelivery:
    """Delivers one queue, with exponential backoff while its receiver fails."""

    def __init__(self, directory: Path, report: Callable[[str], None]) -> None:
        self.changed = asyncio.Event()
        self.is_failing = False
        self.is_sending = False
        self.is_stopped = False
        self.queue = LogQueue(directory)
        self._directory = directory
        self._report = report
        self._last_report = ""
        self._settings = b""
        self._driver = "log"
        self._destination: Destination | None = None
        self._backoff_s = 0.0

    async def run(self) -> None:
        """Deliver lines until stopped; remove the queue and return once it is finished.

        A queue is finished when it has no writer and is empty, or is undeliverable and expired.
        Closes the destination on exit.
        """
        try:
            while not self.is_stopped:
                self.changed.clear()
                settings, lines = self.queue.read()
                if lines:
                    if not await self._deliver(settings, lines) and self._discard_if_expired(
                        lines[-1]
                    ):
                        return
                elif self.queue.remove():
                    return
                else:
                    with suppress(TimeoutError):
                        async with asyncio.timeout(POLL_INTERVAL_S):
                            await self.changed.wait()
        finally:
            if self._destination is not None:
                await self._destination.close()

    async def _deliver(self, settings: bytes, lines: list[QueuedLine]) -> bool:
        """Send a batch and commit the delivered lines; return whether that succeeded.

        A destination with a flush interval first waits for a fuller batch, unless it is failing. On
        failure, sets `is_failing`, reports the error, closes the connection and sleeps for the
        backoff.
        """
        try:
            destination = await self._ensure_destination(settings)
            if destination.flush_interval_s and not self.is_failing:
                await self._await_batch(destination.flush_interval_s)
                lines = self.queue.read()[1]
            await self._send(destination, lines)
        except Exception as error:  # noqa: BLE001 - reported; must not stop other queues
            self.is_failing = True
            self._report_once(str(error) or "no answer")
            min_delay_s = 1.0
            max_delay_s = 30.0
            if self._destination is not None:
                await self._destination.close()
                min_delay_s, max_delay_s = self._destination.retry_delays_s
            self._backoff_s = max(min_delay_s, min(self._backoff_s * 2, max_delay_s))
            await asyncio.sleep(self._backoff_s)
            return False
        self.is_failing = False
        self._backoff_s = 0.0
        return True

    async def _ensure_destination(self, settings: bytes) -> Destination:
        """Return the destination for these JSON settings, replacing it if they changed."""
        if self._destination is None or settings != self._settings:
            if self._destination is not None:
                await self._destination.close()
            parsed_settings = json.loads(settings)
            self._driver = parsed_settings["driver"]
            self._destination = REMOTE_DRIVERS[self._driver].destination(
                parsed_settings, self._report_once
            )
            self._settings = settings
        return self._destination

    async def _await_batch(self, limit_s: float) -> None:
        """Wait until enough is queued for a request, the container exits, or `limit_s` passes."""
        deadline = time.monotonic() + limit_s
        min_bytes = min(BATCH_BYTES, json.loads(self._settings)["buffer_bytes"]) // 2
        while self.queue.count_unread_bytes() < min_bytes and self.queue.has_writer():
            if time.monotonic() > deadline:
                return
            await asyncio.sleep(TICK_S)

    async def _send(self, destination: Destination, lines: list[QueuedLine]) -> None:
        """Send the lines, and commit the queue's position as the destination takes them."""
        self.is_sending = True
        count = 0
        committed_at = time.monotonic()
        try:
            async with aclosing(destination.send(lines)) as delivered:
                async for line in delivered:
                    self.queue.position = line.end
                    if time.monotonic() - committed_at > TICK_S:  # a waiting monitor sees progress
                        self.queue.commit()
                        committed_at = time.monotonic()
                    if (count := count + 1) % 100 == 0:
                        await asyncio.sleep(0)
        finally:
            self.is_sending = False
            self.queue.commit()

    def _discard_if_expired(self, line: QueuedLine) -> bool:
        """Discard an exited container's queue if `line` is a day old or under 1 GiB is free.

        Reports the loss, and returns whether the queue was removed.
        """
        is_old = time.time() - line.time_ns / 1e9 > RETENTION_S
        is_due = is_old or shutil.disk_usage(self._directory).free < MIN_FREE_BYTES
        if is_due and self.queue.remove(force=True):
            self._report_once("the container has exited, and its last lines weren't delivered")
            return True
        return False

    def _report_once(self, text: str) -> None:
        """Report a problem to the daemon, unless it equals the previous report."""
        if text != self._last_report:
            self._last_report = text
            self._report(f"{self._directory.name} {self._driver}: {text}")


class LogSender:
    """Run a `QueueDelivery` for each queue below `root`."""

    def __init__(self, root: Path, report: Callable[[str], None]) -> None:
        self._root = root
        self._report = report
        self._running: dict[str, tuple[QueueDelivery, asyncio.Task[None]]] = {}

    @property
    def is_needed(self) -> bool:
        """True while a container writes to a queue, or a receiver takes lines."""
        try:
            return any(not d.is_failing or d.queue.has_writer() for d, _ in self._running.values())
        except FileNotFoundError:  # a queue has just been removed
            return True

    async def run(self, should_continue: Callable[[], bool]) -> None:
        """Deliver all queues until `should_continue`, polled every `TICK_S`, returns False.

        New queues are found by the `wake` FIFO and by scanning. On exit, all deliveries are
        stopped.
        """
        loop = asyncio.get_running_loop()
        wake_fd = os.open(self._root / "wake", os.O_RDWR | os.O_NONBLOCK)
        loop.add_reader(
            wake_fd, lambda: self._wake(set(os.read(wake_fd, 1 << 16).decode().split()))
        )
        try:
            while True:
                with suppress(FileNotFoundError):
                    self._wake({path.name for path in self._root.iterdir()} - self._running.keys())
                await asyncio.sleep(TICK_S)
                if not should_continue():
                    return
        finally:
            loop.remove_reader(wake_fd)
            os.close(wake_fd)
            await self._stop()

    def _wake(self, names: set[str]) -> None:
        """Notify the named queues' deliveries of new lines, starting those not yet running."""
        for name in names:
            if name in self._running:
                self._running[name][0].changed.set()
            elif (self._root / name).is_dir():
                delivery = QueueDelivery(self._root / name, self._report)
                self._running[name] = delivery, asyncio.create_task(self._deliver(name, delivery))

    async def _deliver(self, name: str, delivery: QueueDelivery) -> None:
        """Run a delivery; if its queue is unreadable, report that and delay the next attempt."""
        try:
            await delivery.run()
        except OSError as error:
            delivery.is_failing = True
            self._report(f"{name} the queue can't be read: {error}")
            await asyncio.sleep(POLL_INTERVAL_S)
        finally:
            del self._running[name]

    async def _stop(self) -> None:
        """Cancel all deliveries, giving those that are sending a short time to finish."""
        tasks = [task for _, task in self._running.values()]
        for delivery, task in self._running.values():
            delivery.is_stopped = True
            if not delivery.is_sending:
                task.cancel()
        if tasks:
            await asyncio.wait(tasks, timeout=SHUTDOWN_GRACE_S)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _serve(root: Path, daemon: socket.socket) -> None:
    """Deliver the log queues below `root` until replaced or no longer needed, then exit."""

    def report(text: str) -> None:
        with suppress(OSError):
            daemon.send(" ".join(text.split()).encode() + b"\n", socket.MSG_DONTWAIT)

    def should_continue() -> bool:
        try:
            if (root / "sender").readlink().name != str(os.getpid()):
                return False
            daemon.recv(1, socket.MSG_DONTWAIT)  # the daemon never writes, so this is EOF
        except BlockingIOError:
            return True
        except ConnectionResetError:
            pass
        except FileNotFoundError:
            return False
        return sender.is_needed

    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(_LOOKUP_THREADS))
    sender = LogSender(root, report)
    await sender.run(should_continue)
    os._exit(0)  # do not wait for DNS lookups


def main(root: Path, procs_files: list[str]) -> None:
    """Join the cgroups, take over from the previous sender, and deliver; never returns.

    Points `root/sender` at this process and waits for the lock on `root`. Failures to join a cgroup
    or to set the process name are ignored.
    """
    for procs_file in procs_files:
        with suppress(OSError):
            Path(procs_file).write_text("0")
    with suppress(OSError):
        Path("/proc/self/comm").write_text("sampan-logs")
    temp_link = root / f"sender.{os.getpid()}"
    temp_link.unlink(missing_ok=True)
    temp_link.symlink_to(str(os.getpid()))
    temp_link.rename(root / "sender")
    fcntl.flock(os.open(root, os.O_RDONLY | os.O_DIRECTORY), fcntl.LOCK_EX)
    asyncio.run(_serve(root, socket.socket(fileno=0)))


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:])
