"""Swarms whose certificates an external CA signs: at init, by a rotation, and back."""

from contextlib import suppress

import pytest
from msgspec.structs import replace

from integration.swarm.membership import until
from integration.swarm.signing_server import Signer
from sampan.errors import InvalidArgument, Unavailable
from sampan.swarm import ca
from sampan.swarm.control.cluster import Rotations
from sampan.swarm.store.interface import OutOfDate, Update
from sampan.wire.swarm import CertificateConfig, ExternalCA, SwarmSpec

pytestmark = [pytest.mark.integration, pytest.mark.timeout(120)]


@pytest.fixture
def signer(tmp_path):
    made = Signer(tmp_path)
    close = made.serve("127.0.0.1")
    yield made
    close()


def config(signer, **parts):
    root = signer.root.read_text()
    authority = ExternalCA(Protocol="cfssl", URL=signer.url, CACert=root)
    return CertificateConfig(ExternalCAs=[authority], **parts)


def is_external(node, signer):
    certificate = node._identity.keyring.certificate.encode()
    return ca.is_signed_by(certificate, signer.root.read_bytes())


async def rotate(node, wanted):
    """By way of `swarm ca --rotate`, until it is done."""
    cluster = node.cluster()
    wanted = replace(wanted, ForceRotate=cluster.spec.CAConfig.ForceRotate + 1)
    wanted = replace(wanted, NodeCertExpiry=cluster.spec.CAConfig.NodeCertExpiry)
    await node.update(replace(cluster.spec, CAConfig=wanted), cluster.version, Rotations())
    await until(lambda: not node.cluster().next_ca_certificate)


async def change(node):
    """Others may change it at the same time."""
    while True:
        with suppress(OutOfDate):
            await node.store().apply(Update(replace(node.cluster(), fips=True)))
            return


async def test_a_swarm_begins_with_an_external_ca(nodes, signer):
    one = await nodes.init("one", Spec=SwarmSpec(CAConfig=config(signer)))
    cluster = one.cluster()
    assert (cluster.ca_certificate, cluster.ca_key) == (signer.root.read_text(), "")
    worker = await nodes.join("worker", "one", "worker")
    two = await nodes.join("two", "one", "manager")
    assert all(is_external(node, signer) for node in (one, worker, two))
    assert {one.node_id, worker.node_id, two.node_id} <= set(signer.issued)
    signer.refuses = True
    cluster = two.cluster()
    with pytest.raises(Unavailable, match="didn't sign: closed"):
        await rotate(two, config(signer))  # the present CA has to sign the next root
    assert two.cluster() == cluster


async def test_to_an_external_ca_and_back(nodes, signer):
    one = await nodes.init("one")
    worker = await nodes.join("worker", "one", "worker")
    two = await nodes.join("two", "one", "manager")
    root = signer.root.read_text()
    with pytest.raises(InvalidArgument, match="at least one valid, reachable external CA"):
        await rotate(one, CertificateConfig(SigningCACert=root))
    await rotate(one, config(signer, SigningCACert=root))
    assert is_external(one, signer)
    assert is_external(worker, signer)
    assert one.cluster().ca_key == ""
    await rotate(one, config(signer))
    assert not is_external(one, signer)
    assert not is_external(worker, signer)
    assert one.cluster().ca_key
    await change(two)  # both have a part in the store
