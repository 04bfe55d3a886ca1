"""The queue, the runner and polling: in virtual time, with local repositories."""

import asyncio
import os
from functools import partial
from types import SimpleNamespace

import pytest
from cryptography.fernet import Fernet

from sampan.errors import Conflict
from sampan.hub.accounts import schema as accounts
from sampan.hub.accounts import users
from sampan.hub.automation import schema
from sampan.hub.automation.builds import queue, sources
from sampan.hub.automation.builds.logs import BuildLogs
from sampan.hub.automation.builds.manual import start_builds
from sampan.hub.automation.builds.polling import PER_HOST, Poller, enqueue_matching
from sampan.hub.automation.builds.queue import BuildStatus, Trigger
from sampan.hub.automation.builds.remotes import GitRemote
from sampan.hub.automation.builds.rules import BuildRule, SourceRef
from sampan.hub.automation.builds.runner import BuildRunner
from sampan.hub.automation.builds.work import Ending
from sampan.hub.automation.sealing import SecretSealer
from sampan.hub.db import schema as registry
from sampan.hub.db.engine import HubDatabase, make_default_url
from sampan.hub.db.migrations import migrate
from sampan.lib.concurrency.tasks import tasks_beside
from sampan.lib.concurrency.workers import Workers
from unit.hub.automation.local_git import checkout, git, scratch
from unit.hub.running import shown_repository

SEALER = SecretSealer(Fernet.generate_key())
MAIN = SourceRef("branch", "main")


@pytest.fixture
def database(tmp_path):
    found = HubDatabase(make_default_url(tmp_path), Workers())
    migrate(found, [registry.PART, accounts.PART, schema.PART])
    found.write_now(lambda c: users.create(c, "alice", password_hash="x"))
    found.write_now(lambda c: shown_repository(c, "alice/app"))
    yield found
    found.close()


def enqueue(database, tag="latest", ref=MAIN):
    rule = BuildRule(ref.kind, ref.name, tag)
    return database.write_now(
        lambda c: queue.enqueue(c, 1, ref, rule, tag, trigger=Trigger.PUSH, commit="c")
    )


def states(database):
    listed = database.read_now(lambda c: queue.list_builds(c, 1))[0]
    return {each.id: each.state for each in listed}


def test_one_build_of_a_tag_at_a_time_the_oldest_first(database):
    first, other = enqueue(database), enqueue(database, "edge")
    assert enqueue(database) == first, "one that waits for the same isn't queued twice"
    assert database.write_now(queue.claim).id == first
    second = enqueue(database)
    assert second != first
    assert database.write_now(queue.claim).id == other
    assert database.write_now(queue.claim) is None, "its tag is being built"
    database.write_now(lambda c: queue.finish(c, first, BuildStatus.SUCCESS, digest="sha256:1"))
    assert database.write_now(queue.claim).id == second


def test_a_build_under_way_at_a_crash_is_taken_up_again_three_times_at_most(database):
    build = enqueue(database)
    for attempt in (1, 2, 3):
        claimed = database.write_now(queue.claim)
        assert (claimed.id, claimed.attempts) == (build, attempt)
        again = database.write_now(queue.recover)
        assert [each.id for each in again] == ([build] if attempt < 3 else [])
    found = database.read_now(lambda c: queue.get(c, build))
    assert (found.state, found.reason) == ("error", "cut off 3 times")


def test_cancelling(database):
    waiting, running = enqueue(database, "a"), enqueue(database, "b")

    def cancel(connection, build_id):
        queue.request_cancel(connection, queue.get(connection, build_id))

    database.write_now(queue.claim)
    database.write_now(lambda c: cancel(c, running))
    assert states(database) == {waiting: "in progress", running: "cancelled"}
    database.write_now(lambda c: cancel(c, waiting))
    assert states(database)[waiting] == "in progress", "until its runner has stopped it"
    assert not database.write_now(queue.recover), "a crash doesn't undo the wish"
    assert states(database)[waiting] == "cancelled"
    with pytest.raises(Conflict, match="ended already: cancelled"):
        database.write_now(lambda c: cancel(c, waiting))


class Slow:
    """Work that ends when it is told to."""

    def __init__(self):
        self.running, self.most, self.release = set(), 0, asyncio.Event()
        self.started = asyncio.Event()

    async def run(self, build):
        self.running.add(build.id)
        self.most = max(self.most, len(self.running))
        self.started.set()
        try:
            await self.release.wait()
        finally:
            self.running.discard(build.id)
        if build.tag == "bad":
            raise RuntimeError("broken")
        return Ending(BuildStatus.SUCCESS, digest="sha256:d")


async def until(condition):
    async with asyncio.timeout(10):
        while not condition():  # noqa: ASYNC110 - what the database says has no event
            await asyncio.sleep(0.01)


def runner(database, tmp_path, work, parallel=2):
    workers = Workers()
    (tmp_path / "builds").mkdir(exist_ok=True)
    return BuildRunner(
        database=database,
        workers=workers,
        work=work,
        logs=BuildLogs(tmp_path / "builds", workers),
        scratch=tmp_path / "builds" / "scratch",
        parallel=parallel,
    )


def test_the_runner_is_bounded_cancels_and_outlives_what_breaks(database, tmp_path):
    ids = [enqueue(database, tag) for tag in ("a", "bad", "c", "d")]

    async def run():
        work = Slow()
        found = runner(database, tmp_path, work)
        async with tasks_beside() as tasks:
            tasks.create_task(found.run())
            await until(lambda: work.running == set(ids[:2]))
            await database.write(lambda c: queue.request_cancel(c, queue.get(c, ids[0])))
            found.cancel(ids[0])
            await until(lambda: work.running == {ids[1], ids[2]})
            work.release.set()
            await until(lambda: "pending" not in states(database).values())
            await until(lambda: "in progress" not in states(database).values())
        assert work.most == 2

    asyncio.run(run())
    assert states(database) == dict(
        zip(ids, ["cancelled", "error", "success", "success"], strict=True)
    )


def test_what_runs_when_the_hub_stops_stays_in_progress(database, tmp_path):
    build = enqueue(database)

    async def run():
        work = Slow()
        async with tasks_beside() as tasks:
            tasks.create_task(runner(database, tmp_path, work).run())
            await work.started.wait()

    asyncio.run(run())
    assert states(database)[build] == "in progress"


def test_logs_are_plain_bounded_and_go_with_their_builds(database, tmp_path, monkeypatch):
    monkeypatch.setattr("sampan.hub.automation.builds.logs.MOST_BYTES", 60)
    logs = BuildLogs(tmp_path, Workers())

    async def run():
        out = logs.writer(7)
        out.write("\x1b[31mred\x1b[0m\r\n\x00a\x1b]0;title\x07b\n")
        await out.flush()
        for _ in range(9):
            out.write("0123456789\n")
            await out.flush()

    asyncio.run(run())
    text = logs.read(7).decode()
    assert text.startswith("red\nab\n0123456789\n")
    assert text.endswith("[the log is too long: the rest isn't kept]\n")
    assert len(text) < 120
    assert logs.read(7, 4, 2) == b"ab"
    assert logs.read(8) == b""
    assert logs.list_ids() == [7]


@pytest.fixture
def poll(database, tmp_path):
    """`poll(61)` lets so many seconds pass and polls what is due, to its end."""
    clock = [10**18]

    async def poll_due():
        async with asyncio.TaskGroup() as tasks:
            await run.poller.start_due(tasks)

    def run(after_s=0):
        clock[0] += after_s * 10**9
        asyncio.run(poll_due())

    run.queued, run.folder = [], scratch(tmp_path)
    run.poller = Poller(
        database=database,
        sealer=SEALER,
        checkout=checkout(tmp_path),
        scratch=run.folder,
        folders=(tmp_path / "open",),
        queued=lambda: run.queued.append(1),
        clock_ns=lambda: clock[0],
    )
    return run


def _link(database, url, repository_id=1):
    def link(connection):
        sources.link(connection, repository_id, GitRemote(url, "file"), who="alice", sealer=SEALER)
        sources.set_poll(connection, repository_id, 60)

    database.write_now(link)


def _build_by_hand(database, repository):
    git(repository, "commit", "-q", "--allow-empty", "-m", "four")
    commit = git(repository, "rev-parse", "HEAD")
    for build in database.write_now(lambda c: start_builds(c, 1, "branch", "main", who="alice")):
        database.write_now(partial(queue.note_commit, build_id=build, commit=commit))
        database.write_now(partial(queue.finish, build_id=build, state=BuildStatus.SUCCESS))


def test_polling_builds_what_moved_and_not_what_was_there(database, repository, poll):
    _link(database, f"file://{repository}")
    rules = [BuildRule("branch", "main", "latest"), BuildRule("tag", "/^v/", "{sourceref}")]
    rules.append(BuildRule("branch", "main", "x", autobuild=False))
    database.write_now(lambda c: sources.set_rules(c, 1, rules))
    poll()
    assert not states(database), "the first look only takes note"
    git(repository, "commit", "-q", "--allow-empty", "-m", "two")
    git(repository, "tag", "v2")
    poll()
    assert not states(database), "not before its time"
    poll(61)
    listed = database.read_now(lambda c: queue.list_builds(c, 1))[0]
    assert sorted((each.source_ref, each.tag, each.trigger) for each in listed) == [
        ("main", "latest", "poll"),
        ("v2", "v2", "poll"),
    ]
    assert poll.queued == [1]
    poll(61)
    assert len(states(database)) == 2
    git(repository, "commit", "-q", "--allow-empty", "-m", "three")
    commit = git(repository, "rev-parse", "HEAD")

    def told(connection):
        sources.note_ref(connection, 1, "refs/heads/main", commit)
        return enqueue_matching(connection, 1, MAIN, commit, Trigger.PUSH)

    database.write_now(queue.claim)
    database.write_now(queue.claim)
    assert len(database.write_now(told)) == 1
    poll(61)
    assert len(states(database)) == 3, "what a trigger told of isn't found again"
    _build_by_hand(database, repository)
    made = len(states(database))
    poll(61)
    assert len(states(database)) == made, "nor what somebody had built"
    git(repository, "reset", "-q", "--hard", "HEAD^")
    poll(61)
    assert len(states(database)) == made + 1, "an older commit is built again"
    (repository / ".git").rename(repository / "gone")
    poll(61)
    found = database.read_now(lambda c: sources.get(c, 1))
    assert "does not appear to be a git repository" in found.poll_error
    assert not list(poll.folder.iterdir())


def test_polling_builds_nothing_for_who_lost_the_right(database, repository, poll):
    _link(database, f"file://{repository}")
    poll()
    database.write_now(lambda c: sources._set(c, 1, linked_by="bob"))
    git(repository, "commit", "-q", "--allow-empty", "-m", "two")
    poll(61)
    assert not states(database)
    assert "bob linked" in database.read_now(lambda c: sources.get(c, 1)).poll_error
    _link(database, f"file://{repository}")
    poll()
    assert len(states(database)) == 1, "what moved meanwhile is built for who took it over"


def test_a_git_server_that_hangs_or_breaks_keeps_no_other_waiting(database, poll):
    hosts = ["hangs"] * (PER_HOST + 2) + ["breaks", "answers"]
    looked = []

    def link(host):
        name = f"team/{os.urandom(4).hex()}"
        made = database.write_now(lambda c: shown_repository(c, name))
        _link(database, f"https://{host}.invalid/x", made)
        return made

    async def refs(remote, _scratch, key):
        looked.append(remote.host.partition(".")[0])
        if looked[-1] == "breaks":
            raise ValueError("nobody foresaw this")
        return await asyncio.Future() if looked[-1] == "hangs" else {}

    async def run():
        async with tasks_beside() as tasks:
            await poll.poller.start_due(tasks)
            await until(lambda: len(poll.poller._busy) == PER_HOST + 2)
            link("later")
            await poll.poller.start_due(tasks)
            await until(lambda: "later" in looked)

    ids = dict(zip(hosts, map(link, hosts), strict=True))
    poll.poller._checkout = SimpleNamespace(refs=refs)
    asyncio.run(run())
    assert sorted(looked) == ["answers", "breaks", *["hangs"] * PER_HOST, "later"], "each once"
    assert "went wrong" in database.read_now(lambda c: sources.get(c, ids["breaks"])).poll_error
