"""Alert receivers and their message queues.

Receivers are stored in `alerts.json`, which a restore may replace at any time. Each receiver has
its own delivery task, so an unreachable one delays no other. Delivery is at least once: a daemon
that is killed before it dequeues a delivered message sends it again, with the same `id`.

The backup webhook is also a receiver. It is part of the backup settings, and gets only backup
failures.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
from msgspec import field

from sampan.engine.containers.live import BackgroundTasks
from sampan.errors import AlreadyExists, InvalidArgument, NotFound, SampanError, Unavailable
from sampan.lib.atomicfile import write_atomic
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.lib.structs import Collaborator
from sampan.lib.text.textfile import decode_text
from sampan.recorder import alert_formats
from sampan.recorder.delivery import (
    AlertReceiver,
    DeliveryRefused,
    check_receiver,
    explain_risk,
    send,
)
from sampan.recorder.messages import TEST, QueuedMessage, make_notice
from sampan.recorder.swarm.watch import SendAlert
from sampan.wire.recorder.records import ReceiverView

log = logging.getLogger(__name__)

HEARTBEAT_S = 45.0  # Uptime Kuma expects one every 60 s, by default
FIRST_RETRY_S = 2.0
_LAST_RETRY_S = 120.0
_GRACE_S = 3.0
MOST_WAITING = 500  # for each receiver; the oldest are dropped
_KEY = "\n"  # the prefix of message keys; no subject starts with it


def is_message_key(key: str) -> bool:
    return key.startswith(_KEY)


class Alerts(Collaborator):
    """The receivers and their queues. Calls `on_change` when `queued` must be stored again."""

    path: Path
    workers: Workers
    background: BackgroundTasks
    on_change: Callable[[], None]
    read_backup_webhook: Callable[[], Awaitable[str]]
    send_once: Callable[[str, QueuedMessage, SendAlert], Awaitable[bool]]  # see swarm/alerts.py
    waiting: dict[str, QueuedMessage] = field(default_factory=dict)  # by receiver, oldest first
    _receivers: dict[str, AlertReceiver] = field(default_factory=dict)
    _backup_webhook: list[AlertReceiver] = field(default_factory=list)  # none or one
    _errors: dict[str, str] = field(default_factory=dict)
    _refusals: dict[str, str] = field(default_factory=dict)
    _senders: dict[str, asyncio.Task[None]] = field(default_factory=dict)
    _editing: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def reread(self) -> None:
        """Read the receivers; if their file is damaged, keep the current receivers."""
        with suppress(Unavailable):  # `status` reports the error
            async with self._editing:
                self._use(await self._load())

    async def _load(self) -> list[AlertReceiver]:
        """Read the backups' webhook, and return the other receivers. Raises Unavailable."""
        with suppress(SampanError, OSError, msgspec.DecodeError):  # backups report the error
            url = await self.read_backup_webhook()
            self._backup_webhook[:] = [AlertReceiver(url, form=alert_formats.BACKUP)] if url else []
        return await self.workers.run(self._read)

    def _read(self) -> list[AlertReceiver]:
        try:
            return msgspec.json.decode(
                decode_text(self.path.read_bytes()), type=list[AlertReceiver]
            )
        except FileNotFoundError:
            return []
        except (OSError, ValueError, msgspec.DecodeError) as error:
            raise Unavailable(f"can't read the receivers in {self.path}: {error}") from error

    def _use(self, receivers: Sequence[AlertReceiver]) -> None:
        """Replace the receivers; drop the queues and cancel the tasks of removed receivers."""
        self._receivers = {
            receiver.id: receiver for receiver in (*receivers, *self._backup_webhook)
        }
        for key in [key for key in self.waiting if key.split()[0] not in self._receivers]:
            del self.waiting[key]
        for gone in self._senders.keys() - self._receivers.keys():
            self._senders.pop(gone).cancel()
            self._errors.pop(gone, None)

    async def _store(self, receivers: Sequence[AlertReceiver]) -> None:
        await self.workers.run(write_atomic, self.path, msgspec.json.encode(receivers))
        self._use(receivers)
        self.on_change()

    async def add(self, receiver: AlertReceiver) -> ReceiverView:
        """Add a receiver. Raises InvalidArgument, Unsupported (no Apprise) and AlreadyExists."""
        await check_receiver(receiver)
        risk = await explain_risk(receiver)
        async with self._editing:
            known = await self._load()
            if any(other.id == receiver.id for other in known):
                raise AlreadyExists(f"{receiver.address} is already a receiver: {receiver.id}")
            await self._store([*known, receiver])
        return msgspec.structs.replace(self._describe(receiver), Warning=risk)

    async def remove(self, text: str) -> None:
        """Remove a receiver, by id or URL, and its queued messages.

        Raises NotFound, or InvalidArgument for the backup webhook.
        """
        async with self._editing:
            known = await self._load()
            if any(text.strip() == webhook.id for webhook in self._backup_webhook):
                raise InvalidArgument(
                    "that is the backups' webhook", hint="`sampan backup --webhook ''` removes it"
                )
            gone = _choose(known, text)
            await self._store([receiver for receiver in known if receiver not in gone])

    async def describe(self) -> list[ReceiverView]:
        """Return the receivers. Raises Unavailable."""
        receivers = await self._load()
        return list(map(self._describe, receivers + self._backup_webhook))

    def _describe(self, receiver: AlertReceiver) -> ReceiverView:
        return ReceiverView(
            Id=receiver.id,
            Kind=receiver.kind,
            Address=receiver.address,
            Waiting=len(self._list_keys(receiver)),
            Error=self._errors.get(receiver.id, ""),
            Refusal=self._refusals.get(receiver.id, ""),
        )

    async def test(self, text: str) -> list[ReceiverView]:
        """Send a message to one receiver or to all, now; return each result.

        The backups' webhook expects only failures, so it is tried only if it is named.
        """
        receivers = await self._load()
        message = make_notice("this is a test of Sampan's alerts", TEST)
        chosen = _choose(receivers + self._backup_webhook, text) if text else receivers
        for receiver in chosen:
            self._refusals.pop(receiver.id, None)
        await asyncio.gather(*(self._try(receiver, message) for receiver in chosen))
        return list(map(self._describe, chosen))

    async def has_receivers(self) -> bool:
        """Reload the receivers, and return whether any of them gets alerts."""
        await self.reread()
        return any(receiver.gets_alerts for receiver in self._receivers.values())

    def put(self, message: QueuedMessage) -> None:
        """Queue a message for each receiver. `start_delivery` sends it, once it has been stored."""
        for receiver in self._receivers.values():
            if receiver.gets_alerts:
                self._queue(receiver, message)

    async def put_backup_failure(self, message: QueuedMessage) -> None:
        """Queue a message for the backups' webhook, if they have one."""
        await self.reread()
        for receiver in self._backup_webhook:
            self._receivers[receiver.id] = receiver  # also while alerts.json is damaged
            self._queue(receiver, message)

    def _queue(self, receiver: AlertReceiver, message: QueuedMessage) -> None:
        """Queue a message, dropping the receiver's oldest beyond MOST_WAITING."""
        self.waiting[f"{_KEY}{receiver.id} {message.id}"] = message
        for key in self._list_keys(receiver)[:-MOST_WAITING]:
            del self.waiting[key]

    def drop_foreign_text(self, is_doomed: Callable[[str], bool]) -> None:
        """Remove the output of the containers whose id `is_selected` from the queued messages."""
        for key, message in self.waiting.items():
            if message.container is None or (message.container and is_doomed(message.container)):
                self.waiting[key] = message.drop_foreign_text()

    def deliver(self) -> None:
        """Start a task for each receiver that has work and no task."""
        for key, receiver in self._receivers.items():
            is_idle = key not in self._senders or self._senders[key].done()
            if is_idle and (receiver.is_heartbeat or self._list_keys(receiver)):
                self._senders[key] = self.background.spawn(self._serve(receiver), what="alerts")

    def _list_keys(self, receiver: AlertReceiver) -> list[str]:
        prefix = _KEY + receiver.id
        return [key for key in self.waiting if key.startswith(prefix)]

    async def _serve(self, receiver: AlertReceiver) -> None:
        """Send heartbeats until cancelled, or drain the queue with exponential backoff."""
        while receiver.is_heartbeat:
            await asyncio.gather(self._try(receiver, None), asyncio.sleep(HEARTBEAT_S))
        pause_s = 0.0
        while keys := self._list_keys(receiver):
            attempt = asyncio.ensure_future(self._send_next(receiver, keys[0]))
            try:
                is_done = await asyncio.shield(attempt)
            finally:  # at shutdown, let a fast delivery finish to avoid a duplicate
                await asyncio.wait([attempt], timeout=_GRACE_S)
                attempt.cancel()
            pause_s = 0 if is_done else min(2 * pause_s or FIRST_RETRY_S, _LAST_RETRY_S)
            await asyncio.sleep(pause_s)

    async def _send_next(self, receiver: AlertReceiver, key: str) -> bool:
        """Send a message; dequeue it and return True if delivered or permanently refused."""
        message = self.waiting.get(key)
        if message is None:
            return True
        if not await self.send_once(receiver.id, message, partial(self._send, receiver, message)):
            return False
        self.waiting.pop(key, None)
        self.on_change()
        return True

    async def _send(self, receiver: AlertReceiver, message: QueuedMessage) -> bool:
        """Send a message. Return False if it must be retried later.

        A message that is refused is retried immediately, without the container's output.
        """
        error = await self._try(receiver, message)
        if isinstance(error, DeliveryRefused):
            plain = message.drop_foreign_text()
            if plain.text != message.text:
                error = await self._try(receiver, plain)
        if isinstance(error, DeliveryRefused) and error.is_final:
            self._refusals[receiver.id] = error.message
            return True
        return error is None

    async def _try(self, to: AlertReceiver, message: QueuedMessage | None) -> SampanError | None:
        """Send a message or a heartbeat once; remember and return the failure."""
        try:
            await send(to, message, self.workers)
        except SampanError as error:
            if self._errors.get(to.id) != error.message:
                log.warning(fields("alert.not_delivered", to=to.address, why=error.message))
            self._errors[to.id] = error.message
            return error
        self._errors.pop(to.id, None)
        return None


def _choose(receivers: Sequence[AlertReceiver], text: str) -> list[AlertReceiver]:
    """Return the receivers with this id or URL. Raises NotFound."""
    matches = [receiver for receiver in receivers if text.strip() in {receiver.id, receiver.url}]
    if not matches:
        raise NotFound("no such receiver", hint="`sampan alerts ls` shows their ids")
    return matches
