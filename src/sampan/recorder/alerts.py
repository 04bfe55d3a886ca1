"""The receivers of alerts, and the messages that wait for them.

Receivers are in `alerts.json`, which a restore may replace at any time. Each has its own task while
it has work, so one that is away delays no other. A message is removed after it was taken: a daemon
that is killed at that moment sends it again, with the same `id`.
"""

import asyncio
import logging
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import field

from sampan.engine.containers.live import Background
from sampan.errors import AlreadyExists, InvalidArgument, NotFound, SampanError, Unavailable
from sampan.lib.atomicfile import write_atomic
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go.gotime import now_ns
from sampan.lib.log import fields
from sampan.lib.structs import Collaborator
from sampan.lib.text.textfile import decode_text
from sampan.recorder.delivery import AlertMessage, AlertReceiver, check_receiver, send
from sampan.wire.recorder.records import ReceiverView

log = logging.getLogger(__name__)

HEARTBEAT_S = 180.0
FIRST_RETRY_S, _LAST_RETRY_S = 2.0, 120.0
_GRACE_S = 3.0
MOST_WAITING = 500  # for each receiver; the oldest are dropped
_KEY = "\n"  # begins the keys of messages, and no subject


def is_message_key(key: str) -> bool:
    return key.startswith(_KEY)


class Alerts(Collaborator):
    """`on_change` is called when `waiting` has to be stored again."""

    path: Path
    workers: Workers
    background: Background
    on_change: Callable[[], None]
    waiting: dict[str, AlertMessage] = field(default_factory=dict)  # by receiver, oldest first
    _receivers: dict[str, AlertReceiver] = field(default_factory=dict)
    _errors: dict[str, str] = field(default_factory=dict)
    _senders: dict[str, asyncio.Task[None]] = field(default_factory=dict)
    _editing: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def reread(self) -> None:
        """Read the receivers; if their file is damaged, keep those that are known."""
        with suppress(Unavailable):  # `status` says so
            async with self._editing:
                self._use(await self.workers.run(self._read))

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
        self._receivers = {one.id: one for one in receivers}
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
        async with self._editing:
            known = await self.workers.run(self._read)
            if any(one.id == receiver.id for one in known):
                raise AlreadyExists(f"{receiver.address} is a receiver already: {receiver.id}")
            await self._store([*known, receiver])
        return self._describe(receiver)

    async def remove(self, text: str) -> None:
        """Remove a receiver, by its id or URL, and its waiting messages. Raises NotFound."""
        async with self._editing:
            known = await self.workers.run(self._read)
            gone = _choose(known, text)
            await self._store([one for one in known if one not in gone])

    async def describe(self) -> list[ReceiverView]:
        """Return the receivers. Raises Unavailable."""
        return [self._describe(one) for one in await self.workers.run(self._read)]

    def _describe(self, one: AlertReceiver) -> ReceiverView:
        error = self._errors.get(one.id, "")
        return ReceiverView(one.id, one.kind, one.address, len(self._list_keys(one)), error)

    async def test(self, text: str) -> list[ReceiverView]:
        """Send a message to one receiver or to all, now; return how each attempt went."""
        receivers = await self.workers.run(self._read)
        title = f"{socket.gethostname()}: this is a test of Sampan's alerts"
        message = AlertMessage(text=title, title=title, event="test", time=now_ns() / 1e9)
        chosen = _choose(receivers, text) if text else receivers
        await asyncio.gather(*(self._try(one, message) for one in chosen))
        return [self._describe(one) for one in chosen]

    async def has_receivers(self) -> bool:
        await self.reread()
        return not all(one.is_heartbeat for one in self._receivers.values())

    def put(self, message: AlertMessage) -> None:
        """Queue a message for each receiver. `deliver` sends it, once it has been stored."""
        for receiver in self._receivers.values():
            if not receiver.is_heartbeat:
                self.waiting[f"{_KEY}{receiver.id} {message.id}"] = message
                for key in self._list_keys(receiver)[:-MOST_WAITING]:
                    del self.waiting[key]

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
        while receiver.is_heartbeat:
            await self._try(receiver, None)
            await asyncio.sleep(HEARTBEAT_S)
        pause_s = 0.0
        while keys := self._list_keys(receiver):
            attempt = asyncio.ensure_future(self._send_next(receiver, keys[0]))
            try:
                is_done = await asyncio.shield(attempt)
            finally:  # a daemon that stops lets a quick receiver finish, or it would get it twice
                await asyncio.wait([attempt], timeout=_GRACE_S)
                attempt.cancel()
            pause_s = 0 if is_done else min(2 * pause_s or FIRST_RETRY_S, _LAST_RETRY_S)
            await asyncio.sleep(pause_s)

    async def _send_next(self, receiver: AlertReceiver, key: str) -> bool:
        """Send a message, and remove it if it was taken or never will be; return whether so."""
        error = await self._try(receiver, self.waiting[key]) if key in self.waiting else None
        if is_done := error is None or isinstance(error, InvalidArgument):
            self.waiting.pop(key, None)
            self.on_change()
        return is_done

    async def _try(self, to: AlertReceiver, message: AlertMessage | None) -> SampanError | None:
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
    found = [one for one in receivers if text.strip() in {one.id, one.url}]
    if not found:
        raise NotFound("no such receiver", hint="`sampan alerts ls` shows their ids")
    return found
