"""`swarm init --force-new-cluster` takes the given settings, and keeps the others."""

from msgspec import convert

from sampan.swarm.node.node import merge_forced_settings
from sampan.wire.swarm_views import InitRequest


def test_given_settings_apply_and_autolock_and_the_root_ca_are_retained():
    stored = {
        "EncryptionConfig": {"AutoLockManagers": True},
        "CAConfig": {"ForceRotate": 3, "NodeCertExpiry": 90},
        "Labels": {"team": "a"},
    }
    held = convert({"Spec": stored}, InitRequest).Spec
    assert merge_forced_settings(InitRequest(), held) == held
    request = convert({"Spec": {"CAConfig": {"NodeCertExpiry": 7}}}, InitRequest)
    authority = merge_forced_settings(request, held).CAConfig
    assert (authority.NodeCertExpiry, authority.ForceRotate) == (7, 3)
