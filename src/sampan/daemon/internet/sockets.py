"""The wiring of restricted sockets, and of the ordinary socket's mounts in containers."""

from functools import partial

from sampan.daemon.core import Core
from sampan.daemon.internet.misplaced_labels import read_misplaced_label
from sampan.engine.containers.spec.user_namespace import Remapping
from sampan.engine.events import EngineEvent
from sampan.engine.findings import ProblemWatch
from sampan.engine.sockets.container_sockets import ContainerSockets
from sampan.engine.sockets.exemptions import SocketExemptions
from sampan.engine.sockets.host_sockets import HostSockets
from sampan.engine.sockets.listening import SocketListeners
from sampan.server.app import ApiServer
from sampan.wire.extensions.labels import SOCKET


def make_container_sockets(
    core: Core, listeners: SocketListeners, remapping: Remapping
) -> ContainerSockets:
    """Create the container socket feature, and register its problem watch."""
    exemptions = SocketExemptions(
        **core.shared,
        full_sockets=listeners.full_sockets,
        read_misplaced=partial(read_misplaced_label, label=SOCKET),
    )
    core.events.watches.append(ProblemWatch("sockets", exemptions.list_findings))
    return ContainerSockets(
        **core.shared, listeners=listeners, remapping=remapping, exemptions=exemptions
    )


async def open_sockets(core: Core, container_sockets: ContainerSockets) -> HostSockets:
    """Bind all restricted sockets. Call this before any container starts, as it may mount one.

    Also reloads the host sockets after each restore.
    """
    container_sockets.reopen()
    host_sockets = HostSockets(
        data_root=core.instance.data_root,
        listeners=container_sockets.listeners,
        workers=core.workers,
    )
    await host_sockets.load()

    def load_restored(event: EngineEvent) -> None:
        if event.action in {"restore", "restore-failed"}:
            core.background.spawn(host_sockets.load(), what="restored sockets")

    core.events.observers.append(load_restored)
    return host_sockets


def serve_sockets(core: Core, container_sockets: ContainerSockets, server: ApiServer) -> None:
    """Serve the restricted sockets; remount and audit container sockets in the background."""
    container_sockets.listeners.start_serving(server.serve_restricted)
    core.background.spawn(container_sockets.remount_all(), what="sockets of containers")
    core.background.spawn(
        container_sockets.exemptions.scan_unchecked(), what="gaps in restricted sockets"
    )
