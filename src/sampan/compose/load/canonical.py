"""Converts short syntax to long syntax, and adds the long syntax's defaults.

After `LongSyntaxExpander`, every key of a tree has one form: ports, volumes, secrets and env files
are lists of mappings, and `depends_on` and `networks` are mappings. `set_defaults` then adds the
defaults that Docker Compose writes. With `lenient`, values that can't be parsed, such as text that
still contains variables, are left unchanged.
"""

import posixpath
from collections.abc import Callable
from typing import Any

from sampan.compose.load.errors import BadKey, KeyPath
from sampan.compose.load.rules import PathRules, format_scalar
from sampan.compose.model.volume_spec import BadVolume, parse_volume
from sampan.wire.portspec import BadPort, parse_published

MAX_PORTS = 32_768  # per file, with ranges expanded: each port costs time and memory

ExpansionStep = Callable[[Any, KeyPath, "LongSyntaxExpander"], Any]


class LongSyntaxExpander:
    """One conversion of a tree to long syntax, with its warnings."""

    def __init__(self, *, lenient: bool = False) -> None:
        self.lenient = lenient
        self.port_count = 0
        self.warnings: list[str] = []

    def expand(self, value: Any, path: KeyPath = ()) -> Any:
        """Convert the members of a value to long syntax in place, and return it. Raises BadKey."""
        for step, parent, key, key_path in _EXPANSION_STEPS.walk(value, path):
            parent[key] = step(parent[key], key_path, self)
        return value


def _make_wrap_step(key: str) -> ExpansionStep:
    """Return a step that turns a text into `{key: text}`, and expands within other values."""

    def step(value: Any, path: KeyPath, expander: LongSyntaxExpander) -> Any:
        return {key: value} if isinstance(value, str) else expander.expand(value, path)

    return step


def _expand_list(value: Any, path: KeyPath, expander: LongSyntaxExpander) -> Any:
    """Wrap a single string in a list; return any other value unchanged."""
    return [value] if isinstance(value, str) else value


def _expand_text(value: Any, path: KeyPath, expander: LongSyntaxExpander) -> Any:
    """Convert a scalar value to a string."""
    return value if isinstance(value, str) else format_scalar(value)


def _expand_keys(value: Any, path: KeyPath, expander: LongSyntaxExpander) -> Any:
    """Convert a list of names to a mapping from each name to None."""
    return dict.fromkeys(value) if isinstance(value, list) else value


def _expand_key_values(value: Any, path: KeyPath, expander: LongSyntaxExpander) -> Any:
    """Convert a list of `key=value` strings to a mapping.

    An entry without "=" raises BadKey, or leaves the list unchanged if the expander is lenient.
    """
    if not isinstance(value, list):
        return value
    mapping = {}
    for entry in value:
        key, separator, text = str(entry).partition("=")
        if not separator:
            if expander.lenient:
                return value
            raise BadKey(path, f"invalid value {entry}, expected key=value")
        mapping[key] = text
    return mapping


def _expand_depends_on(value: Any, path: KeyPath, expander: LongSyntaxExpander) -> Any:
    """Convert `depends_on` to its long form, in place if it is a mapping.

    The default is `service_started` and required. Raises BadKey for an entry that is not a mapping.
    """
    if isinstance(value, list):
        value = {name: {} for name in value}
    for name, dependency in (value or {}).items():
        if not isinstance(dependency, dict):
            raise BadKey((*path, name), f"unsupported value {format_scalar(dependency)}")
        dependency.setdefault("condition", "service_started")
        dependency.setdefault("required", True)
    return value


def _expand_env_file(value: Any, path: KeyPath, expander: LongSyntaxExpander) -> Any:
    """Convert `env_file` to a list of mappings with `path` and `required` (default true)."""
    env_files = []
    for entry in [value] if isinstance(value, str | dict) else value or ():
        long_form = {"path": entry} if isinstance(entry, str) else entry
        long_form.setdefault("required", True)
        env_files.append(long_form)
    return env_files


def _expand_gpus(value: Any, path: KeyPath, expander: LongSyntaxExpander) -> Any:
    """Convert `gpus` to its long form; a string requests all GPUs."""
    return [{"count": "all"}] if isinstance(value, str) else expander.expand(value, path)


def _expand_volume(value: Any, path: KeyPath, expander: LongSyntaxExpander) -> Any:
    """Convert a volume mount's short syntax to the long one, with a normalized target.

    Invalid text raises BadKey, or is left unchanged if the expander is lenient.
    """
    if not isinstance(value, str):
        return value
    try:
        volume = parse_volume(value)
    except BadVolume as error:
        if expander.lenient:
            return value
        raise BadKey(path, error.message, omit_path=True) from error
    volume["target"] = posixpath.normpath(volume["target"])
    return volume


def _expand_device(value: Any, path: KeyPath, expander: LongSyntaxExpander) -> Any:
    """Convert a device's `source[:target[:permissions]]` to a mapping; the default is "rwm".

    The target defaults to the source. More parts raise BadKey, or give empty paths if lenient.
    """
    if not isinstance(value, str):
        return value
    parts = value.split(":")
    if len(parts) > 3 and not expander.lenient:
        problem = f"confusing device mapping, please use long syntax: {value}"
        raise BadKey(path, problem, omit_path=True)
    source = parts[0] if len(parts) <= 3 else ""
    target = parts[1] if 2 <= len(parts) <= 3 else ""
    permissions = parts[2] if len(parts) == 3 else "rwm"
    return {"source": source, "target": target or source, "permissions": permissions}


def _expand_ports(value: Any, path: KeyPath, expander: LongSyntaxExpander) -> Any:
    """Convert ports to the long syntax, with one entry for each port of a range.

    An invalid entry raises BadKey, or leaves the list unchanged if lenient. Also raises BadKey once
    the expander has counted more than MAX_PORTS.
    """
    expanded: list[Any] = []
    for index, entry in enumerate(value or ()):
        if isinstance(entry, dict):
            expanded.append(entry)
            continue
        try:
            ports = parse_ports(format_scalar(entry))
        except BadPort as error:
            if expander.lenient:
                return value
            raise BadKey((*path, str(index)), error.message, omit_path=True) from error
        expanded += ports
        expander.port_count += len(ports)
        if expander.port_count > MAX_PORTS:
            problem = f"more than {MAX_PORTS} ports are published: use `network_mode: host`"
            raise BadKey((*path, str(index)), problem)
    return expanded


def _expand_ssh(value: Any, path: KeyPath, expander: LongSyntaxExpander) -> Any:
    """Convert a list of `id=path` ssh entries to a mapping; a bare "default" maps to None.

    Raises BadKey for any other entry without a path.
    """
    if not isinstance(value, list):
        return value
    ssh_keys: dict[str, Any] = {}
    for entry in value:
        key, separator, key_file = str(entry).partition("=")
        if not separator and key != "default":
            raise BadKey(path, f'invalid ssh key "{entry}"', omit_path=True)
        ssh_keys[key] = key_file if separator else None
    return ssh_keys


def _expand_external(value: Any, path: KeyPath, expander: LongSyntaxExpander) -> Any:
    """Turn the old `external: {name: x}` into `external: true` with `name: x`, in place.

    Adds a deprecation warning. Raises BadKey if the two names differ.
    """
    if not isinstance(value, dict):
        return value
    expander.expand(value, path)
    old = value.get("external")
    if isinstance(old, dict):
        value["external"] = True
        if "name" in old:
            location = ".".join(path)
            expander.warnings.append(
                f"{location}: external.name is deprecated. Please set name and external: true"
            )
            if value.setdefault("name", old["name"]) != old["name"]:
                raise BadKey(path, "name and external.name conflict; only use name")
    return value


_EXPANSION_STEPS: PathRules[ExpansionStep] = PathRules(
    {
        "services.*.build": _make_wrap_step("context"),
        "services.*.build.secrets.*": _make_wrap_step("source"),
        "services.*.build.provenance": _expand_text,
        "services.*.build.sbom": _expand_text,
        "services.*.build.additional_contexts": _expand_key_values,
        "services.*.build.ssh": _expand_ssh,
        "services.*.depends_on": _expand_depends_on,
        "services.*.env_file": _expand_env_file,
        "services.*.label_file": _expand_list,
        "services.*.extends": _make_wrap_step("service"),
        "services.*.gpus": _expand_gpus,
        "services.*.networks": _expand_keys,
        "services.*.models": _expand_keys,
        "services.*.volumes.*": _expand_volume,
        "services.*.dns": _expand_list,
        "services.*.devices.*": _expand_device,
        "services.*.secrets.*": _make_wrap_step("source"),
        "services.*.configs.*": _make_wrap_step("source"),
        "services.*.ports": _expand_ports,
        "services.*.triggers.schedule.*": _make_wrap_step("cron"),
        "services.*.develop.watch.*.ignore": _expand_list,
        "services.*.develop.watch.*.include": _expand_list,
        "volumes.*": _expand_external,
        "networks.*": _expand_external,
        "secrets.*": _expand_external,
        "configs.*": _expand_external,
        "include.*": _make_wrap_step("path"),
    }
)


def drop_empty_dns(tree: dict[str, Any]) -> None:
    """Remove the empty entries of `dns`, which come from variables that aren't set."""
    services = tree.get("services")
    for service in services.values() if isinstance(services, dict) else ():
        if isinstance(service, dict) and isinstance(service.get("dns"), list):
            service["dns"] = [entry for entry in service["dns"] if entry not in ("", None)]


def set_defaults(tree: Any) -> None:
    """Add, in place, the defaults that Docker Compose writes.

    These are the build context, secret targets, port protocol and mode, and device counts.
    """
    for list_defaults, parent, key, _ in _DEFAULTS.walk(tree):
        value = parent[key]
        for name, default in list_defaults(value).items() if isinstance(value, dict) else ():
            value.setdefault(name, default)


def _get_default_count(request: dict[str, Any]) -> dict[str, str]:
    """Return `{"count": "all"}` for a device request without `device_ids`, else {}."""
    return {} if "device_ids" in request else {"count": "all"}


_DEFAULTS: PathRules[Callable[[dict[str, Any]], dict[str, str]]] = PathRules(
    {
        "services.*.build": lambda _: {"context": "."},
        "services.*.secrets.*": lambda secret: {"target": f"/run/secrets/{secret.get('source')}"},
        "services.*.ports.*": lambda _: {"protocol": "tcp", "mode": "ingress"},
        "services.*.deploy.resources.reservations.devices.*": _get_default_count,
        "services.*.gpus.*": _get_default_count,
    }
)


def parse_ports(spec: str) -> list[dict[str, Any]]:
    """Return a short port entry in long syntax, sorted by the targets' text. Raises BadPort."""
    ports = []
    for published_port in parse_published(spec):
        port: dict[str, Any] = {
            "mode": "ingress",
            "target": published_port.target,
            "protocol": published_port.protocol,
        }
        port |= {"published": published_port.host} if published_port.host else {}
        port |= {"host_ip": published_port.address} if published_port.address else {}
        ports.append(port)
    return sorted(ports, key=lambda port: f"{port['target']}/{port['protocol']}")
