"""`build` over BuildKit's protocol, from flags to the exit status.

Progress goes to standard error; standard output has only the requested result (an archive, the
image ID with -q, the warnings of --check). Displays receive each update, and a tick ten times per
second:

    auto, plain    plain.py       tty   live.py       rawjson   rawjson.py      quiet   nothing
"""

from __future__ import annotations

import json
import os
import sys
from base64 import b64decode
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Protocol, TextIO

from msgspec.structs import replace

from sampan.cli.building import fields, summary
from sampan.cli.building.agents import open_agents
from sampan.cli.building.calls import find_call, print_call_result
from sampan.cli.building.local_refs import BUILDER_NODE, save_local_paths
from sampan.cli.building.request import list_export_targets, list_outputs, make_request
from sampan.cli.building.sources import prepare_sources
from sampan.cli.building.trace import Trace, TracedLine
from sampan.cli.command import Exit
from sampan.cli.context import Context
from sampan.cli.credentials import get_auth
from sampan.cli.references import DOCKER_HUB_AUTH_KEY
from sampan.cli.type_hints import Mapping
from sampan.client.buildkit.layout import write_cache_index, write_index
from sampan.client.buildkit.results import FileSink
from sampan.client.buildkit.session import SessionResources
from sampan.client.buildkit.solve import make_build_ref, solve
from sampan.lib.atomicfile import is_special_file
from sampan.lib.text.flags import Flags
from sampan.rpc.calls import CallFailed
from sampan.wire.buildkit.control import SolveRequest, StatusResponse

TYPE_CHECKING = False
if TYPE_CHECKING:

    class Display(Protocol):
        def update(self, update: StatusResponse, lines: list[tuple[str, TracedLine]]) -> None: ...
        def tick(self) -> None: ...
        def finish(self, outcome: str = "FINISHED", /) -> None: ...


PROGRESS_MODES = ("auto", "plain", "tty", "rawjson", "quiet")
DOCKER_HUB_HOSTS = frozenset({"registry-1.docker.io", "docker.io", "index.docker.io"})


class SilentDisplay:
    def update(self, update: StatusResponse, lines: list[tuple[str, TracedLine]]) -> None:
        return

    def tick(self) -> None:
        return

    def finish(self, _outcome: str = "") -> None:
        return


def choose_progress_mode(context: Context, flags: Flags) -> str:
    """Return the progress mode: from --quiet, else --progress, else BUILDKIT_PROGRESS.

    "auto" becomes "tty" if stderr is a terminal, else "plain". Raises Exit for an unknown mode.
    """
    if flags.get_bool("quiet"):
        return "quiet"
    mode = flags.get_text("progress")
    if mode in {"", "auto"}:
        mode = context.environment.get("BUILDKIT_PROGRESS", "") or "auto"
    if mode not in PROGRESS_MODES:
        raise Exit(1, f"ERROR: invalid progress mode {mode}: one of {', '.join(PROGRESS_MODES)}")
    if mode == "auto":
        return "tty" if sys.stderr.isatty() else "plain"
    return mode


def make_display(mode: str, trace: Trace, out: TextIO, environment: Mapping[str, str]) -> Display:
    """Return the display for a mode; any other mode is silent. NO_COLOR disables colours."""
    match mode:
        case "plain":
            from sampan.cli.building.plain import PlainDisplay

            return PlainDisplay(trace, out)
        case "tty":
            from sampan.cli.building.live import LiveDisplay

            return LiveDisplay(trace, out, colours="NO_COLOR" not in environment)
        case "rawjson":
            from sampan.cli.building.rawjson import RawJsonDisplay

            return RawJsonDisplay(out)
        case _:
            return SilentDisplay()


def run(context: Context, flags: Flags, source: str) -> int:
    """Build the context `source`, write the results, and return the exit status.

    Deletes an existing --iidfile first, and records the local paths for `buildx history`. With
    --call, prints the subrequest's result instead of building. Raises Exit if the build fails.
    """
    mode = choose_progress_mode(context, flags)
    trace = Trace()
    reference = make_build_ref()
    display = make_display(mode, trace, sys.stderr, context.environment)
    _remove_if_present(flags.get_text("iidfile"))
    with ExitStack() as stack:
        sources = prepare_sources(source, flags.get_text("file"), stack)
        outputs = list_outputs(flags)
        request = make_request(context, flags, sources, outputs)
        parse_agent = fields.wrap_flag_parser(
            "ssh", lambda text: fields.parse_agent(text, context.environment)
        )
        parse_secret = fields.wrap_flag_parser(
            "secret", lambda text: fields.parse_secret(text, context.environment)
        )
        resources = SessionResources(
            directories=sources.directories,
            caches=sources.caches,
            outputs=list_export_targets(outputs),
            secrets=dict(parse_secret(text) for text in flags.get_list("secret")),
            agents=stack.enter_context(
                open_agents(dict(parse_agent(text) for text in flags.get_list("ssh")))
            ),
            credentials=lambda host: find_credentials(context, host),
            uploads=sources.uploads,
        )
        if not request.Internal:
            save_local_paths(context, reference, source, flags.get_text("file"))
        response = _solve_and_show(
            context, replace(request, Ref=reference), resources, trace, display
        )
    if call := find_call(flags):
        return print_call_result(call, response)
    _write_indexes(request, resources, response)
    _print_summary(flags, mode, trace)
    _write_results(
        context, flags, mode, {**response, "buildx.build.ref": f"{BUILDER_NODE}/{reference}"}
    )
    return 0


def _write_indexes(
    request: SolveRequest, resources: SessionResources, response: Mapping[str, str]
) -> None:
    """Write index.json of the directories that the engine has filled with blobs.

    These are the `tar=false` outputs and the exported local caches.
    """
    for target in resources.outputs.values():
        if target.is_layout:
            write_index(target.path, response)
    for cache in request.Cache.Exports if request.Cache else ():
        name = cache.Attrs.get("dest", "")
        manifest = response.get(f"cache.manifest:{name}") or response.get("cache.manifest")
        if manifest and name in resources.caches:
            write_cache_index(resources.caches[name], cache.Attrs.get("tag", "latest"), manifest)


def find_credentials(context: Context, host: str) -> tuple[str, str]:
    """Return user and secret for a registry; an identity token has no user.

    Returns ("", "") if no login is stored.
    """
    auth = get_auth(context.config, DOCKER_HUB_AUTH_KEY if host in DOCKER_HUB_HOSTS else host)
    if auth.get("identitytoken"):
        return "", auth["identitytoken"]
    return auth.get("username", ""), auth.get("password", "")


def _solve_and_show(
    context: Context,
    request: SolveRequest,
    resources: SessionResources,
    trace: Trace,
    display: Display,
) -> Mapping[str, str]:
    """Run the build with its display, and return the exporter response.

    On failure, prints the failed step's log and Dockerfile excerpt, and raises Exit.
    """

    def on_status(update: StatusResponse) -> None:
        display.update(update, trace.add(update))

    try:
        response = solve(context.client, request, resources, on_status=on_status, tick=display.tick)
    except CallFailed as error:
        display.finish("FAILED")
        sys.stdout.flush()
        sys.stderr.write(summary.render_failure(trace, error.status))
        raise Exit(1, f"ERROR: failed to solve: {error.message}") from error
    except BaseException as error:
        display.finish("CANCELED" if isinstance(error, KeyboardInterrupt) else "FAILED")
        raise
    display.finish()
    return response


def _print_summary(flags: Flags, mode: str, trace: Trace) -> None:
    """Print the warnings, and with --explain the reasons for cache misses.

    Writes to stderr. Warnings need the plain or tty mode, and rawjson prints nothing.
    """
    if mode in {"plain", "tty"}:
        sys.stderr.write(summary.render_warnings(trace.warnings))
    if flags.get_bool("explain") and mode != "rawjson":
        sys.stderr.write(summary.render_explanations(trace))


def _write_results(context: Context, flags: Flags, mode: str, response: Mapping[str, str]) -> None:
    """Print the image ID for --quiet, and write --iidfile and --metadata-file.

    Raises Exit if a file cannot be written, or if --iidfile is set and the result has no image.
    """
    image = response.get("containerimage.config.digest", "")
    if flags.get_bool("quiet") and image:
        context.println(image)
    if flags.get_text("iidfile"):
        if not image:
            raise Exit(
                1, f"ERROR: the result has no image ID: cannot write {flags.get_text('iidfile')}"
            )
        _write_file(flags.get_text("iidfile"), image)
    if flags.get_text("metadata-file"):
        metadata = {name: _decode_metadata_value(value) for name, value in sorted(response.items())}
        _write_file(flags.get_text("metadata-file"), json.dumps(metadata, indent=2) + "\n")


def _decode_metadata_value(value: str) -> object:
    """Decode a value that is a JSON object in base64; return others as they are."""
    try:
        document = json.loads(b64decode(value, validate=True))
    except ValueError:
        return value
    return document if document and isinstance(document, dict) else value


def _remove_if_present(path: str) -> None:
    """Delete the file at `path`, unless it is missing or a special file such as a device."""
    if path and os.path.exists(path) and not is_special_file(Path(path)):
        os.unlink(path)


def _write_file(path: str, text: str) -> None:
    """Write the text to the file at `path`. Raises Exit on failure."""
    try:
        with closing(FileSink(os.path.join(os.curdir, path))) as sink:  # "-" is a file's name here
            sink.write(text.encode())
            sink.commit()
    except OSError as error:
        raise Exit(1, f"ERROR: cannot write {path}: {error.strerror}") from error
