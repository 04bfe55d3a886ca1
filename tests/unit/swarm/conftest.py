"""Tests of the swarm that are coroutines run in virtual time.

A fixture that needs the running loop returns an async context manager; the test gets its value.
"""

import asyncio
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from inspect import iscoroutinefunction, signature

import pytest

from simulation.swarm import Swarm
from simulation.virtual import run
from unit.swarm.agent.fake_node import World


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    test = pyfuncitem.obj
    if not iscoroutinefunction(test):
        return None
    run(_call(test, {name: pyfuncitem.funcargs[name] for name in signature(test).parameters}))
    return True


async def _call(test, arguments):
    async with AsyncExitStack() as stack:
        for name, value in arguments.items():
            if isinstance(value, AbstractAsyncContextManager):
                arguments[name] = await stack.enter_async_context(value)
        await test(**arguments)


@pytest.fixture
def swarm():
    return Swarm().running()


@pytest.fixture
def world():
    return _open_world()


@asynccontextmanager
async def _open_world():
    world = World()
    try:
        async with asyncio.timeout(4000):
            yield world
    finally:
        if world.agent is not None:
            await world.agent.kill()
        for manager in world.managers:
            await manager.die()
