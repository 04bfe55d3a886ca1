"""Checks of a canonical tree beyond its schema: keys that exclude or need each other."""

from collections.abc import Callable
from typing import Any

from sampan.compose.load.errors import BadKey, KeyPath
from sampan.compose.load.rules import PathRules


def check_tree(tree: Any) -> None:
    """Raise BadKey for the first keys in the tree that exclude or need each other."""
    for check, parent, key, path in _CHECKS.walk(tree):
        check(parent[key], path)


def _check_volume(value: Any, path: KeyPath) -> None:
    """Raise BadKey if an external volume has settings besides its name."""
    if not isinstance(value, dict) or value.get("external") is not True:
        return
    for key in value:
        if key not in {"name", "external"} and not key.startswith("x-"):
            raise BadKey(path, f'conflicting parameters "external" and "{key}" specified')


def _make_one_of_check(*keys: str) -> Callable[[Any, KeyPath], None]:
    """Return a check that exactly one key is set (or none, if external or by driver)."""

    def check(value: Any, path: KeyPath) -> None:
        present_keys = [key for key in keys if key in (value or {})]
        if len(present_keys) > 1:
            raise BadKey(path, f"{'|'.join(keys)} attributes are mutually exclusive")
        if not present_keys and not {"driver", "external"} & set(value or {}):
            raise BadKey(path, f"one of {'|'.join(keys)} must be set")

    return check


def _check_port(value: Any, path: KeyPath) -> None:
    """Raise BadKey if a port's `host_ip` isn't an IP address."""
    address = value.get("host_ip") if isinstance(value, dict) else None
    if address is None:
        return
    import ipaddress

    try:
        ipaddress.ip_address(address)
    except ValueError as error:
        raise BadKey(path, f"invalid ip address: {address}") from error


def _check_watch_path(value: Any, path: KeyPath) -> None:
    """Raise BadKey if a watch rule's path is empty."""
    if value == "":
        raise BadKey(path, "value can't be blank")


def _check_device(value: Any, path: KeyPath) -> None:
    """Raise BadKey if a device request has both `count` and `device_ids`."""
    if isinstance(value, dict) and "count" in value and "device_ids" in value:
        raise BadKey(path, '"count" and "device_ids" attributes are exclusive')


_CHECKS: PathRules[Callable[[Any, KeyPath], None]] = PathRules(
    {
        "volumes.*": _check_volume,
        "configs.*": _make_one_of_check("file", "environment", "content"),
        "secrets.*": _make_one_of_check("file", "environment"),
        "services.*.ports.*": _check_port,
        "services.*.develop.watch.*.path": _check_watch_path,
        "services.*.deploy.resources.reservations.devices.*": _check_device,
        "services.*.gpus.*": _check_device,
    }
)
