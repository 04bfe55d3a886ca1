"""Checking a tree against a Compose schema, with Docker Compose's messages.

The schemas are the published ones, as data files:
`data/compose-spec.json` from https://github.com/compose-spec/compose-go (Apache-2.0) and, for
stacks, `data/stack-config_schema_v3.13.json` from https://github.com/docker/cli (Apache-2.0).
They need only a handful of JSON Schema's keywords, and loading a full validator takes longer than
loading a project: so the keywords are walked here (a test compares the results with
the jsonschema package's).

Only the most specific violation is reported: the deepest one in the tree.
"""

import re
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path as FilePath
from typing import Any

from sampan.compose.load.errors import BadKey, KeyPath
from sampan.compose.load.rules import format_scalar
from sampan.compose.model.scalars import BadDuration, Duration
from sampan.lib.jsontext import decode

_DATA_DIR = FilePath(__file__).parent / "data"
COMPOSE_SCHEMA = "compose-spec.json"
STACK_SCHEMA = "stack-config_schema_v3.13.json"
_NOT_FOR_JOBS = (
    *("deploy", "scale", "restart", "post_start", "pre_start", "pre_stop", "container_name"),
    *("attach", "develop", "extends", "provider", "links", "external_links"),
)
NOT_FOR_HOOKS = (*_NOT_FOR_JOBS, "build", "depends_on", "healthcheck", "ports", "expose")

SchemaViolation = tuple[KeyPath, str, int]  # path, message, specificity
_TYPE_CHECKS: dict[str, Callable[[Any], bool]] = {
    "object": lambda value: isinstance(value, dict),
    "array": lambda value: isinstance(value, list),
    "string": lambda value: isinstance(value, str),
    "boolean": lambda value: isinstance(value, bool),
    "null": lambda value: value is None,
    "number": lambda value: isinstance(value, int | float) and not isinstance(value, bool),
    "integer": lambda value: (
        (isinstance(value, int) and not isinstance(value, bool))
        or (isinstance(value, float) and value.is_integer())
    ),
}
_PORT = re.compile(r"^\d+(-\d+)?(/[a-zA-Z]+)?$")


@cache
def load_schema(name: str) -> dict[str, Any]:
    """Return a schema from the data directory, cached; Compose's gets the newer keys added."""
    schema: dict[str, Any] = decode((_DATA_DIR / name).read_bytes())
    if name == COMPOSE_SCHEMA:
        _add_newer_keys(schema)
    return schema


def _add_newer_keys(schema: dict[str, Any]) -> None:
    """Add the keys of Compose 5.6 to 5.8, which the data file doesn't have yet."""

    def mapping(properties: dict[str, Any], *required: str) -> dict[str, Any]:
        return {**schema["$defs"]["service"], "properties": properties, "required": required}

    text = {"type": "string"}
    boolean = {"type": ["boolean", "string"]}
    keys = schema["$defs"]["service"]["properties"]
    keys["umask"] = {"type": ["integer", "string", "null"]}
    (attachment,) = keys["networks"]["oneOf"][1]["patternProperties"].values()
    attachment["oneOf"][0]["properties"]["use_service_name_alias"] = boolean
    hook = {key: rule for key, rule in keys.items() if key not in NOT_FOR_HOOKS}
    schema["$defs"]["pre_start_hook"] = mapping(hook | {"per_replica": boolean})
    choices = {"concurrency": ["forbid", "queue"], "missed_fires": ["one", "skip"]}
    schedule_keys = {"cron": text, "timezone": text} | {
        key: {"enum": choice} for key, choice in choices.items()
    }
    schedule = {"type": "array", "items": {"oneOf": [text, mapping(schedule_keys, "cron")]}}
    job = {key: rule for key, rule in keys.items() if key not in _NOT_FOR_JOBS}
    job["triggers"] = mapping({"manual": boolean, "schedule": schedule})
    services = schema["properties"]["services"]
    names = dict.fromkeys(services["patternProperties"], mapping(job, "triggers"))
    schema["properties"]["jobs"] = {**services, "patternProperties": names}


def validate(tree: Any, name: str = COMPOSE_SCHEMA, *, allow_duplicates: bool = False) -> bool:
    """Validate a tree against a schema; raise BadKey for the most specific violation.

    `allow_duplicates` allows equal items in lists; the result says whether there were any.
    """
    most_specific: SchemaViolation | None = None
    validator = _Validator(load_schema(name), allow_duplicates)
    for violation in validator.iter_violations(load_schema(name), tree, ()):
        if most_specific is None or violation[2] > most_specific[2]:
            most_specific = violation
    if most_specific is not None:
        raise BadKey(most_specific[0], most_specific[1], separator=" ")
    return validator.has_duplicates


class _Validator:
    def __init__(self, root: dict[str, Any], allow_duplicates: bool) -> None:
        self._root = root
        self._allows_duplicates = allow_duplicates
        self.has_duplicates = False

    def _resolve(self, schema: dict[str, Any]) -> dict[str, Any]:
        """Follow a JSON schema's `$ref` chain to the schema that it names."""
        while "$ref" in schema:
            target: Any = self._root
            for part in schema["$ref"].removeprefix("#/").split("/"):
                target = target[part]
            schema = target
        return schema

    def iter_violations(
        self, schema: dict[str, Any], value: Any, path: KeyPath
    ) -> Iterator[SchemaViolation]:
        """Yield the path, message and specificity of each way in which `value` breaks `schema`."""
        schema = self._resolve(schema)
        expected = schema.get("type")
        if expected is not None:
            kinds = [expected] if isinstance(expected, str) else expected
            if not any(_TYPE_CHECKS[kind](value) for kind in kinds):
                yield path, f"must be a {_format_types(kinds)}", len(path)
                return
        yield from _check_scalar(schema, value, path)
        if isinstance(value, dict):
            yield from self._check_mapping(schema, value, path)
        elif isinstance(value, list):
            yield from self._check_list(schema, value, path)
        yield from self._check_alternatives(schema, value, path)

    def _check_mapping(
        self, schema: dict[str, Any], value: dict[str, Any], path: KeyPath
    ) -> Iterator[SchemaViolation]:
        """Yield a mapping's schema violations: missing, invalid and unknown properties."""
        missing = [f"'{key}'" for key in schema.get("required", ()) if key not in value]
        if missing:
            noun = "property" if len(missing) == 1 else "properties"
            yield path, f"missing {noun} {', '.join(missing)}", len(path)
        properties = schema.get("properties", {})
        patterns = schema.get("patternProperties", {})
        additional = schema.get("additionalProperties", True)
        extra = []
        for key, item in value.items():
            is_known = False
            if key in properties:
                is_known = True
                yield from self.iter_violations(properties[key], item, (*path, key))
            for pattern, subschema in patterns.items():
                if re.search(pattern, key):
                    is_known = True
                    yield from self.iter_violations(subschema, item, (*path, key))
            if is_known or additional is True:
                continue
            if additional is False:
                extra.append(key)
            else:
                yield from self.iter_violations(additional, item, (*path, key))
        if extra:
            names = ", ".join(f"'{key}'" for key in extra)
            yield path, f"additional properties {names} not allowed", len(path) + 1

    def _check_list(
        self, schema: dict[str, Any], value: list[Any], path: KeyPath
    ) -> Iterator[SchemaViolation]:
        """Yield a list's schema violations: invalid items and forbidden duplicates.

        If duplicates are allowed, sets `has_duplicates` instead.
        """
        items = schema.get("items")
        if items:
            for index, item in enumerate(value):
                yield from self.iter_violations(items, item, (*path, str(index)))
        if schema.get("uniqueItems") and (equal := _find_equal_items(value)):
            if self._allows_duplicates:
                self.has_duplicates = True
            else:
                yield path, f"items at {equal[0]} and {equal[1]} are equal", len(path)

    def _check_alternatives(
        self, schema: dict[str, Any], value: Any, path: KeyPath
    ) -> Iterator[SchemaViolation]:
        """Yield a value's violations of the schema's `oneOf` and `anyOf`.

        If no branch matches, yields those of all branches. `oneOf` also fails if several match.
        """
        for keyword in ("oneOf", "anyOf"):
            branches = schema.get(keyword)
            if not branches:
                continue
            branch_errors = [list(self.iter_violations(branch, value, path)) for branch in branches]
            match_count = sum(not violations for violations in branch_errors)
            if not match_count:
                for violations in branch_errors:
                    yield from violations
            elif keyword == "oneOf" and match_count > 1:
                yield path, "oneOf failed, more than one schema matched", len(path)


def _find_equal_items(items: list[Any]) -> tuple[int, int] | None:
    """Return the positions of the first two equal items, or None."""
    seen: dict[str, list[int]] = {}
    for second, item in enumerate(items):
        # Only items with the same scalars are compared: a range of ports has thousands.
        members = item.values() if isinstance(item, dict) else [item]
        key = repr(sorted(repr(member) for member in members if isinstance(member, str | int)))
        for first in seen.setdefault(key, []):
            if items[first] == item and type(items[first]) is type(item):
                return first, second
        seen[key].append(second)
    return None


def _check_scalar(schema: dict[str, Any], value: Any, path: KeyPath) -> Iterator[SchemaViolation]:
    """Yield a value's violations of the schema's enum, pattern, format and bounds."""
    depth = len(path)
    if "enum" in schema and value not in schema["enum"]:
        allowed = ", ".join(f"'{item}'" for item in schema["enum"])
        yield path, f"value must be one of {allowed}", depth
    if isinstance(value, str):
        pattern = schema.get("pattern")
        if pattern and not re.search(pattern, value):
            yield path, f"'{value}' does not match pattern '{pattern}'", depth
        problem = _check_format(schema.get("format", ""), value)
        if problem:
            yield path, problem, depth
    if _TYPE_CHECKS["number"](value):
        low = schema.get("minimum")
        high = schema.get("maximum")
        if low is not None and value < low:
            yield path, f"must be greater than or equal to {format_scalar(low)}", depth
        if high is not None and value > high:
            yield path, f"must be less than or equal to {format_scalar(high)}", depth


def _check_format(kind: str, value: str) -> str:
    """Return why a string isn't a valid "duration" or "expose"; "" if valid, or another `kind`."""
    if kind == "duration":
        try:
            Duration.parse(value)
        except BadDuration as error:
            return f"'{value}' is not valid duration: {error.message}"
    if kind == "expose" and not _PORT.match(value):
        return f"'{value}' is not valid expose"
    return ""


def _format_types(kinds: list[str]) -> str:
    """Join JSON schema type names for a message, as in "array, mapping or string"."""
    names = sorted("mapping" if kind == "object" else kind for kind in kinds)
    return names[0] if len(names) == 1 else f"{', '.join(names[:-1])} or {names[-1]}"
