"""Disk usage by type, measured in the background because the engine walks all volumes."""

import asyncio
import math
import time

from sampan.client.api import Client
from sampan.dashboard.engine import EngineReader
from sampan.errors import SampanError
from sampan.wire.disk_totals import compute_totals
from sampan.wire.newer_versions import PlainJson
from sampan.wire.trash import TrashReport

_MIN_INTERVAL_S = 600.0
_TIMEOUT_S = 3600.0
_INTERVAL_FACTOR = 300  # times a measurement's duration: a third of a percent of the engine's time
_TITLES = {"ImageUsage": "Images", "ContainerUsage": "Containers", "VolumeUsage": "Volumes"}


class DiskMeter:
    """`sizes` are the bytes by kind at `measured_s`; `failure` is the last attempt's error."""

    def __init__(self, client: Client) -> None:
        self.sizes: dict[str, int] = {}
        self.measured_s = 0.0
        self.failure = ""
        self._engine = EngineReader(client, _TIMEOUT_S)
        self._due_s = 0.0

    def start_if_due(self) -> None:
        """Start a background measurement if one is due and none is running."""
        if time.monotonic() >= self._due_s:
            self._due_s = math.inf
            self._task = asyncio.create_task(self._measure())

    async def _measure(self) -> None:
        """Update `sizes` or `failure`, and set when the next measurement is due.

        That is after 300 times its duration and at least ten minutes, or 30 s after a failure.
        """
        start_s = time.monotonic()
        delay_s = _MIN_INTERVAL_S / 20
        try:
            totals = compute_totals(await self._engine.read("/system/df", PlainJson), verbose=False)
            trash = await self._engine.read("/trash", TrashReport)
            self.sizes = {title: totals[key]["TotalSize"] for key, title in _TITLES.items()}
            self.sizes["Build cache"] = totals["BuildCacheUsage"]["TotalSize"]
            self.sizes["Trash"] = sum(entry.Size for entry in trash.Items) + trash.LogSize
            self.measured_s = time.time()
            self.failure = ""
            delay_s = max(_MIN_INTERVAL_S, (time.monotonic() - start_s) * _INTERVAL_FACTOR)
        except SampanError as error:
            self.failure = error.message
        self._due_s = time.monotonic() + delay_s
