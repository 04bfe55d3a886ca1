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
from sampan.lib.structs import BaseComponent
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

HEARTBEAT_INTERVAL_S = 45.0  # Uptime Kuma expects one every 60 s, by default
MIN_RETRY_DELAY_S = 2.0
_MAX_RETRY_DELAY_S = 120.0
_SHUTDOWN_GRACE_S = 3.0
MAX_QUEUED_MESSAGES = 500  # for each receiver; the oldest are dropped
_KEY_PREFIX = "\n"  # the prefix of message keys; no subject starts with it


def is_message_key(key: str) -> bool:
    return key.startswith(_KEY_PREFIX)


class Alerts(BaseComponent):
    """The receivers and their queues. Calls `on_change` when `queued` must be stored again."""

    path: Path
    workers: Workers
    background: BackgroundTasks
    on_change: Callable[[], None]
    read_backup_webhook: Callable[[], Awaitable[str]]
    send_once: Callable[[str, QueuedMessage, SendAlert], Awaitable[bool]]  # see swarm/alerts.py
    queued: dict[str, QueuedMessage] = field(default_factory=dict)  # by receiver, oldest first
    _receivers: dict[str, AlertReceiver] = field(default_factory=dict)
    _backup_webhook: list[AlertReceiver] = field(default_factory=list)  # none or one
    # By receiver ID: the last delivery error, and the last permanent rejection.
    _errors: dict[str, str] = field(default_factory=dict)
    _refusals: dict[str, str] = field(default_factory=dict)
    _senders: dict[str, asyncio.Task[None]] = field(default_factory=dict)
    _edit_lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def reload(self) -> None:
        """Read the receivers, dropping removed ones' queues; a damaged file changes nothing."""
        with suppress(Unavailable):  # `status` reports the error
            async with self._edit_lock:
                self._set_receivers(await self._load())

    async def _load(self) -> list[AlertReceiver]:
        """Refresh the cached backup webhook, and return the receivers of alerts.json.

        Errors in reading the webhook are ignored. Raises Unavailable for a damaged file.
        """
        with suppress(SampanError, OSError, msgspec.DecodeError):  # backups report the error
            url = await self.read_backup_webhook()
            self._backup_webhook[:] = (
                [AlertReceiver(url, alert_format=alert_formats.BACKUP)] if url else []
            )
        return await self.workers.run(self._read_file)

    def _read_file(self) -> list[AlertReceiver]:
        """Return the stored receivers, or [] without a file. Raises Unavailable if damaged."""
        try:
            return msgspec.json.decode(
                decode_text(self.path.read_bytes()), type=list[AlertReceiver]
            )
        except FileNotFoundError:
            return []
        except (OSError, ValueError, msgspec.DecodeError) as error:
            raise Unavailable(f"can't read the receivers in {self.path}: {error}") from error

    def _set_receivers(self, receivers: Sequence[AlertReceiver]) -> None:
        """Use these receivers and the backup webhook; drop the queues and tasks of all others."""
        self._receivers = {
            receiver.id: receiver for receiver in (*receivers, *self._backup_webhook)
        }
        for key in [key for key in self.queued if key.split()[0] not in self._receivers]:
            del self.queued[key]
        for removed_id in self._senders.keys() - self._receivers.keys():
            self._senders.pop(removed_id).cancel()
            self._errors.pop(removed_id, None)

    async def _store(self, receivers: Sequence[AlertReceiver]) -> None:
        """Write the receivers to their file, apply them, and call `on_change`."""
        await self.workers.run(write_atomic, self.path, msgspec.json.encode(receivers))
        self._set_receivers(receivers)
        self.on_change()

    async def add(self, receiver: AlertReceiver) -> ReceiverView:
        """Store a receiver and return its view, with a warning if its password is at risk.

        Raises InvalidArgument, Unsupported (no Apprise) and AlreadyExists.
        """
        await check_receiver(receiver)
        risk = await explain_risk(receiver)
        async with self._edit_lock:
            existing = await self._load()
            if any(other.id == receiver.id for other in existing):
                raise AlreadyExists(f"{receiver.address} is already a receiver: {receiver.id}")
            await self._store([*existing, receiver])
        return msgspec.structs.replace(self._describe(receiver), Warning=risk)

    async def remove(self, text: str) -> None:
        """Remove a receiver, by id or URL, and its queued messages.

        Raises NotFound, or InvalidArgument for the backup webhook.
        """
        async with self._edit_lock:
            existing = await self._load()
            if any(text.strip() == webhook.id for webhook in self._backup_webhook):
                raise InvalidArgument(
                    "that is the backups' webhook", hint="`sampan backup --webhook ''` removes it"
                )
            removed = _match_receivers(existing, text)
            await self._store([receiver for receiver in existing if receiver not in removed])

    async def describe(self) -> list[ReceiverView]:
        """Reread and return the receivers, including the backup webhook. Raises Unavailable."""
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
        """Send a test message now to the receiver with this id or URL, or to all for "".

        Returns their views, which hold any error; clears earlier refusals. The backups' webhook
        expects only failures, so it is tried only if it is named. Raises NotFound.
        """
        receivers = await self._load()
        message = make_notice("this is a test of Sampan's alerts", TEST)
        selected = _match_receivers(receivers + self._backup_webhook, text) if text else receivers
        for receiver in selected:
            self._refusals.pop(receiver.id, None)
        await asyncio.gather(*(self._try_send(receiver, message) for receiver in selected))
        return list(map(self._describe, selected))

    async def has_receivers(self) -> bool:
        """Reload the receivers, and return whether any of them gets alerts."""
        await self.reload()
        return any(receiver.gets_alerts for receiver in self._receivers.values())

    def enqueue(self, message: QueuedMessage) -> None:
        """Queue a message for each receiver except heartbeats and the backup webhook.

        `start_delivery` sends it, once it has been stored.
        """
        for receiver in self._receivers.values():
            if receiver.gets_alerts:
                self._enqueue_for(receiver, message)

    async def enqueue_backup_failure(self, message: QueuedMessage) -> None:
        """Reload the receivers, and queue a message for the backup webhook, if there is one."""
        await self.reload()
        for receiver in self._backup_webhook:
            self._receivers[receiver.id] = receiver  # also while alerts.json is damaged
            self._enqueue_for(receiver, message)

    def _enqueue_for(self, receiver: AlertReceiver, message: QueuedMessage) -> None:
        """Queue a message, dropping the receiver's oldest beyond MAX_QUEUED_MESSAGES."""
        self.queued[f"{_KEY_PREFIX}{receiver.id} {message.id}"] = message
        for key in self._list_keys(receiver)[:-MAX_QUEUED_MESSAGES]:
            del self.queued[key]

    def drop_container_output(self, is_selected: Callable[[str], bool]) -> None:
        """Remove the output of the containers whose id `is_selected` from the queued messages.

        Messages whose `container` is None always lose their output.
        """
        for key, message in self.queued.items():
            if message.container is None or (message.container and is_selected(message.container)):
                self.queued[key] = message.drop_container_output()

    def start_delivery(self) -> None:
        """Start a task for each receiver that has work and no task."""
        for key, receiver in self._receivers.items():
            is_idle = key not in self._senders or self._senders[key].done()
            if is_idle and (receiver.is_heartbeat or self._list_keys(receiver)):
                self._senders[key] = self.background.spawn(
                    self._run_sender(receiver), what="alerts"
                )

    def _list_keys(self, receiver: AlertReceiver) -> list[str]:
        prefix = _KEY_PREFIX + receiver.id
        return [key for key in self.queued if key.startswith(prefix)]

    async def _run_sender(self, receiver: AlertReceiver) -> None:
        """Send a heartbeat every 45 s until cancelled, or send the queued messages in order.

        A failed message is retried with a backoff of 2 to 120 s. On cancellation, a running
        delivery gets 3 s to finish.
        """
        while receiver.is_heartbeat:
            await asyncio.gather(
                self._try_send(receiver, None), asyncio.sleep(HEARTBEAT_INTERVAL_S)
            )
        delay_s = 0.0
        while keys := self._list_keys(receiver):
            attempt = asyncio.ensure_future(self._send_next(receiver, keys[0]))
            try:
                is_done = await asyncio.shield(attempt)
            finally:  # at shutdown, let a fast delivery finish to avoid a duplicate
                await asyncio.wait([attempt], timeout=_SHUTDOWN_GRACE_S)
                attempt.cancel()
            delay_s = 0 if is_done else min(2 * delay_s or MIN_RETRY_DELAY_S, _MAX_RETRY_DELAY_S)
            await asyncio.sleep(delay_s)

    async def _send_next(self, receiver: AlertReceiver, key: str) -> bool:
        """Send a queued message, unless another manager has; return False if it must be retried.

        Otherwise dequeues it and calls `on_change`. Returns True if the key is no longer queued.
        """
        message = self.queued.get(key)
        if message is None:
            return True
        if not await self.send_once(receiver.id, message, partial(self._send, receiver, message)):
            return False
        self.queued.pop(key, None)
        self.on_change()
        return True

    async def _send(self, receiver: AlertReceiver, message: QueuedMessage) -> bool:
        """Send a message.

        Return False if it must be retried later. A refused message is retried immediately, without
        the container's output. A final refusal is remembered for the receiver's view, and returns
        True.
        """
        error = await self._try_send(receiver, message)
        if isinstance(error, DeliveryRefused):
            plain = message.drop_container_output()
            if plain.text != message.text:
                error = await self._try_send(receiver, plain)
        if isinstance(error, DeliveryRefused) and error.is_final:
            self._refusals[receiver.id] = error.message
            return True
        return error is None

    async def _try_send(
        self, receiver: AlertReceiver, message: QueuedMessage | None
    ) -> SampanError | None:
        """Send a message, or a heartbeat for None, once; remember and return the failure.

        Logs an error only if it differs from the last one. Success clears the remembered error.
        """
        try:
            await send(receiver, message, self.workers)
        except SampanError as error:
            if self._errors.get(receiver.id) != error.message:
                log.warning(fields("alert.not_delivered", to=receiver.address, why=error.message))
            self._errors[receiver.id] = error.message
            return error
        self._errors.pop(receiver.id, None)
        return None


def _match_receivers(receivers: Sequence[AlertReceiver], text: str) -> list[AlertReceiver]:
    """Return the receivers with this id or URL. Raises NotFound."""
    matches = [receiver for receiver in receivers if text.strip() in {receiver.id, receiver.url}]
    if not matches:
        raise NotFound("no such receiver", hint="`sampan alerts ls` shows their ids")
    return matches
