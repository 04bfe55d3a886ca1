"""Recorders on one data root, as each new daemon makes one."""

import asyncio
from contextlib import asynccontextmanager

from sampan.engine.containers.io.logs import ContainerLogs
from sampan.engine.containers.live import BackgroundTasks
from sampan.linux.cgroups import CgroupLayout, CgroupVersion
from sampan.recorder.recorder import Recorder
from sampan.recorder.settings import parse_recorder_settings


class EmptyTrash:
    def find(self, _identifier):
        return None

    def list_measured(self):
        return {}


@asynccontextmanager
async def open_recorder(shared, webhook="", **setting):
    async def read_backup_webhook():
        return webhook

    shared["paths"].data_root.mkdir(exist_ok=True)
    background = BackgroundTasks()
    recorder = Recorder(
        **{**shared, "background": background},
        settings=parse_recorder_settings(setting),
        layout=CgroupLayout(CgroupVersion.V2, {}, None),
        logs=ContainerLogs(**shared, journal=None),
        trash=EmptyTrash(),
        histories=None,
        read_backup_webhook=read_backup_webhook,
    )
    try:
        yield recorder
    finally:
        await asyncio.sleep(0)  # the senders begin
        await background.aclose()
        await recorder.aclose()


def list_titles(recorder):
    """Return the titles of the waiting messages, without the host."""
    return [message.title.partition(": ")[2] for message in recorder.alerts.queued.values()]
