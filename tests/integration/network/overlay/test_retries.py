"""Rules that the kernel has refused are written later, without a word from the swarm."""

import asyncio

import pytest

from integration.network.arena import change_rules, list_rules, wait_until
from integration.network.overlay.hosts import FAR, VIP, list_answers
from sampan.network.overlay import overlays, vips
from sampan.network.overlay.mesh import Mesh

pytestmark = pytest.mark.anyio


@pytest.fixture
async def near(swarm, front, monkeypatch):
    for module in (vips, overlays):
        monkeypatch.setattr(module, "MAX_COOLDOWN_S", 0.05)
    retrying = asyncio.ensure_future(swarm.hosts[0].service.run_deferred())
    yield swarm.hosts[0]
    retrying.cancel()


async def test_a_change_of_rules_that_a_container_has_flushed(swarm, front, near):
    shell = front[2]

    def has_rules():
        with shell.enter():
            return VIP in str(list_rules("ruleset"))

    with shell.enter():
        change_rules("flush ruleset")
    await swarm.apply(near, swarm.scale(FAR))
    await wait_until(has_rules)
    assert list_answers(2, shell, front[:2]) == [FAR, FAR]


async def test_rerouting_the_mesh_around_an_unresponsive_node(swarm, near, monkeypatch):
    await swarm.tell(swarm.front, swarm.ingress)
    tries = []
    apply = Mesh.apply

    def fail_twice(*arguments, **options):
        tries.append(len(tries) < 2)
        if tries[-1]:
            raise OSError(12, "no memory")
        return apply(*arguments, **options)

    monkeypatch.setattr(Mesh, "apply", fail_twice)
    await near.service._applier._avoid_nodes(frozenset({swarm.hosts[1].vtep}))
    await wait_until(lambda: near.service._overlays.deferred_delay_s is None)
    assert tries == [True, True, False]
