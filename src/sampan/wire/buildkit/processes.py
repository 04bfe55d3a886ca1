"""LLBBridge's containers: debuggers and frontends run processes in build results.

    NewContainer(id, mounts)      then, as messages of one ExecProcess call for all its processes:
    -> Init                       starts a process
    -> File, Resize, Signal       its standard input, its terminal's size, signals
    <- Started, File, Exit, Done  in this order; File messages carry the output

Field numbers are those of BuildKit's frontend/gateway/pb/gateway.proto.
"""

from sampan.wire.buildkit.common import Empty, PlatformMessage, Status
from sampan.wire.buildkit.llb import ExecMeta, ExecMount, HostAddress, SecretEnv
from sampan.wire.buildkit.protobuf import (
    Message,
    boolean,
    data,
    integer,
    message,
    messages,
    text,
)

UNKNOWN_EXIT_CODE = 255  # the process failed to start, or its exit was not observed


class NewContainerRequest(Message):
    """`Network` is 1 for host, 2 for none."""

    ContainerID: str = text(1)
    Mounts: list[ExecMount] = messages(2, ExecMount)
    Network: int = integer(3)
    platform: PlatformMessage | None = message(4, PlatformMessage)
    extraHosts: list[HostAddress] = messages(6, HostAddress)
    hostname: str = text(7)


class ReleaseContainerRequest(Message):
    ContainerID: str = text(1)


class InitMessage(Message):
    """`Fds` are the client's open descriptors, as packed integers (protobuf.unpack_integers)."""

    ContainerID: str = text(1)
    Meta: ExecMeta | None = message(2, ExecMeta)
    Fds: bytes = data(3)
    Tty: bool = boolean(4)
    Security: int = integer(5)
    secretenv: list[SecretEnv] = messages(6, SecretEnv)


class FdMessage(Message):
    Fd: int = integer(1)
    EOF: bool = boolean(2)
    Data: bytes = data(3)


class ResizeMessage(Message):
    Rows: int = integer(1)
    Cols: int = integer(2)


class ExitMessage(Message):
    """A process exit. Clients require `Error` if `Code` is nonzero."""

    Code: int = integer(1)
    Error: Status | None = message(2, Status)


class SignalMessage(Message):
    """A signal, named without the SIG prefix."""

    Name: str = text(1)


class ExecMessage(Message):
    """A message about one process; exactly one of the optional fields is set."""

    ProcessID: str = text(1)
    Init: InitMessage | None = message(2, InitMessage)
    File: FdMessage | None = message(3, FdMessage)
    Resize: ResizeMessage | None = message(4, ResizeMessage)
    Started: Empty | None = message(5, Empty)
    Exit: ExitMessage | None = message(6, ExitMessage)
    Done: Empty | None = message(7, Empty)
    Signal: SignalMessage | None = message(8, SignalMessage)
