"""Who may grant what to a build."""

import pytest

from sampan.builder.entitlements import (
    DEFAULT_ALLOWED,
    INSECURE,
    NETWORK_HOST,
    EntitlementNotAllowed,
    EntitlementNotGranted,
    UnknownEntitlement,
    check_grants,
    check_step,
)


def test_clients_grant_what_the_daemon_allows():
    check_grants(["network.host", "device", "device=vendor.com/x=y"], DEFAULT_ALLOWED)
    check_grants([INSECURE], DEFAULT_ALLOWED | {INSECURE})
    with pytest.raises(EntitlementNotAllowed, match=r"granting entitlement security\.insecure"):
        check_grants([NETWORK_HOST, INSECURE], DEFAULT_ALLOWED)
    for text in ("nosuch", "network.host=1", ""):
        with pytest.raises(UnknownEntitlement):
            check_grants([text], DEFAULT_ALLOWED)


def test_steps_get_what_the_client_granted():
    check_step(frozenset(), host_network=False, insecure=False)
    check_step(frozenset({INSECURE}), host_network=False, insecure=True)
    with pytest.raises(EntitlementNotGranted, match=r"security\.insecure is not allowed"):
        check_step(frozenset({NETWORK_HOST}), host_network=True, insecure=True)
