"""The disk by kind. The engine walks all volumes for it, so no page waits for that."""

import asyncio
import math
import time

import msgspec

from sampan.dashboard.engine import EngineReader
from sampan.errors import SampanError
from sampan.wire.disk_totals import compute_totals
from sampan.wire.trash import TrashReport

_PAUSE_S, _RETRY_S, _LIMIT_S = 600.0, 30.0, 3600.0
_PAUSE_FACTOR = 300  # times a measurement's duration: a third of a percent of the engine's time
_KINDS = {
    "Images": "ImageUsage",
    "Containers": "ContainerUsage",
    "Volumes": "VolumeUsage",
    "Build cache": "BuildCacheUsage",
}


class DiskMeter:
    """`sizes` are the bytes by kind at `measured_s`; `failure` is that of the last attempt."""

    def __init__(self, engine: EngineReader) -> None:
        self.sizes: dict[str, int] = {}
        self.measured_s, self.failure = 0.0, ""
        self._engine, self._due_s = engine, 0.0
        self._task: asyncio.Task[None] | None = None

    def begin_if_due(self) -> None:
        if time.monotonic() >= self._due_s:
            self._due_s, self._task = math.inf, asyncio.create_task(self._measure())

    async def _measure(self) -> None:
        begun_s, pause_s = time.monotonic(), _RETRY_S
        try:
            usage = await self._engine.fetch(
                "/system/df", lambda answer: msgspec.json.decode(answer.read()), {}, _LIMIT_S
            )
            totals = compute_totals(usage, verbose=False)
            trash = await self._engine.read("/trash", TrashReport)
            self.sizes = {title: totals[key]["TotalSize"] for title, key in _KINDS.items()}
            self.sizes["Trash"] = sum(one.Size for one in trash.Items)
            self.measured_s, self.failure, pause_s = time.time(), "", _PAUSE_S
        except SampanError as error:
            self.failure = error.message
        finally:
            now_s = time.monotonic()
            self._due_s = now_s + max(
                pause_s, (now_s - begun_s) * _PAUSE_FACTOR * (not self.failure)
            )
