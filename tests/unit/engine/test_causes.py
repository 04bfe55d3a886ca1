import asyncio

import pytest

from sampan.engine.causes import (
    BACKUP,
    ENGINE,
    Cause,
    caused_by,
    caused_by_client,
    get_current_cause,
)
from sampan.engine.events import EventLog

ANN = Cause(address="10.0.0.7", certificate="ann")


async def find_later():
    await asyncio.sleep(0)
    return get_current_cause()


async def test_a_task_that_outlives_a_request_is_not_blamed_on_its_client():
    with caused_by_client(lambda: ANN):
        assert await asyncio.create_task(find_later()) == ANN
        late = asyncio.create_task(find_later())
    assert await late == Cause(ENGINE)


async def test_calls_to_an_internal_socket_keep_its_cause_for_their_duration():
    async def serve():
        with caused_by_client(lambda: ANN):
            return get_current_cause(), asyncio.create_task(find_later())

    with caused_by(BACKUP, persistent=True):
        call = asyncio.create_task(serve())
    during, after = await call
    assert (during, await after) == (Cause(BACKUP), Cause(ENGINE))


@pytest.mark.parametrize(
    ("cause", "words"),
    [
        (ANN, "certificate ann at 10.0.0.7"),
        (Cause(address="10.0.0.7"), "10.0.0.7"),
        (Cause(uid=0, login_uid=0, program="docker"), "root (docker)"),
        (Cause(uid=0, login_uid=987654, program="docker"), "uid 987654 as root (docker)"),
        (Cause(), "a client"),
    ],
)
def test_a_cause_is_described(cause, words):
    assert cause.describe() == words


def test_notes_reach_the_recorder_and_no_client():
    events = EventLog()
    with caused_by(BACKUP):
        events.publish("volume", "create", "data")
    events.open_problem("certificate a.example", "failed to renew", "no answer", "sampan domains")
    assert [note.event.action for note in events.notes] == ["create", "open"]
    assert [(event.action, event.cause.reason) for event in events.list_history(0)] == [
        ("create", BACKUP)
    ]
