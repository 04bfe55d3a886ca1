"""A project's files, directory and name, decided as by Docker Compose."""

import os.path
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from sampan.compose.load.environment import read_env_files
from sampan.compose.load.failures import FileMissing
from sampan.errors import InvalidArgument, NotFound, Unsupported
from sampan.lib.go.gobool import BOOLEANS
from sampan.lib.records import LightRecord

DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDE_FILES = (
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
)
_REMOTE = ("https://", "http://", "git@", "git://", "ssh://", "oci://", "github.com/")


class NoComposeFile(NotFound):
    def __init__(self) -> None:
        super().__init__("no configuration file provided: not found")


class BadProjectName(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(
            f'invalid project name "{name}": must consist only of lowercase alphanumeric '
            "characters, hyphens, and underscores as well as start with a letter or number"
        )


def refuse_remote(path: str) -> None:
    if path.startswith(_REMOTE):
        raise Unsupported(f"{path}: Compose files are read from local files only")


class ProjectFiles(LightRecord, frozen=True):
    """A project's absolute files (or `-`), its directory and all its variables."""

    files: tuple[str, ...]
    directory: Path
    environment: dict[str, str]
    env_files: tuple[str, ...]
    warnings: tuple[str, ...]


def find_project_files(
    *,
    files: Sequence[str],
    project_directory: str,
    env_files: Sequence[str],
    environment: Mapping[str, str],
    working_directory: Path,
) -> ProjectFiles:
    """Find a project's files and variables. Raises NoComposeFile, FileMissing, Unsupported."""
    for file in files:
        refuse_remote(file)
    wanted = _make_absolute(working_directory, project_directory) if project_directory else None
    found = tuple(_make_absolute(working_directory, file) for file in files)
    warnings: list[str] = []

    def directory() -> Path:
        return _choose_directory(found, wanted, working_directory)

    given = _list_env_files(env_files, environment)
    paths = [_make_absolute(working_directory, file) for file in given]
    variables = {"PWD": str(working_directory), **environment}
    add_env_files(variables, paths, directory())
    if not found and "COMPOSE_FILE" in variables:
        separator = variables.get("COMPOSE_PATH_SEPARATOR") or ":"
        names = variables["COMPOSE_FILE"].split(separator)
        found = tuple(_make_absolute(working_directory, name) for name in names)
    if not found:
        found = _search(directory(), warnings)
    if not found:
        raise NoComposeFile
    add_env_files(variables, paths, directory())
    for file in found:
        if file != "-" and not Path(file).exists():
            raise FileMissing(f"open {file}: no such file or directory")
    return ProjectFiles(found, directory(), variables, given, tuple(warnings))


def find_variables(
    *,
    files: Sequence[str],
    project_directory: str,
    env_files: Sequence[str],
    environment: Mapping[str, str],
    working_directory: Path,
) -> dict[str, str]:
    """Return `environment` plus what the env files set, without reading a Compose file."""
    wanted = _make_absolute(working_directory, project_directory) if project_directory else None
    found = tuple(_make_absolute(working_directory, file) for file in files)
    paths = [
        _make_absolute(working_directory, file) for file in _list_env_files(env_files, environment)
    ]
    variables = dict(environment)
    add_env_files(variables, paths, _choose_directory(found, wanted, working_directory))
    return variables


def _list_env_files(given: Sequence[str], environment: Mapping[str, str]) -> tuple[str, ...]:
    """Return the given env files, or else those that COMPOSE_ENV_FILES names."""
    named = environment.get("COMPOSE_ENV_FILES", "").split(",")
    return tuple(given) or tuple(filter(None, named))


def _choose_directory(files: Sequence[str], wanted: str | None, working_directory: Path) -> Path:
    """Return the project directory: `wanted`, the first file's, or the working one."""
    first = next((file for file in files if file != "-"), None)
    return Path(wanted or (str(Path(first).parent) if first else working_directory))


def add_env_files(variables: dict[str, str], paths: Sequence[str], directory: Path) -> None:
    """Add the variables that aren't set yet from `paths`, or else from the directory's `.env`."""
    if not paths and not BOOLEANS.get(variables.get("COMPOSE_DISABLE_ENV_FILE", "")):
        default = directory / ".env"
        paths = [str(default)] if default.is_file() else []
    for name, value in read_env_files(paths, variables).items():
        variables.setdefault(name, value)


def _make_absolute(base: Path, name: str) -> str:
    """Return an absolute path, resolving `..` without following links; `-` stays."""
    return name if name == "-" else os.path.normpath(base / name)


def _search(start: Path, warnings: list[str]) -> tuple[str, ...]:
    """Return the nearest Compose file in `start` or above it, with its override file."""
    for folder in (start, *start.parents):
        main = _list_existing(folder, DEFAULT_FILES)
        if not main:
            continue
        if len(main) > 1:
            warnings += [
                f"Found multiple config files with supported names: {', '.join(main)}",
                f"Using {main[0]}",
            ]
        over = _list_existing(folder, OVERRIDE_FILES)
        if len(over) > 1:
            warnings += [
                f"Found multiple override files with supported names: {', '.join(over)}",
                f"Using {over[0]}",
            ]
        return (main[0], *over[:1])
    return ()


def _list_existing(folder: Path, names: Sequence[str]) -> list[str]:
    return [str(folder / name) for name in names if (folder / name).exists()]


def normalise_name(text: str) -> str:
    """Reduce a text to a valid project name: lower-case letters, digits, `_` and `-`."""
    return re.sub(r"[^a-z0-9_-]", "", text.lower()).lstrip("_-")


def check_name(name: str) -> str:
    """Return a project name unchanged; raise BadProjectName if it isn't valid."""
    if normalise_name(name) != name:
        raise BadProjectName(name)
    return name
