"""The wiring of restricted sockets, and of the ordinary socket's mounts in containers."""

from sampan.daemon.core import Core
from sampan.engine.events import EngineEvent
from sampan.engine.sockets.container_sockets import ContainerSockets
from sampan.engine.sockets.host_sockets import HostSockets
from sampan.server.app import ApiServer


async def open_sockets(core: Core, containers: ContainerSockets) -> HostSockets:
    """Bind all restricted sockets. Call this before any container starts, as it may mount one."""
    containers.reopen()
    of_host = HostSockets(
        data_root=core.instance.data_root, listeners=containers.listeners, workers=core.workers
    )
    await of_host.load()

    def load_restored(event: EngineEvent) -> None:
        if event.action in {"restore", "restore-failed"}:
            core.background.spawn(of_host.load(), what="restored sockets")

    core.events.observers.append(load_restored)
    return of_host


def serve_sockets(core: Core, containers: ContainerSockets, server: ApiServer) -> None:
    """Answer on the restricted sockets, and give running containers this daemon's sockets."""
    containers.listeners.begin(server.serve_restricted)
    core.background.spawn(containers.remount_all(), what="sockets of containers")
