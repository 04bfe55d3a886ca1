"""Tests of the swarm that are coroutines run in virtual time."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from simulation.swarm import Swarm
from simulation.virtual import run
from support.coroutines import call_coroutine_test
from unit.swarm.agent.fake_node import World


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    return call_coroutine_test(pyfuncitem, run)


@pytest.fixture
def swarm():
    return Swarm().running()


@pytest.fixture
@asynccontextmanager
async def world():
    world = World()
    try:
        async with asyncio.timeout(4000):
            yield world
    finally:
        if world.agent is not None:
            await world.agent.kill()
        for manager in world.managers:
            await manager.die()
