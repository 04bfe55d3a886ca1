"""What an update of the swarm makes of the cluster's secrets."""

import pytest
from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.swarm.membership.defaults import make_cluster, parse_network_options
from sampan.swarm.membership.rotation import SecretRotations, update_cluster
from sampan.wire.swarm import LockConfig, SwarmSpec


def cluster():
    return replace(make_cluster(SwarmSpec(), parse_network_options((), 0, 0)), version=7)


def test_nothing_is_rotated_unless_requested():
    old = cluster()
    labelled = replace(old.spec, Labels={"a": "b"})
    assert update_cluster(old, 7, labelled, SecretRotations()) == replace(old, spec=labelled)


def test_one_token_is_rotated_without_the_other():
    old = cluster()
    new = update_cluster(old, 7, old.spec, SecretRotations(worker_token=True))
    assert new.worker_token_secret != old.worker_token_secret
    assert new.manager_token_secret == old.manager_token_secret
    newer = update_cluster(new, 7, old.spec, SecretRotations(manager_token=True))
    assert newer.worker_token_secret == new.worker_token_secret
    assert newer.manager_token_secret != old.manager_token_secret


def test_the_unlock_key_follows_the_lock():
    old = cluster()
    locked = replace(old.spec, EncryptionConfig=LockConfig(AutoLockManagers=True))
    new = update_cluster(old, 7, locked, SecretRotations())
    assert new.unlock_key.startswith("SWMKEY-1-")
    assert update_cluster(new, 7, locked, SecretRotations()).unlock_key == new.unlock_key
    rotated = update_cluster(new, 7, locked, SecretRotations(unlock_key=True)).unlock_key
    assert rotated not in {"", new.unlock_key}
    assert update_cluster(new, 7, old.spec, SecretRotations(unlock_key=True)).unlock_key == ""


def test_a_root_ca_rotation_is_started():
    old = cluster()
    forced = replace(old.spec, CAConfig=replace(old.spec.CAConfig, ForceRotate=1))
    new = update_cluster(old, 7, forced, SecretRotations())
    assert new.next_ca_certificate
    assert new.ca_certificate == old.ca_certificate


def test_a_root_ca_without_a_signer_is_refused():
    old = cluster()
    keyless = replace(old.spec.CAConfig, SigningCACert=cluster().ca_certificate)
    with pytest.raises(InvalidArgument, match="reachable external CA"):
        update_cluster(old, 7, replace(old.spec, CAConfig=keyless), SecretRotations())
