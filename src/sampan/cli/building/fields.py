"""Parse build flags with CSV fields, such as "type=local,dest=out" or "id=token,env=TOKEN".

As in BuildKit's clients, a field that contains a comma must be quoted.
"""

from __future__ import annotations

import csv
import os

from sampan.cli.command import Exit
from sampan.lib.go.gobool import BOOLEANS

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from typing import TypeVar

    ResultT = TypeVar("ResultT")

ANNOTATION_TYPES = ("manifest", "index", "manifest-descriptor", "index-descriptor")
MAX_SECRET_BYTES = 500 << 10  # BuildKit's maximum secret size


class OutputFlag:
    """One -o: an exporter's type, its attributes, and its local destination ("" for none)."""

    __slots__ = ("attributes", "dest", "kind")

    def __init__(self, kind: str, attributes: dict[str, str], dest: str = "") -> None:
        self.kind = kind
        self.attributes = attributes
        self.dest = dest

    @property
    def is_layout(self) -> bool:
        """Return whether the image is exported as a directory instead of a tar archive."""
        is_tar_disabled = not BOOLEANS.get(self.attributes.get("tar") or "true", True)
        return self.kind in {"oci", "docker"} and is_tar_disabled


def split_fields(text: str) -> list[str]:
    """Split one line of CSV. Raises ValueError."""
    try:
        return next(csv.reader([text], strict=True), [])
    except csv.Error as error:
        raise ValueError(f"invalid fields {text!r}: {error}") from error


def parse_pairs(text: str, *, known: frozenset[str] | None = None) -> dict[str, str]:
    """Parse `name=value,...`, lowercasing the names in `known`, or all names if it is None.

    Raises ValueError for invalid CSV or a field without "=".
    """
    pairs = {}
    for field in split_fields(text):
        name, equals, value = field.partition("=")
        if not equals:
            raise ValueError(f"invalid field '{field}' must be a key=value pair")
        lower = name.strip().lower()
        pairs[lower if known is None or lower in known else name] = value
    return pairs


def parse_output(text: str) -> OutputFlag:
    """Parse a value of -o. Raises ValueError.

    A bare path is a local output, and "-" a tar archive on stdout. `registry` becomes `image`,
    pushed by default, and `docker` without `dest` becomes `moby`. `tar` and `oci` default to
    stdout.
    """
    if text == "-":
        return OutputFlag("tar", {}, "-")
    if "=" not in text:
        return OutputFlag("local", {}, text)
    attributes = parse_pairs(text)
    kind = attributes.pop("type", "")
    dest = attributes.pop("dest", "")
    if not kind:
        raise ValueError("type is required for output")
    if kind == "registry":
        kind = "image"
        attributes = {**attributes, "push": attributes.get("push", "true")}
    if kind == "docker" and not dest:
        kind = "moby"
    if kind == "local" and not dest:
        raise ValueError("dest is required for local output")
    if kind in {"tar", "oci", "docker"} and not dest:
        dest = "-"
    output = OutputFlag(kind, attributes, dest)
    if output.is_layout and dest == "-":
        raise ValueError(f"dest is required for {kind} output with tar=false")
    return output


def parse_annotation(text: str) -> dict[str, str]:
    """Convert `[KIND[PLATFORM],...:]NAME=VALUE` to attributes of exporters. Raises ValueError.

    The keys are `annotation.NAME` without a kind, else `annotation-KIND[PLATFORM].NAME`.
    """
    name, _, value = text.partition("=")
    kinds, colon, key = name.partition(":")
    if not colon:
        return {f"annotation.{name}": value}
    parsed = {}
    for kind_spec in kinds.split(","):
        kind, bracket, platform = kind_spec.partition("[")
        if kind not in ANNOTATION_TYPES or (bracket and not platform.endswith("]")):
            raise ValueError(
                f"invalid annotation type {kind_spec!r}: one of {', '.join(ANNOTATION_TYPES)}"
            )
        parsed[f"annotation-{kind_spec}.{key}"] = value
    return parsed


def parse_cache_entry(text: str) -> tuple[str, dict[str, str]]:
    """Return a cache's type and attributes; a bare name means a registry. Raises ValueError."""
    if "=" not in text:
        return "registry", {"ref": text}
    attributes = parse_pairs(text)
    kind = attributes.pop("type", "")
    if not kind:
        raise ValueError(f"type required form> {text!r}")
    return kind, attributes


def parse_secret(text: str, environment: Mapping[str, str]) -> tuple[str, Callable[[], bytes]]:
    """Parse a --secret value, and return the ID and a function that reads the secret.

    With only an ID, the secret is the environment variable of that name if it is set, else the
    file. An unset `env` variable gives an empty secret. Raises ValueError for invalid fields, or
    for a file that is missing or too large.
    """
    pairs = parse_pairs(text)
    kind = pairs.pop("type", "")
    identifier = pairs.pop("id", "")
    path = pairs.pop("source", pairs.pop("src", ""))
    variable = pairs.pop("env", "")
    if pairs:
        raise ValueError(f"unexpected key '{next(iter(pairs))}' in '{text}'")
    if kind not in {"", "file", "env"}:
        raise ValueError(f'unsupported secret type "{kind}"')
    if not identifier:
        raise ValueError(f"secret missing ID in '{text}'")
    if kind == "env" and not variable:
        variable = path or identifier
        path = ""
    if not variable and not path:
        variable, path = (identifier, "") if identifier in environment else ("", identifier)
    if variable:
        value = environment.get(variable, "").encode("utf-8", "surrogateescape")
        return identifier, lambda: value
    if not os.path.isfile(path):
        raise ValueError(f"failed to stat {path}: no such file or directory")
    if os.path.getsize(path) > MAX_SECRET_BYTES:
        raise ValueError(f"invalid secret size: {path} is larger than {MAX_SECRET_BYTES} bytes")
    return identifier, lambda: _read_file(path)


def _read_file(path: str) -> bytes:
    with open(path, "rb") as file:
        return file.read()


def parse_agent(text: str, environment: Mapping[str, str]) -> tuple[str, list[str]]:
    """Parse a value of --ssh; return the id and the socket or key files. Raises ValueError.

    The default is SSH_AUTH_SOCK. Every path must exist.
    """
    identifier, _, paths = text.partition("=")
    if not identifier:
        raise ValueError(f"invalid ssh value '{text}'")
    agent_paths = [path for path in paths.split(",") if path]
    if not agent_paths:
        socket = environment.get("SSH_AUTH_SOCK", "")
        if not socket:
            raise ValueError(
                f"invalid empty ssh agent socket: make sure SSH_AUTH_SOCK is set ({text})"
            )
        agent_paths = [socket]
    for path in agent_paths:
        if not os.path.exists(path):
            raise ValueError(f"failed to open {path}: no such file or directory")
    return identifier, agent_paths


def wrap_flag_parser(flag: str, parse: Callable[[str], ResultT]) -> Callable[[str], ResultT]:
    """Wrap `parse` so that its ValueError becomes an Exit with a message about `flag`."""

    def wrapper(text: str) -> ResultT:
        try:
            return parse(text)
        except ValueError as error:
            raise Exit(1, f"ERROR: --{flag}: {error}") from error

    return wrapper
