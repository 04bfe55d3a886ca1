"""`include`: other projects' files, loaded with their own directory and `.env`, then added.

An included project is self-contained: its relative paths resolve against its own directory. A
resource that both projects define must have identical definitions.
"""

from collections.abc import Callable, Mapping
from pathlib import Path as FilePath
from typing import Any

from sampan.compose.load.environment import read_env_files
from sampan.compose.load.failures import BadKey, FileMissing
from sampan.compose.load.files import refuse_remote
from sampan.lib.records import LightRecord

_KINDS = ("services", "jobs", "volumes", "networks", "secrets", "configs", "models")


class Included(LightRecord, frozen=True):
    """One entry of `include`: its files, their directory and their variables."""

    files: tuple[str, ...]
    directory: FilePath
    environment: Mapping[str, str]
    env_files: tuple[str, ...]


LoadModel = Callable[[Included], dict[str, Any]]


def apply_include(
    tree: dict[str, Any],
    directory: FilePath,
    environment: Mapping[str, str],
    trail: tuple[str, ...],
    load: LoadModel,
) -> None:
    """Replace the tree's `include` by the included objects; `chain` lists the including files."""
    entries = tree.pop("include", None)
    if entries is None:
        return
    if not isinstance(entries, list):
        raise BadKey(("include",), "`include` must be a list", whole=True)
    for index, entry in enumerate(entries):
        place = ("include", str(index))
        included = _read_entry(entry, directory, environment, trail, place)
        _add(load(included), tree, place)


def _list_texts(value: Any) -> list[str]:
    """Convert a string, a list or None to a list of strings."""
    return [value] if isinstance(value, str) else [str(entry) for entry in value or ()]


def _read_entry(
    entry: Any,
    directory: FilePath,
    environment: Mapping[str, str],
    trail: tuple[str, ...],
    place: tuple[str, ...],
) -> Included:
    """Resolve an `include` entry to files, directory and environment. Raises BadKey."""
    long = {"path": entry} if isinstance(entry, str) else entry
    if not isinstance(long, dict) or not long.get("path"):
        raise BadKey(place, "missing property 'path'", joint=" ")
    paths = _list_texts(long["path"])
    for path in paths:
        refuse_remote(path)
    files = [str(directory / path) for path in paths]
    if files[0] in trail:
        steps = "\n include ".join([*trail[1:], files[0]])
        raise BadKey(place, f"include cycle detected:\n{trail[0]}\n include {steps}", whole=True)
    own = directory / long["project_directory"] if long.get("project_directory") else None
    home = own or FilePath(files[0]).parent
    env_files = [str(directory / text) for text in _list_texts(long.get("env_file"))]
    if not env_files and (home / ".env").is_file():
        env_files = [str(home / ".env")]
    for path in files:
        if not FilePath(path).is_file():
            raise BadKey(place, f"open {path}: no such file or directory", whole=True)
    try:
        added = read_env_files(env_files, environment)
    except FileMissing as error:
        raise BadKey(place, error.message, whole=True) from error
    return Included(tuple(files), home, {**added, **environment}, tuple(env_files))


def _add(source: dict[str, Any], target: dict[str, Any], place: tuple[str, ...]) -> None:
    """Add an included tree's objects to `target`. Raises BadKey if both define one differently."""
    for kind in _KINDS:
        resources = source.get(kind)
        if not resources:
            continue
        own = target.get(kind) or {}
        for name, value in resources.items():
            if name in own and own[name] != value:
                raise BadKey((kind, name), "conflicts with imported resource", joint=" ")
            own[name] = value
        target[kind] = own
