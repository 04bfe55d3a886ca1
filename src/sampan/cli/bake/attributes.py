"""Attributes of a bake target: the parsing of their values, inheritance, and `--set`."""

from fnmatch import fnmatchcase

from sampan.cli.bake.values import BadHcl, to_boolean, to_list, to_object, to_text
from sampan.cli.building.fields import parse_pairs
from sampan.cli.type_hints import Any, Callable, Iterable, Mapping
from sampan.errors import InvalidArgument, NotFound

Target = dict[str, Any]


class UnknownTarget(NotFound):
    def __init__(self, name: str) -> None:
        super().__init__(f"failed to find target {name}")


def _read_string_list(value: object) -> list[str]:
    """Convert a list value to strings, without nulls, empty strings and repeats."""
    texts = [to_text(item) for item in to_list(value) if item is not None]
    return [text for text in dict.fromkeys(texts) if text]


def _read_string_map(value: object) -> dict[str, str]:
    """Convert an object value to a dict of strings, without its null members."""
    members = to_object(value).items()
    return {name: to_text(member) for name, member in members if member is not None}


def _make_entry_list_reader(
    expand_shorthand: Callable[[str], dict[str, Any]],
) -> Callable[[object], list[Target]]:
    """Return a reader of lists of objects or `key=value` strings, with a shorthand fallback.

    The reader returns dicts without duplicates or null members, skips empty strings, and raises
    BadHcl for an invalid entry.
    """

    def read_item(item: object) -> dict[str, Any]:
        if isinstance(item, dict):
            return {
                key: value if isinstance(value, list) else to_text(value)
                for key, value in item.items()
                if value is not None
            }
        text = to_text(item)
        try:
            return parse_pairs(text) if "=" in text else expand_shorthand(text)
        except ValueError as error:
            raise BadHcl(str(error)) from error

    return lambda value: _deduplicate(read_item(item) for item in to_list(value) if item != "")


def _read_ssh_entry(item: object) -> dict[str, Any]:
    """Parse an ssh entry `id[=path,...]` to `{"id", "paths"}`; return a dict unchanged."""
    if isinstance(item, dict):
        return item
    name, equals, paths = to_text(item).partition("=")
    return {"id": name, "paths": paths.split(",")} if equals else {"id": name}


def _deduplicate(items: Iterable[Any]) -> list[Any]:
    unique: list[Any] = []
    unique += (item for item in items if item not in unique)
    return unique


def _expand_cache_shorthand(text: str) -> dict[str, str]:
    """Expand a bare image reference to a cache entry of type registry."""
    return {"type": "registry", "ref": text}


def _expand_output_shorthand(text: str) -> dict[str, str]:
    """Expand a bare destination to an output entry: tar for "-", else local."""
    return {"type": "tar" if text == "-" else "local", "dest": text}


def _reject_shorthand(text: str) -> dict[str, str]:
    """Raise ValueError for an entry's short form, where the attribute has none."""
    raise ValueError(f"invalid value {text}")


def _read_secrets(value: object) -> list[Target]:
    """Parse a bake target's secrets to dicts with `id` and `src` or `env`.

    `source` is renamed to `src`, and `type` is dropped. With `type=env` and no `env`, the variable
    is named by `src`, else by `id`.
    """
    secrets = _make_entry_list_reader(_reject_shorthand)(value)
    return [
        {"src" if key == "source" else key: text for key, text in item.items() if key != "type"}
        if item.get("type") != "env" or "env" in item
        else {"id": item["id"], "env": item.get("src") or item["id"]}
        for item in secrets
    ]


_read_caches = _make_entry_list_reader(_expand_cache_shorthand)
_read_policies = _make_entry_list_reader(_reject_shorthand)


def _read_attestations(value: object) -> list[Target]:
    """Read a list of attestations, keeping the last one of each type."""
    return list({item.get("type"): item for item in _read_policies(value)}.values())


# In the output order of `--print`.
ATTRIBUTE_READERS: dict[str, Callable[[object], Any]] = {
    "description": to_text,
    "inherits": _read_string_list,
    "annotations": _read_string_list,
    "attest": _read_attestations,
    "context": to_text,
    "contexts": _read_string_map,
    "dockerfile": to_text,
    "dockerfile-inline": to_text,
    "args": _read_string_map,
    "labels": _read_string_map,
    "tags": _read_string_list,
    "cache-from": _read_caches,
    "cache-to": _read_caches,
    "target": to_text,
    "secret": _read_secrets,
    "ssh": lambda value: _deduplicate(_read_ssh_entry(item) for item in to_list(value)),
    "platforms": _read_string_list,
    "output": _make_entry_list_reader(_expand_output_shorthand),
    "pull": to_boolean,
    "no-cache": to_boolean,
    "network": to_text,
    "no-cache-filter": _read_string_list,
    "shm-size": to_text,
    "ulimits": _read_string_list,
    "call": to_text,
    "entitlements": _read_string_list,
    "extra-hosts": _read_string_map,
    "resources": _read_string_map,
    "policy": _read_policies,
}
_MAP_ATTRIBUTES = frozenset(
    key for key, form in ATTRIBUTE_READERS.items() if form is _read_string_map
)
LIST_ATTRIBUTES = (
    ATTRIBUTE_READERS.keys()
    - _MAP_ATTRIBUTES
    - {key for key, form in ATTRIBUTE_READERS.items() if form in (to_text, to_boolean)}
)
# Lists that are appended to the inherited value. Other lists replace it.
_APPENDED_ATTRIBUTES = LIST_ATTRIBUTES - {"inherits", "platforms", "tags", "cache-to", "output"}
_ALIASES = {"platform": "platforms", "secrets": "secret"}  # in --set


def read_attribute(key: str, value: object) -> Any:
    """Return an attribute's value as `--print` shows it; None stays None. Raises BadHcl."""
    try:
        return None if value is None else ATTRIBUTE_READERS[key](value)
    except BadHcl as error:
        raise BadHcl(f"{key}: {error.message}") from error


def merge_attributes(target: Target, attributes: Mapping[str, Any]) -> None:
    """Merge `attributes` into `target` in place: maps are merged, some lists are appended.

    The lists `inherits`, `platforms`, `tags`, `cache-to` and `output` are replaced. None values are
    skipped.
    """
    for key, value in attributes.items():
        if key in _MAP_ATTRIBUTES and value is not None:
            target[key] = {**target.get(key, {}), **value}
        elif key in _APPENDED_ATTRIBUTES and value is not None:
            target[key] = read_attribute(key, [*target.get(key, []), *value])
        elif value is not None:
            target[key] = value


class Overrides:
    """The `--set PATTERN.KEY[.NAME][+]=VALUE` overrides by target. Repeated values accumulate."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment
        self._by_target: dict[str, dict[str, tuple[list[str], bool]]] = {}

    def add(self, override: str, targets: Iterable[str]) -> None:
        """Record one `--set` override for the targets that match its pattern.

        Raises InvalidArgument for invalid syntax, and UnknownTarget if no target matches.
        `args.NAME` without a value takes it from the environment, and is ignored if it is unset
        there.
        """
        path, equals, value = override.partition("=")
        pattern, dot, key = path.removesuffix("+").partition(".")
        if not dot or not (equals or key.startswith("args.")):
            raise InvalidArgument(f"invalid override {override}: expected target.name=value")
        matching = [target for target in targets if fnmatchcase(target, pattern)]
        if not matching:
            raise UnknownTarget(pattern)
        if not equals:
            name = key.partition(".")[2]
            if name not in self._environment:
                return
            value = self._environment[name]
        for target in matching:
            changes = self._by_target.setdefault(target, {})
            values, _ = changes.get(key, ([], False))
            changes[key] = [*values, value], path.endswith("+")

    def apply(self, name: str, target: Target) -> None:
        """Apply the changes for `name` to `target`. Raises InvalidArgument for an unknown key.

        A scalar takes the last value. A list is replaced, except with `+=` and for `annotations`,
        `attest` and `entitlements`. The keys `push` and `load` change `output`.
        """
        for path, (values, is_append) in self._by_target.get(name, {}).items():
            key, _, member = path.partition(".")
            key = _ALIASES.get(key, key)
            if key in {"load", "push"}:
                target["output"] = _toggle_output(
                    target.get("output", []), key, to_boolean(values[-1])
                )
            elif (
                key not in ATTRIBUTE_READERS
                or key == "inherits"
                or bool(member) != (key in _MAP_ATTRIBUTES)
            ):
                raise InvalidArgument(f"unknown key: {path}")
            elif member:
                target[key] = {**target.get(key, {}), member: values[-1]}
            elif key not in LIST_ATTRIBUTES:
                target[key] = read_attribute(key, values[-1])
            elif is_append or key in {"annotations", "attest", "entitlements"}:
                merge_attributes(
                    target, {key: [*target.get(key, []), *read_attribute(key, values)]}
                )
            else:
                target[key] = read_attribute(key, values)


def _toggle_output(outputs: list[Target], key: str, enabled: bool) -> list[Target]:
    """Return the outputs with `push` or `load` applied.

    `push` is set on image outputs; if false, it drops registry outputs. If true, `push` adds an
    image output when all outputs are docker ones, and `load` adds a docker output when all are
    image, registry or oci ones. A false `load` changes nothing.
    """
    if key == "push":
        outputs = [
            {**output, "push": to_text(enabled)} if output["type"] == "image" else output
            for output in outputs
            if enabled or output["type"] != "registry"
        ]
        extra = {"type": "image", "push": "true"}
        can_append = all(output["type"] == "docker" for output in outputs)
    else:
        extra = {"type": "docker"}
        can_append = all(output["type"] in {"image", "registry", "oci"} for output in outputs)
    return [*outputs, extra] if enabled and can_append else outputs
