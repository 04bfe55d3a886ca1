"""`include`: other projects' files, loaded with their own directory and `.env`, then added.

An included project is self-contained: its relative paths resolve against its own directory. A
resource that both projects define must have identical definitions.
"""

from collections.abc import Callable, Mapping
from pathlib import Path as FilePath
from typing import Any

from sampan.compose.load.environment import read_env_files
from sampan.compose.load.errors import BadKey, FileMissing
from sampan.compose.load.files import reject_remote
from sampan.lib.records import LightRecord

_RESOURCE_KINDS = ("services", "jobs", "volumes", "networks", "secrets", "configs", "models")


class IncludeEntry(LightRecord, frozen=True):
    """One entry of `include`: its files, their directory and their variables."""

    files: tuple[str, ...]
    directory: FilePath
    environment: Mapping[str, str]
    env_files: tuple[str, ...]


LoadModel = Callable[[IncludeEntry], dict[str, Any]]


def apply_include(
    tree: dict[str, Any],
    directory: FilePath,
    environment: Mapping[str, str],
    chain: tuple[str, ...],
    load: LoadModel,
) -> None:
    """Replace the tree's `include` by the included objects; `chain` lists the including files.

    Raises BadKey for an invalid entry, a cycle or a conflicting definition.
    """
    entries = tree.pop("include", None)
    if entries is None:
        return
    if not isinstance(entries, list):
        raise BadKey(("include",), "`include` must be a list", omit_path=True)
    for index, entry in enumerate(entries):
        key_path = ("include", str(index))
        included = _read_entry(entry, directory, environment, chain, key_path)
        _import_resources(load(included), tree, key_path)


def _to_string_list(value: Any) -> list[str]:
    """Convert a string, a list or None to a list of strings."""
    return [value] if isinstance(value, str) else [str(entry) for entry in value or ()]


def _read_entry(
    entry: Any,
    directory: FilePath,
    environment: Mapping[str, str],
    chain: tuple[str, ...],
    key_path: tuple[str, ...],
) -> IncludeEntry:
    """Resolve an `include` entry to files, directory and environment.

    The directory defaults to the first file's, and the env file to its `.env`; `environment` wins
    over env files. Raises BadKey for a cycle or a missing path or file, and Unsupported for a URL.
    """
    long_form = {"path": entry} if isinstance(entry, str) else entry
    if not isinstance(long_form, dict) or not long_form.get("path"):
        raise BadKey(key_path, "missing property 'path'", separator=" ")
    paths = _to_string_list(long_form["path"])
    for path in paths:
        reject_remote(path)
    files = [str(directory / path) for path in paths]
    if files[0] in chain:
        includes = "\n include ".join([*chain[1:], files[0]])
        raise BadKey(
            key_path, f"include cycle detected:\n{chain[0]}\n include {includes}", omit_path=True
        )
    explicit_dir = (
        directory / long_form["project_directory"] if long_form.get("project_directory") else None
    )
    project_dir = explicit_dir or FilePath(files[0]).parent
    env_files = [str(directory / text) for text in _to_string_list(long_form.get("env_file"))]
    if not env_files and (project_dir / ".env").is_file():
        env_files = [str(project_dir / ".env")]
    for path in files:
        if not FilePath(path).is_file():
            raise BadKey(key_path, f"open {path}: no such file or directory", omit_path=True)
    try:
        added = read_env_files(env_files, environment)
    except FileMissing as error:
        raise BadKey(key_path, error.message, omit_path=True) from error
    return IncludeEntry(tuple(files), project_dir, {**added, **environment}, tuple(env_files))


def _import_resources(
    source: dict[str, Any], target: dict[str, Any], key_path: tuple[str, ...]
) -> None:
    """Add an included tree's objects to `target`. Raises BadKey if both define one differently."""
    for kind in _RESOURCE_KINDS:
        resources = source.get(kind)
        if not resources:
            continue
        existing = target.get(kind) or {}
        for name, value in resources.items():
            if name in existing and existing[name] != value:
                raise BadKey((kind, name), "conflicts with imported resource", separator=" ")
            existing[name] = value
        target[kind] = existing
