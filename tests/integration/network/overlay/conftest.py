"""Three machines on a switch, and a service on two of them."""

import asyncio

import pytest

from integration.network.overlay.hosts import FAR, SHELL, WEB, Swarm
from integration.swarm.lab import Wires


@pytest.fixture
async def swarm(tmp_path):
    wires = Wires(tmp_path, 3)
    wires.start()
    try:
        made = Swarm(wires, tmp_path)
        await asyncio.gather(*(host.start() for host in made.hosts))
        yield made
        await asyncio.gather(*(host.close() for host in made.hosts))
    finally:
        wires.close()


@pytest.fixture
async def front(swarm):
    """Return the containers of `web` on two hosts, and a shell beside the first."""
    await swarm.tell(swarm.front)
    near, far, _ = swarm.hosts
    places = ((near, WEB), (far, FAR), (near, SHELL))
    return [await host.run("front", ipv4=address) for host, address in places]
