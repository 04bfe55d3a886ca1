import asyncio

import pytest

from sampan.errors import Unavailable
from sampan.swarm.agent.agent import coalesce_messages, enqueue_message
from sampan.swarm.messages import Assigned, ManagerShutdown
from sampan.swarm.networkstate import NodeNetworks


def assigned(revision, vtep=None, *removed):
    networks = NodeNetworks(vtep=vtep) if vtep else None
    return Assigned(revision=revision, networks=networks, removed_tasks=removed)


def test_only_the_newest_network_state_is_applied_and_it_comes_first():
    waiting = []
    for message in (assigned(1, "a", "x"), assigned(2), assigned(3, "b", "y"), assigned(4, "c")):
        enqueue_message(waiting, message)
    assert waiting == [assigned(1, "c", "x"), assigned(2), assigned(3, None, "y"), assigned(4)]


async def test_messages_are_received_while_others_are_processed():
    begun = asyncio.Event()
    arrived = asyncio.Event()

    async def messages():
        yield assigned(1, "a")
        await begun.wait()
        yield assigned(2, "b")
        yield assigned(3, "c")
        yield ManagerShutdown()
        arrived.set()

    events = []
    async for message in coalesce_messages(messages()):
        events.append(message)
        begun.set()
        await arrived.wait()
    assert events == [assigned(1, "a"), assigned(2, "c"), assigned(3), ManagerShutdown()]


async def test_a_lost_session_is_reported_after_earlier_messages():
    async def messages():
        yield assigned(1)
        raise Unavailable("lost")

    news = coalesce_messages(messages())
    assert await anext(news) == assigned(1)
    with pytest.raises(Unavailable):
        await anext(news)
