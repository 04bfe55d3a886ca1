"""Swarms whose certificates an external CA signs: at init, by a rotation, and back."""

import pytest

from integration.swarm.membership import write
from integration.swarm.signing_server import Signer
from sampan.errors import InvalidArgument, Unavailable
from sampan.swarm import ca
from sampan.wire.swarm import CertificateConfig, ExternalCA, SwarmSpec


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


async def test_a_swarm_begins_with_an_external_ca(nodes, signer):
    first, worker, two = await nodes.three(Spec=SwarmSpec(CAConfig=config(signer)))
    cluster = first.get_cluster()
    assert (cluster.ca_certificate, cluster.ca_key) == (signer.root.read_text(), "")
    assert all(is_external(node, signer) for node in (first, worker, two))
    assert {first.node_id, worker.node_id, two.node_id} <= set(signer.issued)
    signer.refuses = True
    cluster = two.get_cluster()
    with pytest.raises(Unavailable, match="didn't sign: closed"):
        await nodes.rotate(two, config(signer))  # the present CA has to sign the next root
    assert two.get_cluster() == cluster


async def test_switching_to_an_external_ca_and_back(nodes, signer):
    first, worker, two = await nodes.three()
    root = signer.root.read_text()
    with pytest.raises(InvalidArgument, match="at least one valid, reachable external CA"):
        await nodes.rotate(first, CertificateConfig(SigningCACert=root))
    await nodes.rotate(first, config(signer, SigningCACert=root))
    assert is_external(first, signer)
    assert is_external(worker, signer)
    assert first.get_cluster().ca_key == ""
    await nodes.rotate(first, config(signer))
    assert not is_external(first, signer)
    assert not is_external(worker, signer)
    assert first.get_cluster().ca_key
    await write(two)  # both have a part in the store
