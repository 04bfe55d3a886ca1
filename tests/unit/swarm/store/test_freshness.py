import asyncio

from sampan.swarm.etcd.client import EtcdUnavailable
from sampan.swarm.store.freshness import RevisionReader


class Quorum:
    """Answers when it is told to."""

    def __init__(self):
        self.questions = []
        self.silent = False

    async def call(self, path, body, *, timeout_s):
        if self.silent:
            self.questions.append(None)
            raise EtcdUnavailable("no leader")
        answer = asyncio.get_running_loop().create_future()
        self.questions.append(answer)
        return {"kvs": [{"mod_revision": str(await answer)}]}


async def ask_in_two_waves():
    """Return the quorum, and three callers who came while the first question was on its way."""
    freshness = RevisionReader(quorum := Quorum(), "/p/")
    first = asyncio.create_task(freshness.fetch_revision())
    await asyncio.sleep(0)
    callers = [asyncio.create_task(freshness.fetch_revision()) for _ in range(3)]
    await asyncio.sleep(0)
    quorum.questions[0].set_result(7)
    assert await first == 7
    await asyncio.sleep(0)
    return quorum, callers


async def test_a_freshness_check_serves_only_readers_that_arrived_before_it():
    quorum, callers = await ask_in_two_waves()
    quorum.questions[1].set_result(8)
    assert (await asyncio.gather(*callers), len(quorum.questions)) == ([8] * 3, 2)


async def test_a_cancelled_freshness_check_gives_no_reader_a_stale_result():
    quorum, callers = await ask_in_two_waves()
    callers[0].cancel()
    await asyncio.sleep(0.01)
    assert len(quorum.questions) == 3, "the second answer never came"
    quorum.questions[2].set_result(8)
    assert await callers[2] == 8


async def test_without_a_quorum_only_the_first_reader_waits():
    quorum = Quorum()
    quorum.silent = True
    freshness = RevisionReader(quorum, "/p/")
    assert [await freshness.fetch_revision() for _ in range(4)] == [0] * 4
    assert len(quorum.questions) == 1
