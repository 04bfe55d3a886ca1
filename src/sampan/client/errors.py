"""The failures of requests to an engine, with the messages that scripts know from Docker."""

from sampan.errors import InvalidArgument, SampanError, Unavailable, Unsupported
from sampan.lib.program_name import PRODUCT, PROGRAM


class EngineError(SampanError):
    """The engine answered with an error status.

    `status` is the HTTP status, `detail` the engine's own message; the message adds where it
    came from, as Docker's clients print it.
    """

    def __init__(self, status: int, detail: str) -> None:
        message = f"Error response from daemon: {detail}"
        # Older engines have no typed error for modules that an upgrade has replaced.
        if status == 500 and detail.startswith(("ImportError: ", "ModuleNotFoundError: ")):
            message += " (if Sampan was upgraded after the engine started, restart the engine)"
        super().__init__(message)
        self.status = status
        self.detail = detail


class EngineTooOld(Unsupported):
    """The engine does not have a feature that the command needs; nothing was changed."""

    def __init__(self, purpose: str, *, is_sampan: bool) -> None:
        if is_sampan:
            super().__init__(
                f"this engine is too old for {purpose}",
                hint="upgrade it, or restart it if it has already been upgraded",
            )
        else:
            super().__init__(f"{purpose} requires a Sampan engine, and this engine is not Sampan")


class EmptyName(InvalidArgument):
    """An object name is empty, so the request path would address a different resource."""

    def __init__(self, resource: str) -> None:
        super().__init__(f"invalid {resource.removesuffix('s')} name or ID: value is empty")


class DaemonUnreachable(Unavailable):
    """Nothing answers at the address."""

    def __init__(self, address: str) -> None:
        super().__init__(
            f"Cannot connect to the {PRODUCT} daemon at {address}. "
            f"Is the {PROGRAM} daemon running?",
            hint="start it with: sampan daemon",
        )


class SocketPermissionDenied(Unavailable):
    """The socket exists, but this user may not open it."""

    def __init__(self, address: str, reason: str) -> None:
        super().__init__(
            f"permission denied while trying to connect to the {PRODUCT} daemon socket at "
            f"{address}: {reason}",
            hint=_make_permission_hint(address.removeprefix("unix://")),
        )


def _make_permission_hint(path: str) -> str:
    """Return a hint on getting access to a socket: sudo, or joining its group if that works."""
    import grp
    import os

    try:
        socket_stat = os.stat(path)
        group = (
            grp.getgrgid(socket_stat.st_gid).gr_name
            if socket_stat.st_gid and socket_stat.st_mode & 0o20
            else ""
        )
    except (OSError, KeyError):
        group = ""
    join_hint = f", or join the group {group} (`sudo usermod -aG {group} $USER`) and log in again"
    return f"use sudo{join_hint if group else ''}"


class ConnectFailed(Unavailable):
    """The connection could not be established or was interrupted."""

    def __init__(self, operation: str, reason: object) -> None:
        super().__init__(f"error during connect: {operation}: {reason}")


class UnusableTlsFile(InvalidArgument):
    """A file with TLS material is missing or malformed."""

    def __init__(self, path: str, reason: object) -> None:
        super().__init__(f"unable to resolve docker endpoint: open {path}: {reason}")


class BadHost(InvalidArgument):
    """A host URL that can't be used."""

    def __init__(self, text: str, reason: str) -> None:
        super().__init__(f"unable to parse docker host `{text}`: {reason}")


class UpgradeRefused(SampanError):
    """The engine didn't switch to a raw stream."""

    def __init__(self, status: int) -> None:
        super().__init__(f"unable to upgrade to tcp, received {status}")
