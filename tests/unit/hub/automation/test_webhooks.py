"""Deliveries in virtual time: retries, restarts, giving up, replay, payload; slow receivers."""

import asyncio
import json
import time
from collections import Counter
from itertools import pairwise
from pathlib import Path

import pytest
from sqlalchemy import select

from sampan.errors import AlreadyExists
from sampan.hub.accounts import users
from sampan.hub.accounts.permissions import Role
from sampan.hub.automation import schema
from sampan.hub.automation.webhooks import deliveries, hooks
from sampan.hub.automation.webhooks.fairness import (
    RetrySchedule,
)
from sampan.hub.db import schema as registry
from sampan.lib.units import NANOS
from unit.hub.automation.local_git import sign
from unit.hub.automation.world import CIPHER

SPEC = Path(__file__).parent / "webhook-payload-example.json"


def test_a_push_is_one_delivery_for_each_webhook(world):
    first, _ = world.hook("a")
    second, secret = world.hook("b", "https://b.example/")
    off, _ = world.hook("off", "https://off.example/")
    world.write(hooks.set_enabled, off, enabled=False)
    world.push("1.0")
    world.rounds()
    world.rounds()
    assert sorted(got[0] for got in world.got) == ["https://b.example/", "https://ci.example/hook"]
    (delivery,) = world.deliveries(second)
    assert (delivery.state, delivery.tag, delivery.attempts) == ("delivered", "1.0", 1)
    (attempt,) = world.attempts(delivery)
    assert (attempt.status, attempt.response, attempt.latency_ns) == (200, "hello", 5)
    body, headers = next(got[1:] for got in world.got if got[0] == "https://b.example/")
    assert headers["X-Hub-Delivery"] == delivery.id
    assert headers["X-Hub-Event"] == "push"
    assert headers["X-Hub-Signature-256"] == sign(body, secret)
    assert not world.deliveries(off)
    assert len(world.deliveries(first)) == 1
    assert not world.select(select(registry.push_events))


def test_the_payload_matches_docker_hub(world):
    world.hook()
    world.push()
    world.rounds()
    payload = json.loads(world.got[0][1])
    expected = json.loads(SPEC.read_text())
    assert payload["push_data"].pop("images") == []
    payload["repository"]["date_created"] = expected["repository"]["date_created"]
    assert payload == expected


def test_retries_continue_across_restarts_and_success_is_recorded_once(world):
    hook, _ = world.hook()
    world.push()
    world.up = False
    times = []
    for _ in range(5):
        world.rounds()
        times.append((world.now, len(world.got)))
        world.restart()
        world.rounds()
        assert len(world.got) == times[-1][1], "nothing before its time, restart or not"
        (delivery,) = world.deliveries(hook)
        world.now = delivery.next_try_ns
    pauses = [(b[0] - a[0]) / NANOS for a, b in pairwise(times)]
    assert pauses == [10, 20, 40, 80]
    world.up = True
    for _ in range(5):
        world.rounds()
        world.now += 10**15
        world.restart()
    (delivery,) = world.deliveries(hook)
    assert delivery.state == "delivered"
    statuses = [attempt.status for attempt in world.attempts(delivery)]
    assert statuses == [503] * 5 + [200]
    assert len({got[2]["X-Hub-Delivery"] for got in world.got}) == 1
    assert len({got[1] for got in world.got}) == 1, "retries send equal bytes"


def test_a_crash_within_an_attempt_leads_to_another_with_the_same_id(world):
    hook, _ = world.hook()
    world.push()
    world.up = "crash"
    with pytest.raises(BaseExceptionGroup):
        world.rounds()
    world.restart()
    world.up = True
    world.write(deliveries.mark_interrupted)
    world.rounds()
    assert not world.got, "not at once: a hub that crashes again and again hammers nobody"
    world.now += 11 * NANOS
    world.rounds()
    (delivery,) = world.deliveries(hook)
    assert (delivery.state, delivery.attempts) == ("delivered", 2)
    first, second = world.attempts(delivery)
    assert (first.latency_ns, first.error) == (None, "interrupted when the hub was stopped")
    assert second.status == 200


def test_giving_up_and_replaying(world):
    world.schedule = RetrySchedule(attempts=3)
    world.restart()
    hook, _ = world.hook()
    world.push()
    world.up = False
    for _ in range(6):
        world.rounds()
        world.now += 10**13
    (failed,) = world.deliveries(hook)
    assert (failed.state, failed.attempts, failed.next_try_ns) == ("failed", 3, None)
    assert len(world.got) == 3
    world.up = True
    world.now = 4 * 10**18
    again = world.write(deliveries.replay, failed)
    world.dispatcher.wake()
    world.rounds()
    assert world.got[-1][2]["X-Hub-Delivery"] == again != failed.id
    assert world.got[-1][1] == world.got[0][1]
    by_id = {delivery.id: delivery for delivery in world.deliveries(hook)}
    assert (by_id[again].state, by_id[again].replay_of) == ("delivered", failed.id)
    assert by_id[failed.id].state == "failed"


def test_retry_delays_grow_to_an_hour_with_jitter():
    schedule = RetrySchedule()
    pauses = [schedule.compute_delay_ns(n, 0.5) // NANOS for n in (1, 2, 9, 10, 15)]
    assert pauses == [10, 20, 2560, 3600, 3600]
    assert schedule.compute_delay_ns(1, 0) == 8 * NANOS
    assert schedule.compute_delay_ns(1, 1) == 12 * NANOS


async def test_a_slow_receiver_does_not_block_others(world):
    """While one is being sent, the others' rounds go on, and it isn't sent twice."""
    slow, _ = world.hook("slow", "https://slow.example/")
    world.hook("quick", "https://quick.example/")
    release = asyncio.Event()
    quick = asyncio.Event()
    plain = world.post

    async def post(url, body, headers):
        if "slow" in url:
            await release.wait()
        outcome = await plain(url, body, headers)
        if len(world.got) == 2:
            quick.set()
        return outcome

    world.post = post
    async with asyncio.TaskGroup() as tasks:
        world.push("1")
        await world.dispatcher.run_round(tasks)
        world.push("2")
        world.now += 60 * NANOS
        await world.dispatcher.run_round(tasks)
        await quick.wait()
        release.set()
    sent = Counter(got[0] for got in world.got)
    assert sent == {"https://quick.example/": 2, "https://slow.example/": 2}
    assert {delivery.attempts for delivery in world.deliveries(slow)} == {1}


def test_names_are_unique_and_secrets_are_not_in_the_database(world):
    _, secret = world.hook()
    with pytest.raises(AlreadyExists):
        world.hook()
    [stored] = world.select(select(schema.webhooks))
    assert secret not in str(stored)
    assert CIPHER.decrypt(stored.secret) == secret


def test_a_webhook_does_not_receive_pushes_from_before_its_creation(world):
    world.push()
    world.now *= 2
    hook, _ = world.hook(created_ns=world.now)
    world.rounds()
    assert not world.deliveries(hook)
    assert not world.got


def test_old_deliveries_are_deleted(world, monkeypatch):
    monkeypatch.setattr(deliveries, "HISTORY_LIMIT", 3)
    hook, _ = world.hook()
    for number in range(6):
        world.now += NANOS
        world.push(str(number))
        world.rounds()
    assert [delivery.tag for delivery in world.deliveries(hook)] == ["5", "4", "3", "2"]


def test_a_webhook_is_suspended_while_its_creator_may_not_change_the_repository(world):
    world.write(users.create, "bob", password_hash="x")
    world.let("bob", Role.ADMIN)
    world.owner = "bob"
    hook, _ = world.hook()
    world.up = False
    world.push("1")
    world.rounds()
    assert len(world.got) == 1
    world.let("bob", None)
    world.up = True
    world.push("2")
    world.now += 60 * NANOS
    world.rounds()
    world.rounds()
    assert len(world.got) == 1, "neither of the next push, nor what waited for its next try"
    assert [delivery.state for delivery in world.deliveries(hook)] == ["failed"]
    world.write(hooks.set_enabled, hook, enabled=True, holder="alice")
    world.push("3")
    world.rounds()
    assert len(world.got) == 2, "whoever switches it on answers for it"


def test_deliveries_follow_the_corrected_clock(world):
    month_ns = 30 * 86400 * NANOS
    world.now = 1417566161 * NANOS  # of the pushes
    world.hook()
    world.push()
    world.now = world.now + month_ns
    world.up = False
    world.rounds()
    world.hook("later", "https://later.example/", created_ns=world.now)
    world.now = world.now - month_ns
    world.up = True
    world.rounds()
    world.rounds()
    assert len(world.got) == 2
    world.push("2")
    world.rounds()
    assert "https://later.example/" in [got[0] for got in world.got]


def test_disabling_a_webhook_ends_its_retries_but_allows_a_replay(world):
    hook, _ = world.hook()
    world.push()
    world.up = False
    world.rounds()
    world.write(hooks.set_enabled, hook, enabled=False)
    world.now = max(world.now, time.time_ns()) + 3600 * NANOS
    world.rounds()
    (delivery,) = world.deliveries(hook)
    assert (delivery.state, len(world.got)) == ("failed", 1)
    world.write(deliveries.replay, delivery)
    world.dispatcher.wake()
    world.rounds()
    assert len(world.got) == 2
