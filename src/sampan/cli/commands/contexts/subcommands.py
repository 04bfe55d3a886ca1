"""`context create|update|rm|use|show|inspect`: manage contexts shared with the docker CLI."""

from pathlib import Path

from sampan.cli.batch import for_each
from sampan.cli.command import Command, Exit
from sampan.cli.config import DEFAULT_CONTEXT
from sampan.cli.context import Context
from sampan.cli.contexts import (
    DOCKER_ENDPOINT,
    TLS_FILE_NAMES,
    StoredContext,
    check_name,
    read_context,
)
from sampan.cli.type_hints import Any
from sampan.client.transport import EngineAddress
from sampan.lib.text.flags import Flag, Flags

DEFAULT_DESCRIPTION = "Current DOCKER_HOST based configuration"
IN_MEMORY = "<IN MEMORY>"
_TLS_KEYS = ("ca", "cert", "key")
_ENDPOINT_KEYS = ("from", "host", *_TLS_KEYS, "skip-tls-verify")
_TRUE_VALUES = frozenset({"1", "t", "true"})


def describe_default_context(context: Context) -> dict[str, Any]:
    """Return the context `default` in the form in which the others are stored."""
    engine = {"Host": context.default_address, "SkipTLSVerify": False}
    return {"Name": DEFAULT_CONTEXT, "Metadata": {}, "Endpoints": {DOCKER_ENDPOINT: engine}}


def _load_context(context: Context, name: str) -> StoredContext:
    """Load the named Docker context. "default" is derived from the environment."""
    if name == DEFAULT_CONTEXT:
        return StoredContext(context.directory, name, describe_default_context(context))
    return read_context(context.directory, name)


def _parse_endpoint(text: str) -> dict[str, str]:
    """Parse `host=..,ca=..` to a dict. Raises Exit for an unknown key or a missing "="."""
    endpoint: dict[str, str] = {}
    for field in text.split(","):
        key, equals, value = field.partition("=")
        if not equals:
            raise Exit(
                1,
                f'invalid argument "{text}" for "--docker" flag: '
                f"{field} must be formatted as key=value",
            )
        if key not in _ENDPOINT_KEYS:
            raise Exit(
                1, f"unable to create docker endpoint config: unrecognized config key: {key}"
            )
        endpoint[key] = value
    return endpoint


def _read_tls_material(options: dict[str, str]) -> dict[str, bytes] | None:
    """Read the `ca`, `cert` and `key` files, keyed by their stored path such as `docker/ca.pem`.

    Returns None if none is named. Raises Exit if one is unreadable.
    """
    material = {}
    for key, name in zip(_TLS_KEYS, TLS_FILE_NAMES, strict=True):
        if path := options.get(key, ""):
            try:
                material[f"{DOCKER_ENDPOINT}/{name}"] = Path(path).expanduser().read_bytes()
            except OSError as error:
                reason = str(error.strerror).lower()
                raise Exit(
                    1, f"unable to create docker endpoint config: open {path}: {reason}"
                ) from error
    return material or None


def _set_endpoint(context: Context, target: StoredContext, text: str) -> dict[str, bytes] | None:
    """Write the endpoint of `--docker` into `target`; return its TLS files, or None.

    `from=` copies another context's endpoints and ignores the other keys. The host is validated,
    and defaults to that of the default context.
    """
    options = _parse_endpoint(text)
    if source := options.get("from", ""):
        return _copy_endpoints(_load_context(context, source), target)
    host = options.get("host", "")
    if host:
        EngineAddress(host)  # validate now instead of at first use
    skip = options.get("skip-tls-verify", "").lower() in _TRUE_VALUES
    target.values["Endpoints"] = {
        **(target.values.get("Endpoints") or {}),
        DOCKER_ENDPOINT: {"Host": host or context.default_address, "SkipTLSVerify": skip},
    }
    return _read_tls_material(options)


def _copy_endpoints(source: StoredContext, target: StoredContext) -> dict[str, bytes]:
    """Copy the source's endpoints into `target`, and return the source's TLS files."""
    target.values["Endpoints"] = dict(source.values.get("Endpoints") or {})
    return source.read_tls()


def run_context_create(context: Context, flags: Flags, names: list[str]) -> None:
    """Create a context from --docker, or as a copy of --from or of the current context.

    Prints its name, and a confirmation to stderr. Raises Exit if the context exists, or if both
    --docker and --from are set.
    """
    name = names[0]
    check_name(name)
    new_context = StoredContext(context.directory, name)
    if (new_context.meta_dir / "meta.json").exists():
        raise Exit(1, f'context "{name}" already exists')
    material: dict[str, bytes] | None = None
    if flags.get_text("docker"):
        if flags.get_text("from"):
            raise Exit(1, "cannot use --docker flag when --from is set")
        material = _set_endpoint(context, new_context, flags.get_text("docker"))
    else:
        source = _load_context(context, flags.get_text("from") or context.context_name)
        material = _copy_endpoints(source, new_context)
        new_context.values["Metadata"] = dict(source.values.get("Metadata") or {})
        if source.name == DEFAULT_CONTEXT:
            new_context.values["Metadata"]["Description"] = DEFAULT_DESCRIPTION
    if flags.is_set("description"):
        new_context.values["Metadata"]["Description"] = flags.get_text("description")
    new_context.write(material)
    context.println(name)
    context.err(f'Successfully created context "{name}"\n')


def run_context_update(context: Context, flags: Flags, names: list[str]) -> None:
    """Update a context. --docker replaces the endpoint and all stored TLS files.

    Prints its name, and a confirmation to stderr.
    """
    name = names[0]
    check_name(name)
    stored = read_context(context.directory, name)
    material = None
    if flags.is_set("description"):
        stored.values["Metadata"] = {
            **(stored.values.get("Metadata") or {}),
            "Description": flags.get_text("description"),
        }
    if flags.get_text("docker"):
        material = _set_endpoint(context, stored, flags.get_text("docker")) or {}
    stored.write(material)
    context.println(name)
    context.err(f'Successfully updated context "{name}"\n')


def run_context_rm(context: Context, flags: Flags, names: list[str]) -> int:
    """Remove contexts, and return 1 if any removal fails.

    Prints each name or error. Removing the current context requires --force, and switches to the
    default context. --force also ignores missing contexts. "default" cannot be removed.
    """

    def remove(name: str) -> None:
        if name == DEFAULT_CONTEXT:
            raise Exit(1, 'context "default" cannot be removed')
        stored = StoredContext(context.directory, name)
        if not stored.meta_dir.exists():
            if flags.get_bool("force"):
                return
            raise Exit(1, f'context "{name}" does not exist')
        if name == context.context_name:
            if not flags.get_bool("force"):
                raise Exit(1, f'context "{name}" is in use, set -f flag to force remove')
            _set_current_context(context, DEFAULT_CONTEXT)
        stored.remove()

    return for_each(context, names, remove)


def _set_current_context(context: Context, name: str) -> None:
    """Save `name` as the current context in the configuration file.

    "default" removes the key. Nothing is written if it is unchanged. Raises if the file could not
    be read.
    """
    context.config.check_readable("currentContext")
    if context.config.get_string("currentContext") == ("" if name == DEFAULT_CONTEXT else name):
        return
    context.config.values.pop("currentContext", None)
    if name != DEFAULT_CONTEXT:
        context.config.values["currentContext"] = name
    context.config.save()


def run_context_use(context: Context, _flags: Flags, names: list[str]) -> None:
    """Save an existing context as the current one, and print its name and a confirmation.

    Warns if DOCKER_HOST overrides it.
    """
    name = names[0]
    _load_context(context, name)
    _set_current_context(context, name)
    context.println(name)
    context.err(f'Current context is now "{name}"\n')
    if context.environment.get("DOCKER_HOST") and name != DEFAULT_CONTEXT:
        context.err(
            "Warning: DOCKER_HOST environment variable overrides the active context. "
            f'To use "{name}", either set the global --context flag, or unset DOCKER_HOST '
            "environment variable.\n"
        )


def run_context_show(context: Context, _flags: Flags, _names: list[str]) -> None:
    context.println(context.context_name)


def run_context_inspect(context: Context, flags: Flags, names: list[str]) -> int:
    """Print contexts, by default the current one, with `TLSMaterial` and `Storage` added.

    Returns 1 if any cannot be loaded.
    """
    from sampan.cli.commands.inspect import print_objects as show_objects

    def get(name: str) -> dict[str, Any]:
        stored_context = _load_context(context, name)
        is_stored = name != DEFAULT_CONTEXT
        paths = (
            (str(stored_context.meta_dir), str(stored_context.tls_dir))
            if is_stored
            else (IN_MEMORY, IN_MEMORY)
        )
        storage = {"MetadataPath": paths[0], "TLSPath": paths[1]}
        return {
            **stored_context.values,
            "TLSMaterial": stored_context.list_tls(),
            "Storage": storage,
        }

    return show_objects(context, flags.get_text("format"), get, names or [context.context_name])


_DOCKER_FLAG = Flag(
    "--docker stringToString",
    "The engine's endpoint: host=URL, ca=, cert= and key=FILE, skip-tls-verify=true, from=CONTEXT",
)
_DESCRIPTION_FLAG = Flag("--description string", "Description of the context")

CREATE = Command(
    run_context_create,
    "[OPTIONS] CONTEXT",
    flags=(_DESCRIPTION_FLAG, _DOCKER_FLAG, Flag("--from string", "Copy the context of this name")),
)
UPDATE = Command(run_context_update, "[OPTIONS] CONTEXT", flags=(_DESCRIPTION_FLAG, _DOCKER_FLAG))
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
