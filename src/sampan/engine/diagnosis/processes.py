"""Read a running container's listening sockets and signal masks from /proc. Blocks."""

from pathlib import Path

from sampan.engine.containers.record import Container
from sampan.engine.diagnosis.evidence import ListeningPorts
from sampan.linux.net.listeners import list_tcp_listeners
from sampan.linux.net.udp_ports import list_udp_ports
from sampan.runtime.runtimes import BUILT_IN_RUNTIMES


def _is_visible(container: Container) -> bool:
    """Return whether the container has a process and a built-in runtime, so /proc shows it.

    Runtimes such as gVisor and Kata have their own kernel.
    """
    return bool(container.state.pid) and container.host.Runtime in BUILT_IN_RUNTIMES


def read_listening_ports(container: Container) -> ListeningPorts | None:
    """Return the container's listeners, or None if its sockets do not show what it serves.

    That is so if it is stopped, has another kernel, or may forward ports (privileged, NET_ADMIN).
    """
    added = {name.upper().removeprefix("CAP_") for name in container.host.CapAdd or ()}
    may_forward_ports = container.host.Privileged or added & {"NET_ADMIN", "ALL"}
    if may_forward_ports or not _is_visible(container):
        return None
    return read_namespace_ports(container.state.pid)


def read_namespace_ports(pid: int) -> ListeningPorts:
    """Return the listeners in a process's network namespace."""
    listeners = list_tcp_listeners(pid)
    reachable = frozenset(listener.port for listener in listeners if not listener.is_loopback)
    ports = frozenset(listener.port for listener in listeners)
    return ListeningPorts(reachable, ports - reachable, list_udp_ports(pid))


def is_signal_ignored(container: Container, signum: int) -> bool:
    """Return whether the kernel drops a signal, because the container's PID 1 has no handler.

    A signal that is blocked, awaited or explicitly ignored doesn't count. Returns False with an
    init, a shared PID namespace, or a process that can't be inspected.
    """
    if container.host.Init or container.host.PidMode or not _is_visible(container):
        return False
    process = Path(f"/proc/{container.state.pid}")
    try:
        lines = (process / "status").read_text(errors="replace").splitlines()
        wait_channel = (process / "wchan").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False
    if "sigtimedwait" in wait_channel:  # init programs wait here, with empty masks
        return False
    names = ("SigCgt:", "SigBlk:", "SigIgn:")
    masks = [int(line.split()[1], 16) for line in lines if line.startswith(names)]
    return not any(mask & (1 << (signum - 1)) for mask in masks)
