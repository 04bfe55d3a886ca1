"""`inspect` for all object types: prints the engine's JSON, or renders it with a Go template."""

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.output import TEMPLATE_STATUS, parse_template, unescape
from sampan.cli.references import make_platform_query
from sampan.cli.type_hints import Any, Callable, Sequence
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.errors import SampanError
from sampan.lib.jsontext import encode, encode_indented
from sampan.lib.text.flags import Flag, Flags

ObjectGetter = Callable[[str], Any]


KINDS = ("container", "image", "network", "volume", "service", "task", "node", "secret", "config")
SWARM_KINDS = frozenset({"service", "task", "node", "secret", "config"})


def _make_getter(context: Context, kind: str, flags: Flags) -> ObjectGetter:
    """Return a function that fetches the JSON of an object of this kind by its name.

    Raises Exit for an unknown kind.
    """
    if kind not in KINDS:
        raise Exit(1, f'unknown type: "{kind}": {_format_kinds()}')
    client = context.client
    if kind == "container":
        query = [("size", "1")] if flags.get_bool("size") else []
        return lambda name: client.get(f"/containers/{quote(name.removeprefix('/'))}/json", query)
    if kind == "image":
        query = make_platform_query(flags.get_text("platform"))
        return lambda name: client.get(f"/images/{quote(name, '/:@')}/json", query)
    # Only networks have --verbose.
    query = [("verbose", "true")] if flags.get_bool("verbose") else []
    return lambda name: client.get(f"/{kind}s/{quote(name)}", query)


def _format_kinds() -> str:
    """Return the "must be one of ..." message that lists the inspectable types."""
    return "must be one of " + ", ".join(f'"{kind}"' for kind in sorted(KINDS))


def _make_any_kind_getter(context: Context, flags: Flags) -> ObjectGetter:
    """Return a function that inspects a name, trying each kind of object in turn.

    The order is that of KINDS. The function raises SampanError if no kind has the name, and
    propagates other engine errors.
    """
    getters = [(kind, _make_getter(context, kind, flags)) for kind in KINDS]

    def get(name: str) -> Any:
        for kind, getter in getters:
            try:
                return getter(name)
            except EngineError as error:
                # A name may be invalid for one object type (400) but exist as another type. An
                # engine that is not a swarm manager returns 503 for swarm objects.
                if error.status not in {400, 404} and not (
                    kind in SWARM_KINDS and error.status == 503
                ):
                    raise
        raise SampanError(f"Error: No such object: {name}")

    return get


def _fetch_objects(get: ObjectGetter, names: Sequence[str]) -> tuple[list[Any], list[str]]:
    """Return the objects found for the names, and the messages of the failures."""
    objects: list[Any] = []
    failures: list[str] = []
    for name in names:
        try:
            objects.append(get(name))
        except SampanError as error:
            failures.append(error.message)
    return objects, failures


def _render_all(objects: Sequence[Any], text: str) -> tuple[str, str]:
    """Return the rendered objects, and the error that stopped the rendering, or "".

    Without objects, the output is one empty line, which scripts read as an empty value. Raises Exit
    if the template can't be parsed.
    """
    from sampan.cli.go_types import to_go_value
    from sampan.lib.gotemplate.nodes import TemplateError

    template = parse_template(unescape(text), status=TEMPLATE_STATUS)
    lines: list[str] = []
    for item in objects:
        try:
            lines.append(template.render(to_go_value(item)) + "\n")
        except TemplateError as error:
            return "".join(lines) + "\n", f"template parsing error: {error}"
    return "".join(lines) or "\n", ""


def print_objects(
    context: Context, format_text: str, get: ObjectGetter, names: Sequence[str]
) -> int:
    """Print the objects that `get` finds for the names, then the failures; return 1 if any.

    The default is an indented JSON array, "json" a compact one, and anything else a template, which
    is parsed before any request. A template error replaces the other failures.
    """
    if format_text not in {"", "json"}:
        # Reject an invalid template before any request is sent.
        _render_all((), format_text)
    objects, failures = _fetch_objects(get, names)
    if not format_text:
        context.out(encode_indented(objects) + "\n")
    elif format_text == "json":
        context.out(encode(objects) + "\n")
    else:
        text, failure = _render_all(objects, format_text)
        context.out(text)
        failures = [failure] if failure else failures
    for failure in failures:
        context.err(failure + "\n")
    return 1 if failures else 0


def print_objects_or_pretty(
    context: Context,
    flags: Flags,
    get: ObjectGetter,
    names: Sequence[str],
    describe: Callable[[Any], str],
) -> int:
    """Print the objects like `print_objects`, or with `--pretty` by using `describe`.

    With `--pretty`, the first failure is raised before anything is printed, and `--format` raises
    Exit.
    """
    if not flags.get_bool("pretty"):
        return print_objects(context, flags.get_text("format"), get, names)
    if flags.get_text("format"):
        raise Exit(1, "--format is incompatible with human friendly format")
    context.out("".join(describe(get(name)) for name in names))
    return 0


def run_inspect(context: Context, flags: Flags, names: list[str]) -> int:
    """Print the named objects of --type, or of any kind; return 1 if any lookup fails.

    Raises Exit for an empty or unknown --type, or an invalid template.
    """
    kind = flags.get_text("type")
    if flags.is_set("type") and not kind:
        raise Exit(1, f"type is empty: {_format_kinds()}")
    get = _make_getter(context, kind, flags) if kind else _make_any_kind_getter(context, flags)
    return print_objects(context, flags.get_text("format"), get, names)


def _make_inspect_handler(kind: str) -> Callable[[Context, Flags, list[str]], int]:
    """Return the handler of the `inspect` command for one kind of object."""
    return lambda context, flags, names: print_objects(
        context, flags.get_text("format"), _make_getter(context, kind, flags), names
    )


_FORMAT_FLAG = Flag("-f, --format string", "Format output: json, or a Go template")
PRETTY_FLAGS = (_FORMAT_FLAG, Flag("--pretty", "Print the information in a human friendly format"))
_SIZE_FLAG = Flag("-s, --size", "Display total file sizes if the type is container")

INSPECT = Command(
    run_inspect,
    "[OPTIONS] NAME|ID [NAME|ID...]",
    flags=(
        _FORMAT_FLAG,
        _SIZE_FLAG,
        Flag("--type string", "Only inspect objects of the given type"),
    ),
)
INSPECT_CONTAINER = Command(
    _make_inspect_handler("container"),
    "[OPTIONS] CONTAINER [CONTAINER...]",
    flags=(_FORMAT_FLAG, _SIZE_FLAG),
)
INSPECT_IMAGE = Command(
    _make_inspect_handler("image"),
    "[OPTIONS] IMAGE [IMAGE...]",
    flags=(
        _FORMAT_FLAG,
        Flag("--platform string", "Inspect this platform (os[/arch[/variant]])"),
    ),
)
INSPECT_NETWORK = Command(
    _make_inspect_handler("network"),
    "[OPTIONS] NETWORK [NETWORK...]",
    flags=(_FORMAT_FLAG, Flag("-v, --verbose", "Verbose output for diagnostics")),
)
INSPECT_VOLUME = Command(
    _make_inspect_handler("volume"), "[OPTIONS] VOLUME [VOLUME...]", flags=(_FORMAT_FLAG,)
)
