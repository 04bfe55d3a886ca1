"""`run`: create, attach, start, wait.

This project's own engine does it all at one request (`_Asking`). Others are asked for one step
after the other, in an order which they rely on: create, attach, wait, start. The wait is answered
at once with its header, so nothing that happens between start and exit can be missed. When the
image is missing it's pulled and the first request made again.
"""

from __future__ import annotations

import sys

from sampan.cli.command import PROGRAM, Command, Exit
from sampan.cli.commands.containers.creation import body_of, create
from sampan.cli.flags import Flag
from sampan.cli.runflags.table import SHARED
from sampan.client.errors import EngineError
from sampan.errors import SampanError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from sampan.cli.attachment import ExitWait
    from sampan.cli.commands.containers.attended import AttendedRun
    from sampan.cli.context import Context
    from sampan.cli.flags import Flags

FAILURE_STATUS = 125
NOT_FOUND_STATUS = 127
NOT_EXECUTABLE_STATUS = 126
_NOT_FOUND = (
    "executable file not found",
    "no such file or directory",
    "system cannot find the file specified",
)
_NOT_EXECUTABLE = ("permission denied", "is a directory")


def start_status(message: str) -> int:
    """The exit status for a container that couldn't be started, as a shell would give it."""
    if any(text in message for text in _NOT_FOUND):
        return NOT_FOUND_STATUS
    if any(text in message for text in _NOT_EXECUTABLE):
        return NOT_EXECUTABLE_STATUS
    return FAILURE_STATUS


def _prepare(flags: Flags, body: dict[str, Any]) -> None:
    if flags.on("detach") and flags.items("attach"):
        raise Exit(1, "conflicting options: cannot specify both --attach and --detach")
    if body["AttachStdin"] and body["Tty"] and not sys.stdin.isatty():
        raise Exit(1, "the input device is not a TTY")
    if body["Tty"]:  # a resize comes after the start, and the program may have asked by then
        from sampan.cli.terminal import size

        body["HostConfig"]["ConsoleSize"] = list(size(1))


def _fail_to_start(context: Context, error: SampanError) -> Exit:
    return Exit(
        start_status(error.message),
        f"{PROGRAM}: {error.message}\n\n"
        f"Run '{PROGRAM} {context.words} --help' for more information",
    )


def _print_id(context: Context, container: str, body: dict[str, Any]) -> None:
    if not (body["AttachStdout"] or body["AttachStderr"]):
        context.say(container)


class _Asking:
    """The first request. `attended` is the run itself, unless the engine only made a container."""

    def __init__(self, context: Context, flags: Flags, body: dict[str, Any]) -> None:
        self.attended: AttendedRun | None = None
        self._client = context.client
        self._body = body
        self._query = [(name, "1") for name in _streams(body)]
        if keys := _detach_keys(context, flags):
            self._query.append(("detachKeys", keys))
        if flags.on("detach"):
            self._query.append(("detach", "1"))
        # something is to be done between making and starting it
        self._by_steps = bool(flags.text("cidfile") or flags.on("use-api-socket"))

    def post(self, query: list[tuple[str, str]]) -> Any:
        if not self._by_steps:
            try:
                return self._attend(query)
            except EngineError as error:
                if "+sampan" in self._client.engine and error.detail != "page not found":
                    raise
                self._by_steps = True
        return self._client.post("/containers/create", query, self._body)

    def _attend(self, query: list[tuple[str, str]]) -> Any:
        query = [*query, *self._query]
        hijacked = self._client.hijack("/sampan/run", query, self._body, _load_the_rest)
        from sampan.cli.commands.containers.attended import AttendedRun

        self.attended = AttendedRun(self._client, hijacked)
        return self.attended.hear()


def _load_the_rest() -> None:
    """What is only needed once the engine has answered."""
    import sampan.cli.commands.containers.attended  # noqa: F401 - loads it


def _streams(body: dict[str, Any]) -> list[str]:
    members = {"stderr": "AttachStderr", "stdin": "AttachStdin", "stdout": "AttachStdout"}
    return [name for name, member in members.items() if body[member]]


def _detach_keys(context: Context, flags: Flags) -> str:
    return flags.text("detach-keys") or context.config.text("detachKeys")


def run(context: Context, flags: Flags, words: list[str]) -> int:
    body = body_of(context, flags, words)
    _prepare(flags, body)
    asking = _Asking(context, flags, body)
    container = create(context, flags, body, words[0], asking.post)
    from sampan.cli.attachment import Detached

    try:
        if asking.attended is not None:
            return _attend(context, flags, body, container, asking.attended)
        return _go_by_steps(context, flags, body, container)
    except Detached:
        return 0


def _attend(
    context: Context, flags: Flags, body: dict[str, Any], container: str, attended: AttendedRun
) -> int:
    try:
        if flags.on("sig-proxy") and not flags.on("detach"):
            attended.forward_signals(container)
        try:
            attended.hear()
        except SampanError as error:
            _print_id(context, container, body)
            raise _fail_to_start(context, error) from error
        _print_id(context, container, body)
        if flags.on("detach"):
            return 0
        return attended.stay(
            container,
            tty=bool(body["Tty"]),
            stdin=bool(body["AttachStdin"]),
            detach_keys=_detach_keys(context, flags),
        )
    finally:
        attended.close()


def _go_by_steps(context: Context, flags: Flags, body: dict[str, Any], container: str) -> int:
    from sampan.cli.attachment import Detached, stay_attached

    client = context.client

    def begin(waiting: ExitWait) -> None:
        try:
            client.post(f"/containers/{container}/start")
        except SampanError as error:
            _print_id(context, container, body)
            if flags.on("rm"):
                waiting.result()
            raise _fail_to_start(context, error) from error
        _print_id(context, container, body)
        if flags.on("detach"):
            raise Detached

    return stay_attached(
        client,
        container,
        _streams(body),
        begin,
        tty=bool(body["Tty"]),
        signals=flags.on("sig-proxy") and not flags.on("detach"),
        removed=flags.on("rm"),
        detach_keys=_detach_keys(context, flags),
    )


RUN = Command(
    run,
    "[OPTIONS] IMAGE [COMMAND] [ARG...]",
    flags=(
        *SHARED,
        Flag("detach", "d", "bool", "Run container in background and print container ID"),
        Flag("detach-keys", "", "string", "Override the key sequence for detaching a container"),
        Flag("help", "", "bool", "Print usage"),
        Flag("sig-proxy", "", "bool", "Proxy received signals to the process", default=True),
    ),
    least=1,
    most=None,
    interspersed=False,
    failure_status=FAILURE_STATUS,
)


def create_only(context: Context, flags: Flags, words: list[str]) -> int:
    body = body_of(context, flags, words)
    context.say(create(context, flags, body, words[0]))
    return 0


CREATE = Command(
    create_only,
    "[OPTIONS] IMAGE [COMMAND] [ARG...]",
    flags=(*SHARED, Flag("help", "", "bool", "Print usage")),
    least=1,
    most=None,
    interspersed=False,
)
