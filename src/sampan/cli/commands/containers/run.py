"""`run` (create, attach, start, wait) and `create`.

Sampan's engine does all of `run` in one request. Other engines get the steps in the order which
they rely on: create, attach, wait, start. The engine sends the wait's response header immediately,
so nothing between start and exit is missed. If the image is missing, it is pulled and the first
request is made again.
"""

from __future__ import annotations

from sampan.cli.command import Command, Exit, check_terminal
from sampan.cli.commands.containers.creation import (
    create_container,
    make_create_body,
    make_usage_error,
)
from sampan.cli.runflags.table import CONTAINER_FLAGS
from sampan.client.errors import EngineError
from sampan.errors import SampanError
from sampan.lib.text.flags import Flag

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from sampan.cli.attachment import ExitWait
    from sampan.cli.commands.containers.single_request import SingleRequestRun
    from sampan.cli.context import Context
    from sampan.lib.text.flags import Flags

FAILURE_STATUS = 125
NOT_FOUND_STATUS = 127
NOT_EXECUTABLE_STATUS = 126
_NOT_FOUND_MESSAGES = (
    "executable file not found",
    "no such file or directory",
    "system cannot find the file specified",
)
_NOT_EXECUTABLE_MESSAGES = ("permission denied", "is a directory")


def choose_start_status(message: str) -> int:
    """Return the exit status that a shell would give for this failure to start.

    That is 127 if the program is not found, 126 if it is not executable, else 125.
    """
    if any(text in message for text in _NOT_FOUND_MESSAGES):
        return NOT_FOUND_STATUS
    if any(text in message for text in _NOT_EXECUTABLE_MESSAGES):
        return NOT_EXECUTABLE_STATUS
    return FAILURE_STATUS


def _prepare_terminal(flags: Flags, body: dict[str, Any]) -> None:
    """Raise Exit for invalid attach or TTY flags, and store the terminal size in `body`."""
    if flags.get_bool("detach") and flags.get_list("attach"):
        raise Exit(1, "conflicting options: cannot specify both --attach and --detach")
    check_terminal(body["AttachStdin"] and body["Tty"])
    if body["Tty"]:  # the program may query the size before the first resize request
        from sampan.cli.terminal import get_size

        body["HostConfig"]["ConsoleSize"] = list(get_size(1))


def _make_start_error(context: Context, error: SampanError) -> Exit:
    """Return an Exit with status 125, 126 or 127 for a failed start, with the --help hint."""
    return make_usage_error(context, error, choose_start_status(error.message))


def _print_id(context: Context, container: str, body: dict[str, Any]) -> None:
    """Print the container's id, unless stdout or stderr is attached."""
    if not (body["AttachStdout"] or body["AttachStderr"]):
        context.println(container)


class _FirstRequest:
    """The create request. `single_request` is set if the request also runs the container."""

    def __init__(self, context: Context, flags: Flags, body: dict[str, Any]) -> None:
        self.single_request: SingleRequestRun | None = None
        self._client = context.client
        self._body = body
        self._query = [(name, "1") for name in _list_attached_streams(body)]
        if keys := _get_detach_keys(context, flags):
            self._query.append(("detachKeys", keys))
        if flags.get_bool("detach"):
            self._query.append(("detach", "1"))
        # These flags require client-side work between create and start.
        self._use_separate_requests = bool(
            flags.get_text("cidfile") or flags.get_bool("use-api-socket")
        )

    def post(self, query: list[tuple[str, str]]) -> Any:
        """Create the container, by `/sampan/run` if possible, and return the response.

        Falls back to `/containers/create` if the engine does not have that route, and from then on.
        Sets `single_request` if the route is used.
        """
        if not self._use_separate_requests:
            try:
                return self._post_single_request(query)
            except EngineError as error:
                if "+sampan" in self._client.server_header and error.detail != "page not found":
                    raise
                self._use_separate_requests = True
        return self._client.post("/containers/create", query, self._body)

    def _post_single_request(self, query: list[tuple[str, str]]) -> Any:
        """Create and run the container over one connection; return the first message."""
        query = [*query, *self._query]
        hijacked = self._client.hijack("/sampan/run", query, self._body, _preload_response_reader)
        from sampan.cli.commands.containers.single_request import SingleRequestRun

        self.single_request = SingleRequestRun(self._client, hijacked)
        return self.single_request.read_message()


def _preload_response_reader() -> None:
    """Import the module that reads the response while the engine handles the request."""
    import sampan.cli.commands.containers.single_request  # noqa: F401 - loads it


def _list_attached_streams(body: dict[str, Any]) -> list[str]:
    """Return those of "stderr", "stdin" and "stdout" that the create body attaches."""
    fields = {"stderr": "AttachStderr", "stdin": "AttachStdin", "stdout": "AttachStdout"}
    return [name for name, field in fields.items() if body[field]]


def _get_detach_keys(context: Context, flags: Flags) -> str:
    return flags.get_text("detach-keys") or context.config.get_string("detachKeys")


def run_run(context: Context, flags: Flags, args: list[str]) -> int:
    """Create and start a container, and return its exit status, or 0 if detached.

    If the start fails, raises Exit with status 125, 126 or 127.
    """
    body = make_create_body(context, flags, args)
    _prepare_terminal(flags, body)
    first_request = _FirstRequest(context, flags, body)
    container = create_container(context, flags, body, args[0], first_request.post)
    from sampan.cli.attachment import Detached

    try:
        if first_request.single_request is not None:
            return _follow_single_request(
                context, flags, body, container, first_request.single_request
            )
        return _attach_and_start(context, flags, body, container)
    except Detached:
        return 0


def _follow_single_request(
    context: Context,
    flags: Flags,
    body: dict[str, Any],
    container: str,
    single_request: SingleRequestRun,
) -> int:
    """Await a container's start, stay attached unless `--detach`; return the status.

    Forwards signals with --sig-proxy, prints the ID unless output is attached, and always closes
    the connection. Raises Exit with status 125, 126 or 127 if the start fails.
    """
    try:
        if flags.get_bool("sig-proxy") and not flags.get_bool("detach"):
            single_request.forward_signals(container)
        try:
            single_request.read_message()
        except SampanError as error:
            _print_id(context, container, body)
            raise _make_start_error(context, error) from error
        _print_id(context, container, body)
        if flags.get_bool("detach"):
            return 0
        return single_request.stream_until_exit(
            container,
            tty=bool(body["Tty"]),
            stdin=bool(body["AttachStdin"]),
            detach_keys=_get_detach_keys(context, flags),
        )
    finally:
        single_request.close()


def _attach_and_start(context: Context, flags: Flags, body: dict[str, Any], container: str) -> int:
    """Run a created container with separate attach, wait and start requests.

    Returns its exit status. Prints the ID unless output is attached. Raises Detached after the
    start if --detach is set, and Exit with status 125, 126 or 127 if the start fails; with --rm,
    only after the removal.
    """
    from sampan.cli.attachment import Detached, attach_and_wait

    client = context.client

    def begin(exit_wait: ExitWait) -> None:
        try:
            client.post(f"/containers/{container}/start")
        except SampanError as error:
            _print_id(context, container, body)
            if flags.get_bool("rm"):
                exit_wait.wait()
            raise _make_start_error(context, error) from error
        _print_id(context, container, body)
        if flags.get_bool("detach"):
            raise Detached

    return attach_and_wait(
        client,
        container,
        _list_attached_streams(body),
        begin,
        tty=bool(body["Tty"]),
        signals=flags.get_bool("sig-proxy") and not flags.get_bool("detach"),
        auto_remove=flags.get_bool("rm"),
        detach_keys=_get_detach_keys(context, flags),
    )


RUN = Command(
    run_run,
    "[OPTIONS] IMAGE [COMMAND] [ARG...]",
    flags=(
        *CONTAINER_FLAGS,
        Flag("-d, --detach", "Run container in background and print container ID"),
        Flag("--detach-keys string", "Override the key sequence for detaching a container"),
        Flag("--help", "Print usage"),
        Flag("--sig-proxy", "Proxy received signals to the process", default=True),
    ),
    interspersed=False,
    failure_status=FAILURE_STATUS,
)


def run_create(context: Context, flags: Flags, args: list[str]) -> None:
    """Create a container without starting it, and print its id."""
    body = make_create_body(context, flags, args)
    context.println(create_container(context, flags, body, args[0]))


CREATE = Command(
    run_create,
    "[OPTIONS] IMAGE [COMMAND] [ARG...]",
    flags=(*CONTAINER_FLAGS, Flag("--help", "Print usage")),
    interspersed=False,
)
