"""`context create|update|rm|use|show|inspect`: manage contexts shared with the docker CLI."""

from pathlib import Path

from sampan.cli.command import Command, Exit
from sampan.cli.config import DEFAULT_CONTEXT
from sampan.cli.context import Context
from sampan.cli.contexts import ENGINE, TLS_NAMES, StoredContext, check_name, read_context
from sampan.cli.each import for_each
from sampan.cli.hints import Any
from sampan.client.transport import EngineAddress
from sampan.lib.text.flags import Flag, Flags

DEFAULT_DESCRIPTION = "Current DOCKER_HOST based configuration"
IN_MEMORY = "<IN MEMORY>"
_TLS_KEYS = ("ca", "cert", "key")
_KEYS = ("from", "host", *_TLS_KEYS, "skip-tls-verify")
_TRUE = frozenset({"1", "t", "true"})


def describe_default(context: Context) -> dict[str, Any]:
    """Return the context `default` in the form in which the others are stored."""
    engine = {"Host": context.default_address, "SkipTLSVerify": False}
    return {"Name": DEFAULT_CONTEXT, "Metadata": {}, "Endpoints": {ENGINE: engine}}


def _read(context: Context, name: str) -> StoredContext:
    """Load the named Docker context. "default" is derived from the environment."""
    if name == DEFAULT_CONTEXT:
        return StoredContext(context.directory, name, describe_default(context))
    return read_context(context.directory, name)


def _parse_endpoint(text: str) -> dict[str, str]:
    """Parse `host=..,ca=..`. Raises Exit."""
    endpoint: dict[str, str] = {}
    for field in text.split(","):
        key, equals, value = field.partition("=")
        if not equals:
            raise Exit(
                1,
                f'invalid argument "{text}" for "--docker" flag: '
                f"{field} must be formatted as key=value",
            )
        if key not in _KEYS:
            raise Exit(
                1, f"unable to create docker endpoint config: unrecognized config key: {key}"
            )
        endpoint[key] = value
    return endpoint


def _read_material(given: dict[str, str]) -> dict[str, bytes] | None:
    """Read the named TLS files; return None if none is named. Raises Exit if one is unreadable."""
    material = {}
    for key, name in zip(_TLS_KEYS, TLS_NAMES, strict=True):
        if path := given.get(key, ""):
            try:
                material[f"{ENGINE}/{name}"] = Path(path).expanduser().read_bytes()
            except OSError as error:
                reason = str(error.strerror).lower()
                raise Exit(
                    1, f"unable to create docker endpoint config: open {path}: {reason}"
                ) from error
    return material or None


def _set_endpoint(context: Context, target: StoredContext, text: str) -> dict[str, bytes] | None:
    """Write the endpoint of `--docker` into `target`; return its TLS files, or None."""
    given = _parse_endpoint(text)
    if source := given.get("from", ""):
        return _copy(_read(context, source), target)
    host = given.get("host", "")
    if host:
        EngineAddress(host)  # validate now instead of at first use
    skip = given.get("skip-tls-verify", "").lower() in _TRUE
    target.values["Endpoints"] = {
        **(target.values.get("Endpoints") or {}),
        ENGINE: {"Host": host or context.default_address, "SkipTLSVerify": skip},
    }
    return _read_material(given)


def _copy(source: StoredContext, target: StoredContext) -> dict[str, bytes]:
    """Copy the source's endpoints into `target`, and return the source's TLS files."""
    target.values["Endpoints"] = dict(source.values.get("Endpoints") or {})
    return source.read_tls()


def run_context_create(context: Context, flags: Flags, names: list[str]) -> None:
    """Create a context from --docker, or as a copy of --from or of the current context.

    Raises Exit if the context exists.
    """
    name = names[0]
    check_name(name)
    made = StoredContext(context.directory, name)
    if (made.meta / "meta.json").exists():
        raise Exit(1, f'context "{name}" already exists')
    material: dict[str, bytes] | None = None
    if flags.text("docker"):
        if flags.text("from"):
            raise Exit(1, "cannot use --docker flag when --from is set")
        material = _set_endpoint(context, made, flags.text("docker"))
    else:
        source = _read(context, flags.text("from") or context.engine_name)
        material = _copy(source, made)
        made.values["Metadata"] = dict(source.values.get("Metadata") or {})
        if source.name == DEFAULT_CONTEXT:
            made.values["Metadata"]["Description"] = DEFAULT_DESCRIPTION
    if flags.given("description"):
        made.values["Metadata"]["Description"] = flags.text("description")
    made.write(material)
    context.say(name)
    context.err(f'Successfully created context "{name}"\n')


def run_context_update(context: Context, flags: Flags, names: list[str]) -> None:
    """Update a context. --docker replaces the endpoint and all stored TLS files."""
    name = names[0]
    check_name(name)
    stored = read_context(context.directory, name)
    material = None
    if flags.given("description"):
        stored.values["Metadata"] = {
            **(stored.values.get("Metadata") or {}),
            "Description": flags.text("description"),
        }
    if flags.text("docker"):
        material = _set_endpoint(context, stored, flags.text("docker")) or {}
    stored.write(material)
    context.say(name)
    context.err(f'Successfully updated context "{name}"\n')


def run_context_rm(context: Context, flags: Flags, names: list[str]) -> int:
    """Remove contexts, and return 1 if any removal fails.

    Removing the current context requires --force, and switches to the default context.
    """

    def act(name: str) -> None:
        if name == DEFAULT_CONTEXT:
            raise Exit(1, 'context "default" cannot be removed')
        stored = StoredContext(context.directory, name)
        if not stored.meta.exists():
            if flags.on("force"):
                return
            raise Exit(1, f'context "{name}" does not exist')
        if name == context.engine_name:
            if not flags.on("force"):
                raise Exit(1, f'context "{name}" is in use, set -f flag to force remove')
            _select(context, DEFAULT_CONTEXT)
        stored.remove()

    return for_each(context, names, act)


def _select(context: Context, name: str) -> None:
    """Save `name` as the current context in the configuration file."""
    context.config.require("currentContext")
    if context.config.text("currentContext") == ("" if name == DEFAULT_CONTEXT else name):
        return
    context.config.values.pop("currentContext", None)
    if name != DEFAULT_CONTEXT:
        context.config.values["currentContext"] = name
    context.config.save()


def run_context_use(context: Context, _flags: Flags, names: list[str]) -> None:
    name = names[0]
    _read(context, name)
    _select(context, name)
    context.say(name)
    context.err(f'Current context is now "{name}"\n')
    if context.environment.get("DOCKER_HOST") and name != DEFAULT_CONTEXT:
        context.err(
            "Warning: DOCKER_HOST environment variable overrides the active context. "
            f'To use "{name}", either set the global --context flag, or unset DOCKER_HOST '
            "environment variable.\n"
        )


def run_context_show(context: Context, _flags: Flags, _names: list[str]) -> None:
    context.say(context.engine_name)


def run_context_inspect(context: Context, flags: Flags, names: list[str]) -> int:
    from sampan.cli.commands.inspect import show as show_objects

    def get(name: str) -> dict[str, Any]:
        stored_context = _read(context, name)
        stored = name != DEFAULT_CONTEXT
        places = (
            (str(stored_context.meta), str(stored_context.tls))
            if stored
            else (IN_MEMORY, IN_MEMORY)
        )
        storage = {"MetadataPath": places[0], "TLSPath": places[1]}
        return {
            **stored_context.values,
            "TLSMaterial": stored_context.list_tls(),
            "Storage": storage,
        }

    return show_objects(context, flags.text("format"), get, names or [context.engine_name])


_DOCKER = Flag(
    "--docker stringToString",
    "The engine's endpoint: host=URL, ca=, cert= and key=FILE, skip-tls-verify=true, from=CONTEXT",
)
_DESCRIPTION = Flag("--description string", "Description of the context")

CREATE = Command(
    run_context_create,
    "[OPTIONS] CONTEXT",
    flags=(_DESCRIPTION, _DOCKER, Flag("--from string", "Copy the context of this name")),
)
UPDATE = Command(run_context_update, "[OPTIONS] CONTEXT", flags=(_DESCRIPTION, _DOCKER))
RM = Command(
    run_context_rm,
    "CONTEXT [CONTEXT...]",
    flags=(Flag("-f, --force", "Force the removal of a context in use"),),
)
USE = Command(run_context_use, "CONTEXT")
SHOW = Command(run_context_show, "")
INSPECT = Command(
    run_context_inspect,
    "[OPTIONS] [CONTEXT] [CONTEXT...]",
    flags=(Flag("-f, --format string", "Format output: json, or a Go template"),),
)
