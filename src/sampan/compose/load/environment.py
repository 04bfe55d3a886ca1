"""Environment files: the project's `.env`, and the services' `env_file` and `label_file`.

Nothing here reads `os.environ`: the environment is passed in as a mapping.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path

from sampan.compose.load import dotenv
from sampan.compose.load.errors import BadKey, FileMissing
from sampan.compose.load.template import Lookup, MessageCallback, format_unset_warning
from sampan.compose.load.text import decode_env_text
from sampan.compose.model.attributes import EnvFile
from sampan.compose.model.model import ComposeService
from sampan.errors import InvalidArgument
from sampan.lib.records import replace
from sampan.wire.extensions.labels import DOMAIN, DOMAIN_LOGIN, check_label_file, read_labels


def read_env_files(files: Sequence[str], environment: Mapping[str, str]) -> dict[str, str]:
    """Return the files' variables; later files win, and references prefer `environment`.

    Raises FileMissing for a missing file, and InvalidArgument for an unreadable or malformed file.
    """
    variables: dict[str, str] = {}
    for file in files:
        path = Path(file)
        if not path.exists():
            raise FileMissing(f"couldn't find env file: {file}")
        if path.is_dir():
            raise InvalidArgument(f"{file} is a directory")
        dotenv.parse_env_file(
            _read_text(path), file, variables, dotenv.chain_lookup(environment, variables)
        )
    return variables


def resolve_environment(
    service: ComposeService, environment: Mapping[str, str], warn: MessageCallback
) -> ComposeService:
    """Return the service with its env files merged into `environment`, and `env_file` cleared.

    The service's own entries win; those without a value come from the `environment` argument, or
    stay None. Raises BadKey for a missing required file, and InvalidArgument for an invalid one.
    """
    explicit = {
        name: environment.get(name) if value is None else value
        for name, value in service.environment.items()
    }
    explicit_values = {name: value for name, value in explicit.items() if value is not None}
    variables = dict(explicit_values)
    for file in service.env_file:
        try:
            _read_env_file(file, variables, dotenv.chain_lookup(environment, explicit_values), warn)
        except FileMissing as error:
            key = ("services", service.name, "env_file")
            raise BadKey(key, error.message, omit_path=True) from error
    return replace(service, environment={**variables, **explicit}, env_file=())


def list_interpreted_variables(
    service: ComposeService, environment: Mapping[str, str]
) -> list[str]:
    """Return the variables that would differ if env files without a `format` were read raw.

    The names are sorted. Returns [] if a file is not valid in the raw format.
    """
    files = tuple(replace(file, format=file.format or "raw") for file in service.env_file)
    try:
        raw = resolve_environment(replace(service, env_file=files), environment, lambda _: None)
    except InvalidArgument:
        return []  # a line such as `export A=b` is valid only in Compose's syntax
    values = resolve_environment(service, environment, lambda _: None).environment
    return sorted(name for name, value in values.items() if raw.environment.get(name) != value)


def _read_env_file(
    file: EnvFile, variables: dict[str, str], lookup: Lookup, warn: MessageCallback
) -> None:
    """Add a file's entries to `variables`, warning of unset variables that it refers to.

    A missing file raises FileMissing if it is required, and is skipped otherwise. Raises
    InvalidArgument if the file is invalid.
    """
    path = Path(file.path)
    if not path.exists():
        if file.required:
            raise FileMissing(_format_missing("env", file.path))
        return
    dotenv.parse_env_file(
        _read_text(path),
        file.path,
        variables,
        lookup,
        file_format=file.format,
        on_unset=lambda name: warn(format_unset_warning(name)),
    )


def resolve_labels(service: ComposeService, *, discard: bool) -> ComposeService:
    """Return the service with its label files merged in; its own `labels` win.

    `discard` clears `label_file`. Raises InvalidArgument if a label file is missing or invalid, or
    has an incomplete access control label.
    """
    labels: dict[str, str] = {}
    texts: dict[str, str] = {}
    for file in service.label_file:
        path = Path(file)
        if not path.exists():
            key = ("services", service.name, "label_file")
            raise BadKey(key, _format_missing("label", file), omit_path=True)
        values: dict[str, str] = {}
        texts[file] = _read_text(path)
        dotenv.parse_env_file(texts[file], file, values, dotenv.chain_lookup(labels))
        labels.update(values)
    labels.update(service.labels)
    for file, text in texts.items():
        check_label_file(file, text.splitlines(), labels)
    files = () if discard else service.label_file
    return replace(service, labels=labels, label_file=files)


def warn_of_empty_label_files(
    service: ComposeService, files: Sequence[str], warn: MessageCallback
) -> None:
    """Warn if a site without authentication has an empty label file.

    A failed `domains password >FILE` leaves such a file behind.
    """
    labels = read_labels(service.labels)
    if DOMAIN not in labels or DOMAIN_LOGIN in labels:
        return
    for path in map(Path, files):
        if path.is_file() and path.stat().st_size == 0:
            warn(
                f'service "{service.name}": label file {path} is empty, so the site requires no '
                "password: run `sampan domains password USER` to generate the label"
            )


def _format_missing(kind: str, path: str) -> str:
    return f"{kind} file {path} not found: stat {path}: no such file or directory"


def _read_text(path: Path) -> str:
    """Read an env file, with all line ends as newlines. Raises InvalidArgument."""
    try:
        content = path.read_bytes()
    except OSError as error:
        raise InvalidArgument(f"failed to read {path}: {error}") from error
    return decode_env_text(content, str(path))
