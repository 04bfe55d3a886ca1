"""Determines a project's files, directory and name, as Docker Compose does."""

import os.path
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from sampan.compose.load.environment import read_env_files
from sampan.compose.load.errors import FileMissing
from sampan.errors import InvalidArgument, NotFound, Unsupported
from sampan.lib.go.gobool import BOOLEANS
from sampan.lib.records import LightRecord
from sampan.lib.workdir import find_current_directory

DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDE_FILES = (
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
)
_REMOTE_PREFIXES = ("https://", "http://", "git@", "git://", "ssh://", "oci://", "github.com/")


def reject_remote(path: str) -> None:
    """Raise Unsupported if the path is a URL, or a Git or OCI reference."""
    if path.startswith(_REMOTE_PREFIXES):
        raise Unsupported(f"{path}: Compose files are read from local files only")


class ProjectFiles(LightRecord, frozen=True):
    """A project's absolute files (or `-`), its directory and all its variables."""

    files: tuple[str, ...]
    directory: Path
    environment: dict[str, str]
    env_files: tuple[str, ...]
    warnings: tuple[str, ...]
    loaded_env_files: tuple[str, ...]  # absolute paths, including default `.env` files


class ProjectFileOptions(LightRecord, frozen=True, kw_only=True):
    """The options that say where a project's files are; `environment` is the process's own."""

    files: Sequence[str] = ()
    project_directory: str = ""
    env_files: Sequence[str] = ()
    environment: Mapping[str, str] = {}
    working_directory: Path | None = None  # None: the process's own

    @property
    def base(self) -> Path:
        """Return the working directory: the given one, or else the process's own."""
        return self.working_directory or Path(find_current_directory())

    def make_absolute(self, names: Sequence[str]) -> tuple[str, ...]:
        """Return absolute paths, resolving `..` without following symlinks; `-` is unchanged."""
        return tuple(name if name == "-" else os.path.normpath(self.base / name) for name in names)

    def list_env_files(self) -> tuple[str, ...]:
        """Return the given env files, or else those that COMPOSE_ENV_FILES names."""
        from_environment = self.environment.get("COMPOSE_ENV_FILES", "").split(",")
        return tuple(self.env_files) or tuple(filter(None, from_environment))

    def choose_directory(self, files: Sequence[str]) -> Path:
        """Return the project directory: the given one, the first file's, or the working one."""
        if self.project_directory:
            return Path(*self.make_absolute([self.project_directory]))
        return next((Path(file).parent for file in files if file != "-"), self.base)

    def find_env_files(self, variables: Mapping[str, str], files: Sequence[str]) -> tuple[str, ...]:
        """Return the absolute paths of the env files, or else of the directory's existing `.env`.

        COMPOSE_DISABLE_ENV_FILE in `variables` turns off that default.
        """
        paths = self.make_absolute(self.list_env_files())
        if not paths and not BOOLEANS.get(variables.get("COMPOSE_DISABLE_ENV_FILE", "")):
            default = self.choose_directory(self.make_absolute(files)) / ".env"
            paths = (str(default),) if default.is_file() else ()
        return paths

    def add_variables(self, variables: Mapping[str, str], files: Sequence[str]) -> dict[str, str]:
        """Return the env files' variables, overridden by `variables`."""
        return {**read_env_files(self.find_env_files(variables, files), variables), **variables}


def find_project_files(options: ProjectFileOptions) -> ProjectFiles:
    """Find a project's files, directory and variables.

    The files are those given, else those in COMPOSE_FILE, else the nearest default file with its
    override. Env files are read before that choice, and again for the chosen directory. Raises
    NotFound for a missing file, and Unsupported for a remote one.
    """
    for file in options.files:
        reject_remote(file)
    paths = options.make_absolute(options.files)
    warnings: list[str] = []
    variables = {"PWD": str(options.base), **options.environment}
    initial_env_files = options.find_env_files(variables, paths)
    variables = options.add_variables(variables, paths)
    if not paths and "COMPOSE_FILE" in variables:
        separator = variables.get("COMPOSE_PATH_SEPARATOR") or ":"
        paths = options.make_absolute(variables["COMPOSE_FILE"].split(separator))
    paths = paths or _find_default_files(options.choose_directory(paths), warnings)
    if not paths:
        raise NotFound("no configuration file provided: not found")
    project_env_files = options.find_env_files(variables, paths)
    variables = options.add_variables(variables, paths)
    for file in paths:
        if file != "-" and not Path(file).exists():
            raise FileMissing(f"open {file}: no such file or directory")
    directory = options.choose_directory(paths)
    all_env_files = (*initial_env_files, *project_env_files)
    return ProjectFiles(
        paths, directory, variables, options.list_env_files(), tuple(warnings), all_env_files
    )


def _find_default_files(start: Path, warnings: list[str]) -> tuple[str, ...]:
    """Return the nearest Compose file in `start` or above it, with its override file.

    Appends to `warnings` if several files match. Returns () if there is no Compose file.
    """
    for directory in (start, *start.parents):
        main_files = _list_existing(directory, DEFAULT_FILES)
        if not main_files:
            continue
        overrides = _list_existing(directory, OVERRIDE_FILES)
        for kind, files in (("config", main_files), ("override", overrides)):
            if len(files) > 1:
                warnings.append(
                    f"Found multiple {kind} files with supported names: {', '.join(files)}"
                )
                warnings.append(f"Using {files[0]}")
        return (main_files[0], *overrides[:1])
    return ()


def _list_existing(directory: Path, names: Sequence[str]) -> list[str]:
    return [str(directory / name) for name in names if (directory / name).exists()]


def normalise_project_name(text: str) -> str:
    """Reduce a text to a valid project name: lower-case letters, digits, `_` and `-`."""
    return re.sub(r"[^a-z0-9_-]", "", text.lower()).lstrip("_-")


def check_project_name(name: str) -> str:
    """Return a project name unchanged; raise InvalidArgument if it isn't valid."""
    if normalise_project_name(name) != name:
        raise InvalidArgument(
            f'invalid project name "{name}": must consist only of lowercase alphanumeric '
            "characters, hyphens, and underscores as well as start with a letter or number"
        )
    return name
