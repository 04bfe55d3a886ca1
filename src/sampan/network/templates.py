"""Configuration networks (`--config-only`): settings that real networks inherit by name.

A configuration network is a stored record without kernel state. It holds the host-specific settings
(subnets, driver options, labels), so that the same `--config-from` command creates the network on
each host.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from sampan.errors import Denied, NotFound
from sampan.lib.ids import random_id
from sampan.network.model import NULL_DRIVER, LocalNetwork, NetworkSpec
from sampan.network.plan import check_name, check_pools


def plan_template(spec: NetworkSpec, *, created_ns: int) -> LocalNetwork:
    """Return the record of a `--config-only` network, without the pools that have no subnet.

    Raises Denied for `config_from`, `ingress`, `internal` or `attachable`, and the errors of
    `check_name` and `check_pools`.
    """
    if spec.config_from:
        raise Denied("a configuration network cannot depend on another configuration network")
    if spec.ingress or spec.internal or spec.attachable:
        raise Denied(
            "configuration network can only contain network specific fields. Network operator "
            "fields like [ ingress | internal | attachable | scope ] are not supported."
        )
    check_name(spec.name)
    check_pools(spec)
    return LocalNetwork(
        id=random_id(),
        name=spec.name,
        driver=NULL_DRIVER,
        created_ns=created_ns,
        enable_ipv4=spec.enable_ipv4,
        enable_ipv6=spec.enable_ipv6,
        pools=tuple(pool for pool in spec.pools if pool.subnet),
        options=spec.options,
        labels=spec.labels,
        ipam_driver=spec.ipam_driver or "default",
        ipam_options=spec.ipam_options,
        config_only=True,
    )


def apply_template(spec: NetworkSpec, template: LocalNetwork | None) -> NetworkSpec:
    """Return the request with the template's settings.

    Raises NotFound without a template, and Denied if the request has settings of its own.
    """
    if template is None or not template.config_only:
        raise NotFound(f'configuration network "{spec.config_from}" does not exist')
    explicit = (spec.pools, spec.labels, spec.ipam_options, spec.enable_ipv6, not spec.enable_ipv4)
    if any(explicit) or spec.ipam_driver not in {"", "default"}:
        raise Denied(
            "user-specified configurations are not supported if the network depends on a "
            "configuration network"
        )
    if spec.options:
        raise Denied(
            "network driver options are not supported if the network depends on a "
            "configuration network"
        )
    return replace(
        spec,
        enable_ipv4=template.enable_ipv4,
        enable_ipv6=template.enable_ipv6,
        pools=template.pools,
        options=template.options,
        labels=template.labels,
        ipam_driver=template.ipam_driver,
        ipam_options=template.ipam_options,
    )


def check_unused(template: LocalNetwork, others: Iterable[LocalNetwork]) -> None:
    """Raise Denied if another network takes its configuration from `template`."""
    if any(other.config_from == template.name for other in others):
        raise Denied(
            f'error while removing network: configuration network "{template.name}" is in use'
        )
