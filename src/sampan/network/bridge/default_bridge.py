"""Apply `bip`, `fixed-cidr` and `default-gateway` to the default bridge's subnet. Pure."""

import logging
from ipaddress import ip_address, ip_network

from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.lib.log import fields
from sampan.network.model import DEFAULT_GATEWAY_AUX, NetworkSettings, Pool

log = logging.getLogger(__name__)


def has_fixed_range(pool: Pool, settings: NetworkSettings) -> bool:
    """Return whether the setting `fixed-cidr` is unset or within the pool's subnet."""
    if not settings.fixed_cidr:
        return True
    inner = ip_network(settings.fixed_cidr)
    outer = ip_network(pool.subnet)
    return inner.version == outer.version and inner.subnet_of(outer)  # type: ignore[arg-type]  # of one version


def apply_bridge_settings(pool: Pool, settings: NetworkSettings, *, adopted: bool) -> Pool:
    """Return the pool with `fixed-cidr` as its range and `default-gateway` as an auxiliary address.

    The pool's previous range and auxiliary addresses are dropped. Raises InvalidArgument if either
    setting is outside the subnet. On an adopted bridge, such a range is logged and ignored, as in
    dockerd.
    """
    pool = Pool(subnet=pool.subnet, gateway=pool.gateway)
    if settings.fixed_cidr and has_fixed_range(pool, settings):
        pool = replace(pool, ip_range=settings.fixed_cidr)
    elif settings.fixed_cidr and adopted:
        log.warning(fields("bridge.fixed_cidr_ignored", range=settings.fixed_cidr, has=pool.subnet))
    elif settings.fixed_cidr:
        raise InvalidArgument(f"fixed-cidr {settings.fixed_cidr} is not within {pool.subnet}")
    gateway = settings.default_gateway
    if gateway and ip_address(gateway) not in ip_network(pool.subnet):
        raise InvalidArgument(
            f"default gateway {gateway} must be part of the network {pool.subnet}"
        )
    return replace(pool, aux={DEFAULT_GATEWAY_AUX[0]: gateway}) if gateway else pool
