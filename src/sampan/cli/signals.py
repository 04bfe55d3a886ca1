"""Forward signals to a container's process, and the window size to its terminal.

It uses `_signal`, because `signal` builds enumerations, which takes longer than loading all the
rest of `run`.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]  # typeshed has it in `signal` only
import time

from sampan.errors import SampanError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import FrameType

    from sampan.client.api import Client

# Not forwarded: kernel notifications for this process, and signals that cannot be caught.
UNFORWARDED_SIGNALS = frozenset(
    {
        _signal.SIGCHLD,
        _signal.SIGPIPE,
        _signal.SIGURG,
        _signal.SIGWINCH,
        _signal.SIGKILL,
        _signal.SIGSTOP,
        _signal.SIGCONT,
        _signal.SIGTSTP,
        _signal.SIGTTIN,
        _signal.SIGTTOU,
        _signal.SIGSEGV,
        _signal.SIGBUS,
        _signal.SIGFPE,
        _signal.SIGILL,
    }
)
RESIZE_ATTEMPTS = 10
RESIZE_RETRY_DELAY_S = 0.01


def forward_signals(client: Client, container: str) -> None:
    """Install signal handlers that forward signals to the container.

    Real-time signals and UNFORWARDED_SIGNALS are not forwarded. Failed requests are ignored,
    because the container may have exited.
    """

    def handle(number: int, _frame: FrameType | None) -> None:
        from signal import Signals

        name = Signals(number).name.removeprefix("SIG")
        try:
            client.post(f"/containers/{container}/kill", [("signal", name)])
        except SampanError:
            return

    for number in _signal.valid_signals():
        if number not in UNFORWARDED_SIGNALS and number < getattr(
            _signal, "SIGRTMIN", _signal.NSIG
        ):
            try:
                _signal.signal(number, handle)
            except OSError:  # the signal is reserved by the C library
                continue


def _resize(client: Client, path: str, *, extra: int = 0) -> bool:
    """Post the local terminal's size, with `extra` added to rows and columns, to `path`.

    Returns False if the request fails. If the size is unknown, sends nothing and returns True.
    """
    from sampan.cli.terminal import get_size

    rows, columns = get_size(1)
    if not rows and not columns:
        return True
    try:
        client.post(path, [("h", str(rows + extra)), ("w", str(columns + extra))])
    except SampanError:
        return False
    return True


def monitor_tty_size(client: Client, path: str, *, redraw: bool = False) -> None:
    """Resize the terminal at `path` (".../resize") to the local size, now and on every SIGWINCH.

    `redraw` sets another size first, which makes programs draw their screen again. The first
    request is retried, since a process that has just started may not have its terminal yet.
    """
    if redraw:
        _resize(client, path, extra=1)
    for attempt in range(RESIZE_ATTEMPTS):
        if _resize(client, path):
            break
        time.sleep(RESIZE_RETRY_DELAY_S * (attempt + 1))
    _signal.signal(_signal.SIGWINCH, lambda _number, _frame: _resize(client, path) and None)
