"""`build` over BuildKit's protocol, from flags to the exit status.

Progress goes to standard error; standard output has nothing but what was asked for (an archive,
the image's id with -q, the findings of --check). Displays take updates as they come and are ticked
ten times a second:

    auto, plain    plain.py       tty   live.py       rawjson   rawjson.py      quiet   nothing
"""

from __future__ import annotations

import json
import os
import sys
from base64 import b64decode
from contextlib import ExitStack

from sampan.cli.building import endings, fields
from sampan.cli.building.agents import lent
from sampan.cli.building.calls import question_of, show_answer
from sampan.cli.building.places import NODE, remember
from sampan.cli.building.request import outputs_of, places_of, solve_request
from sampan.cli.building.sources import prepare
from sampan.cli.building.trace import Trace
from sampan.cli.command import Exit
from sampan.cli.credentials import auth_of
from sampan.cli.references import INDEX_KEY
from sampan.client.buildkit.layout import write_cache_index, write_index
from sampan.client.buildkit.session import Offer
from sampan.client.buildkit.solve import make_reference, solve
from sampan.lib.dataclass import replace
from sampan.rpc.calls import CallFailed

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping
    from typing import Protocol, TextIO

    from sampan.cli.building.trace import Line
    from sampan.cli.context import Context
    from sampan.cli.flags import Flags
    from sampan.wire.buildkit.control import SolveRequest, StatusResponse

    class Display(Protocol):
        def update(self, update: StatusResponse, lines: list[tuple[str, Line]]) -> None: ...
        def tick(self) -> None: ...
        def finish(self) -> None: ...


MODES = ("auto", "plain", "tty", "rawjson", "quiet")
HUB_HOSTS = frozenset({"registry-1.docker.io", "docker.io", "index.docker.io"})


class Silent:
    def update(self, update: StatusResponse, lines: list[tuple[str, Line]]) -> None:
        return

    def tick(self) -> None:
        return

    def finish(self) -> None:
        return


def mode_of(context: Context, flags: Flags) -> str:
    """Raises Exit."""
    if flags.on("quiet"):
        return "quiet"
    mode = flags.text("progress")
    if mode in {"", "auto"}:
        mode = context.environment.get("BUILDKIT_PROGRESS", "") or "auto"
    if mode not in MODES:
        raise Exit(1, f"ERROR: invalid progress mode {mode}: one of {', '.join(MODES)}")
    if mode == "auto":
        return "tty" if sys.stderr.isatty() else "plain"
    return mode


def make_display(mode: str, trace: Trace, out: TextIO, environment: Mapping[str, str]) -> Display:
    match mode:
        case "plain":
            from sampan.cli.building.plain import Plain

            return Plain(trace, out)
        case "tty":
            from sampan.cli.building.live import Live

            return Live(trace, out, colours="NO_COLOR" not in environment)
        case "rawjson":
            from sampan.cli.building.rawjson import RawJson

            return RawJson(out)
        case _:
            return Silent()


def run(context: Context, flags: Flags, source: str) -> int:
    mode = mode_of(context, flags)
    trace, reference = Trace(), make_reference()
    display = make_display(mode, trace, sys.stderr, context.environment)
    _remove(flags.text("iidfile"))
    with ExitStack() as stack:
        sources = prepare(source, flags.text("file"), stack)
        wanted = outputs_of(flags)
        request = solve_request(context, flags, sources, wanted)
        agent = fields.checked("ssh", lambda text: fields.agent(text, context.environment))
        secret = fields.checked("secret", lambda text: fields.secret(text, context.environment))
        offer = Offer(
            directories=sources.directories,
            caches=sources.caches,
            outputs=places_of(wanted),
            secrets=dict(secret(text) for text in flags.items("secret")),
            agents=stack.enter_context(lent(dict(agent(text) for text in flags.items("ssh")))),
            credentials=lambda host: credentials_of(context, host),
            uploads=sources.uploads,
        )
        if not request.Internal:
            remember(context, reference, source, flags.text("file"))
        answer = _solved(context, replace(request, Ref=reference), offer, trace, display)
    if question := question_of(flags):
        return show_answer(question, answer)
    _write_indexes(request, offer, answer)
    _tell(flags, mode, trace)
    _write_results(context, flags, mode, {**answer, "buildx.build.ref": f"{NODE}/{reference}"})
    return 0


def _write_indexes(request: SolveRequest, offer: Offer, answer: Mapping[str, str]) -> None:
    """Write index.json of the directories that the engine has filled with blobs."""
    for place in offer.outputs.values():
        if place.is_layout:
            write_index(place.path, answer)
    for cache in request.Cache.Exports if request.Cache else ():
        name = cache.Attrs.get("dest", "")
        manifest = answer.get(f"cache.manifest:{name}") or answer.get("cache.manifest")
        if manifest and name in offer.caches:
            write_cache_index(offer.caches[name], cache.Attrs.get("tag", "latest"), manifest)


def credentials_of(context: Context, host: str) -> tuple[str, str]:
    """(user, secret); a token has no user."""
    auth = auth_of(context.config, INDEX_KEY if host in HUB_HOSTS else host)
    if auth.get("identitytoken"):
        return "", auth["identitytoken"]
    return auth.get("username", ""), auth.get("password", "")


def _solved(
    context: Context, request: SolveRequest, offer: Offer, trace: Trace, display: Display
) -> Mapping[str, str]:
    def on_status(update: StatusResponse) -> None:
        display.update(update, trace.add(update))

    try:
        answer = solve(context.client, request, offer, on_status=on_status, tick=display.tick)
    except CallFailed as error:
        display.finish()
        sys.stdout.flush()
        sys.stderr.write(endings.failure(trace, error.status))
        raise Exit(1, f"ERROR: failed to solve: {error.message}") from error
    except BaseException:
        display.finish()
        raise
    display.finish()
    return answer


def _tell(flags: Flags, mode: str, trace: Trace) -> None:
    if mode in {"plain", "tty"}:
        sys.stderr.write(endings.warnings(trace.warnings))
    if flags.on("explain") and mode != "rawjson":
        sys.stderr.write(endings.explanations(trace))


def _write_results(context: Context, flags: Flags, mode: str, answer: Mapping[str, str]) -> None:
    image = answer.get("containerimage.config.digest", "")
    if flags.on("quiet") and image:
        context.say(image)
    if flags.text("iidfile"):
        if not image:
            raise Exit(
                1, f"ERROR: the result has no image ID: cannot write {flags.text('iidfile')}"
            )
        _write(flags.text("iidfile"), image)
    if flags.text("metadata-file"):
        told = {name: _read_answer(value) for name, value in sorted(answer.items())}
        _write(flags.text("metadata-file"), json.dumps(told, indent=2) + "\n")


def _read_answer(value: str) -> object:
    """Engines send documents as base64."""
    try:
        found = json.loads(b64decode(value, validate=True))
    except ValueError:
        return value
    return found if found and isinstance(found, dict) else value


def _remove(path: str) -> None:
    if path and os.path.exists(path):
        os.unlink(path)


def _write(path: str, text: str) -> None:
    temporary = f"{path}.{os.urandom(5).hex()}"
    with open(temporary, "w", encoding="utf-8") as file:
        file.write(text)
    os.rename(temporary, path)
