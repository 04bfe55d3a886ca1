"""The short version of `scripts/reliability cluster`."""

import pytest

from faults.cluster import events
from faults.cluster.shop import DOMAIN, SERVICE, Shop
from faults.outcome import Outcome
from integration.swarm.faults import until

pytestmark = pytest.mark.timeout(400)


@pytest.fixture(scope="module")
def shop(cluster):
    shop = Shop(cluster, replicas=2, slow_s=2, ballast_bytes=2_000_000)
    shop.open()
    yield shop
    shop.builder.sampan("stack", "rm", "shop")
    until(lambda: not any(cluster.swarm.containers(node, SERVICE) for node in cluster.nodes))


def test_every_manager_has_its_own_certificate(shop, cluster):
    assert len({cluster.read_serial(node, DOMAIN) for node in cluster.managers}) == 3


def test_an_update_and_a_broken_release_lose_no_request(shop):
    outcome = Outcome()
    events.update(shop, outcome)
    events.deploy_broken_release(shop, outcome, timeout="4s")
    assert outcome.faults == []


def test_a_task_restarts_while_its_database_is_down(shop, cluster):
    node = next(node for node in cluster.nodes if cluster.swarm.containers(node, SERVICE))
    (shop.journal / "outage").touch()
    try:
        node.sampan("kill", cluster.swarm.containers(node, SERVICE)[0])
        shop.await_settled()
    finally:
        (shop.journal / "outage").unlink()


def test_the_site_and_its_images_survive_the_node_that_built_them(shop):
    outcome = Outcome()
    events.cut_node(shop, outcome, shop.builder)
    assert outcome.faults == []
