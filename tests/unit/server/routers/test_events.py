"""Which events pass which filters, and what is sent."""

import asyncio
import json

import pytest

from sampan.engine.events import EngineEvent, EventLog
from sampan.server.routers.events import EventsRouter, encode, matches_filters
from sampan.wire.filters import Filters

START = EngineEvent(
    "container", "start", "c" * 64, {"name": "web", "image": "busybox:1", "a": "b"}, time_ns=5
)
HEALTH = EngineEvent("container", "health_status: healthy", "c" * 64, {"name": "web"})
PULL = EngineEvent("image", "pull", "busybox:1", {"name": "busybox"})


@pytest.mark.parametrize(
    ("event", "key", "value", "passes"),
    [
        (START, "type", "container", True),
        (START, "type", "image", False),
        (START, "event", "start", True),
        (START, "event", "sta", False),
        (HEALTH, "event", "health_status", True),
        (HEALTH, "event", "health_status: healthy", True),
        (START, "container", "web", True),
        (START, "container", "cccc", True),
        (START, "container", "other", False),
        (START, "image", "busybox", True),
        (START, "image", "busybox:1", True),
        (PULL, "image", "busybox", True),
        (PULL, "image", "alpine", False),
        (START, "label", "a", True),
        (START, "label", "a=b", True),
        (START, "label", "a=c", False),
        (START, "scope", "local", True),
        (START, "scope", "swarm", False),
    ],
)
def test_filters(event, key, value, passes):
    assert matches_filters(event, Filters({key: (value,)})) is passes


def test_container_events_repeat_the_old_fields():
    message = json.loads(encode(START))
    assert message["status"] == "start"
    assert message["id"] == "c" * 64
    assert message["from"] == "busybox:1"
    assert message["Actor"]["Attributes"]["name"] == "web"
    assert message["timeNano"] == 5
    network = json.loads(
        encode(EngineEvent("network", "create", "n", {"name": "x", "type": "bridge"}))
    )
    assert "status" not in network


@pytest.fixture
def log():
    return EventLog()


@pytest.fixture
def routes(log):
    return EventsRouter(events=log).routes()


async def test_history_up_to_now_completes_the_response(client, log):
    log.publish("volume", "create", "v", {"driver": "local"})
    answer = await client.ask("GET /events?since=0&until=1s")
    assert answer.status == 200
    assert answer.headers["Content-Type"] == "application/json"
    nothing = await client.ask("GET /events?until=0s")
    assert b'"create"' in nothing.body


async def test_live_events_follow_until_the_log_closes(client, log):
    reader, _ = await client.begin("GET /events")
    log.publish("volume", "create", "v", {"driver": "local"})
    await reader.readuntil(b'"create"')
    log.close()
    assert (await reader.read()).endswith(b"0\r\n\r\n")


async def test_nothing_is_written_for_a_client_until_it_reads_again(client, log):
    reader, writer = await client.begin("GET /events")
    writer.transport.pause_reading()
    for number in range(200):
        log.publish("volume", "create", str(number))
        await asyncio.sleep(0)
    log.close()
    writer.transport.resume_reading()
    body = await reader.read()
    assert body.count(b'"Action"') == 200
    assert body.count(b"\n\r\n") < 30  # chunks


async def test_invalid_timestamps_are_refused(client):
    assert (await client.ask("GET /events?since=abc")).status == 400
    assert (await client.ask("GET /events?since=10&until=5")).status == 400
