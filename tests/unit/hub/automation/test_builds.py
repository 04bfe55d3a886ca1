"""The queue, the runner and polling: in virtual time, with local repositories."""

import asyncio
import os
import shutil
from types import SimpleNamespace

import pytest

from sampan.errors import Conflict
from sampan.hub.automation.builds import queue, sources
from sampan.hub.automation.builds.executor import AutomatedBuildOutcome
from sampan.hub.automation.builds.logs import BuildLogs
from sampan.hub.automation.builds.manual import start_builds
from sampan.hub.automation.builds.polling import MAX_PER_HOST, Poller, enqueue_matching
from sampan.hub.automation.builds.queue import BuildStatus, Trigger
from sampan.hub.automation.builds.remotes import GitRemote
from sampan.hub.automation.builds.rules import BuildRule, SourceRef
from sampan.hub.automation.builds.runner import BuildRunner, _clear_scratch
from sampan.lib.concurrency.tasks import background_tasks
from sampan.lib.concurrency.workers import Workers
from unit.hub.automation.local_git import add_commit, checkout, git, scratch
from unit.hub.automation.world import CIPHER
from unit.hub.running import shown_repository

MAIN = SourceRef("branch", "main")


def enqueue(world, tag="latest", ref=MAIN):
    rule = BuildRule(ref.kind, ref.name, tag)
    return world.write(queue.enqueue, 1, ref, rule, tag, trigger=Trigger.PUSH, commit="c")


def states(world):
    listed = world.read(queue.list_builds, 1)[0]
    return {build.id: build.state for build in listed}


def test_one_build_of_a_tag_at_a_time_the_oldest_first(world):
    first = enqueue(world)
    other = enqueue(world, "edge")
    assert enqueue(world) == first, "one that waits for the same isn't queued twice"
    assert world.write(queue.claim).id == first
    second = enqueue(world)
    assert second != first
    assert world.write(queue.claim).id == other
    assert world.write(queue.claim) is None, "its tag is being built"
    world.write(queue.finish, first, BuildStatus.SUCCESS, digest="sha256:1")
    assert world.write(queue.claim).id == second


def test_a_build_interrupted_by_a_crash_is_retried_at_most_three_times(world):
    build = enqueue(world)
    for attempt in (1, 2, 3):
        claimed = world.write(queue.claim)
        assert (claimed.id, claimed.attempts) == (build, attempt)
        again = world.write(queue.recover)
        assert [queued.id for queued in again] == ([build] if attempt < 3 else [])
    stored = world.read(queue.get, build)
    assert (stored.state, stored.reason) == ("error", "interrupted 3 times")


def test_cancelling(world):
    waiting = enqueue(world, "a")
    running = enqueue(world, "b")

    def cancel(build_id):
        world.write(queue.request_cancel, world.read(queue.get, build_id))

    world.write(queue.claim)
    cancel(running)
    assert states(world) == {waiting: "in progress", running: "cancelled"}
    cancel(waiting)
    assert states(world)[waiting] == "in progress", "until its runner has stopped it"
    assert not world.write(queue.recover), "a crash doesn't undo the wish"
    assert states(world)[waiting] == "cancelled"
    with pytest.raises(Conflict, match="already finished: cancelled"):
        cancel(waiting)


class Slow:
    """Work that ends when it is told to."""

    def __init__(self):
        self.running = set()
        self.most = 0
        self.release = asyncio.Event()

    async def run(self, build):
        self.running.add(build.id)
        self.most = max(self.most, len(self.running))
        try:
            await self.release.wait()
        finally:
            self.running.discard(build.id)
        if build.tag == "bad":
            raise RuntimeError("broken")
        return AutomatedBuildOutcome(BuildStatus.SUCCESS, digest="sha256:d")


async def until(condition):
    async with asyncio.timeout(10):
        while not condition():  # noqa: ASYNC110 - what the database says has no event
            await asyncio.sleep(0.01)


def runner(world, tmp_path, work):
    places = {"logs": BuildLogs(tmp_path, Workers()), "scratch": tmp_path / "scratch"}
    return BuildRunner(
        database=world.database, workers=Workers(), executor=work, max_concurrent=2, **places
    )


async def test_the_runner_limits_concurrency_cancels_and_survives_failures(world, tmp_path):
    ids = [enqueue(world, tag) for tag in ("a", "bad", "c", "d")]
    work = Slow()
    build_runner = runner(world, tmp_path, work)
    async with background_tasks() as tasks:
        tasks.create_task(build_runner.run())
        await until(lambda: work.running == set(ids[:2]))
        world.write(queue.request_cancel, world.read(queue.get, ids[0]))
        build_runner.cancel(ids[0])
        await until(lambda: work.running == {ids[1], ids[2]})
        work.release.set()
        await until(lambda: not {"pending", "in progress"} & {*states(world).values()})
    assert work.most == 2
    assert [states(world)[build_id] for build_id in ids] == [
        "cancelled",
        "error",
        "success",
        "success",
    ]


async def test_builds_running_at_hub_shutdown_remain_in_progress(world, tmp_path):
    build = enqueue(world)
    work = Slow()
    async with background_tasks() as tasks:
        tasks.create_task(runner(world, tmp_path, work).run())
        await until(lambda: work.running)
    assert states(world)[build] == "in progress"


async def test_logs_are_plain_bounded_and_deleted_with_their_builds(world, tmp_path, monkeypatch):
    monkeypatch.setattr("sampan.hub.automation.builds.logs.MAX_LOG_BYTES", 60)
    logs = BuildLogs(tmp_path, Workers())
    out = logs.make_writer(7)
    out.write("\x1b[31mred\x1b[0m\r\n\x00a\x1b]0;title\x07b\n")
    await out.flush()
    for _ in range(9):
        out.write("0123456789\n")
        await out.flush()
    text = logs.read(7).decode()
    assert text.startswith("red\nab\n0123456789\n")
    assert text.endswith("[the log is too long and was truncated]\n")
    assert len(text) < 120
    assert logs.read(7, 4, 2) == b"ab"
    assert logs.read(8) == b""
    assert logs.list_ids() == [7]


@pytest.fixture
def poll(world, tmp_path):
    """`poll(61)` lets so many seconds pass and polls what is due, to its end."""
    clock = [10**18]

    async def poll_due():
        async with asyncio.TaskGroup() as tasks:
            await run.poller.start_due(tasks)

    def run(after_s=0):
        clock[0] += after_s * 10**9
        asyncio.run(poll_due())

    run.queued = []
    run.folder = scratch(tmp_path)
    run.poller = Poller(
        database=world.database,
        cipher=CIPHER,
        checkout=checkout(tmp_path),
        scratch=run.folder,
        on_queued=lambda: run.queued.append(1),
        clock_ns=lambda: clock[0],
    )
    return run


def _link(world, url, repository_id=1):
    world.write(sources.link, repository_id, GitRemote(url, "file"), holder="alice", cipher=CIPHER)
    world.write(sources.set_poll_interval, repository_id, 60)


def test_polling_builds_changed_refs_and_not_preexisting_refs(world, repository, poll):
    _link(world, f"file://{repository}")
    rules = [BuildRule("branch", "main", "latest"), BuildRule("tag", "/^v/", "{sourceref}")]
    rules.append(BuildRule("branch", "main", "x", autobuild=False))
    world.write(sources.set_rules, 1, rules)
    poll()
    assert not states(world), "the first look only takes note"
    add_commit(repository, "two")
    git(repository, "tag", "v2")
    poll()
    assert not states(world), "not before its time"
    poll(61)
    listed = world.read(queue.list_builds, 1)[0]
    made = sorted((build.source_ref, build.tag, build.trigger) for build in listed)
    assert made == [("main", "latest", "poll"), ("v2", "v2", "poll")]
    assert poll.queued == [1]
    poll(61)
    assert len(states(world)) == 2
    commit = add_commit(repository, "three")
    world.write(queue.claim)
    world.write(queue.claim)
    world.write(sources.record_ref, 1, "refs/heads/main", commit)
    assert len(world.write(enqueue_matching, 1, MAIN, commit, Trigger.PUSH)) == 1
    poll(61)
    assert len(states(world)) == 3, "what a trigger told of isn't found again"
    commit = add_commit(repository, "four")
    for build in world.write(start_builds, 1, "branch", "main", requested_by="alice"):
        world.write(queue.record_commit, build_id=build, commit=commit)
        world.write(queue.finish, build_id=build, state=BuildStatus.SUCCESS)
    made = len(states(world))
    poll(61)
    assert len(states(world)) == made, "nor what somebody had built"
    git(repository, "reset", "-q", "--hard", "HEAD^")
    poll(61)
    assert len(states(world)) == made + 1, "an older commit is built again"
    (repository / ".git").rename(repository / "gone")
    poll(61)
    source = world.read(sources.get, 1)
    assert "does not appear to be a git repository" in source.poll_error
    assert not list(poll.folder.iterdir())


def test_polling_follows_a_clock_that_was_corrected(world, repository, poll):
    _link(world, f"file://{repository}")
    world.write(sources.set_rules, 1, [BuildRule("branch", "main", "latest")])
    poll(30 * 86400)
    add_commit(repository, "two")
    poll(-30 * 86400)
    assert len(states(world)) == 1


def test_polling_builds_nothing_for_a_user_who_lost_permission(world, repository, poll):
    _link(world, f"file://{repository}")
    poll()
    world.write(sources._update, 1, linked_by="bob")
    add_commit(repository, "two")
    poll(61)
    assert not states(world)
    assert "bob linked" in world.read(sources.get, 1).poll_error
    _link(world, f"file://{repository}")
    poll()
    assert len(states(world)) == 1, "what moved meanwhile is built for who took it over"


def test_a_hanging_or_failing_git_server_does_not_block_others(world, poll):
    hosts = ["hangs"] * (MAX_PER_HOST + 2) + ["breaks", "answers"]
    looked = []

    def link(host):
        name = f"team/{os.urandom(4).hex()}"
        made = world.write(shown_repository, name)
        _link(world, f"https://{host}.invalid/x", made)
        return made

    async def refs(remote, _scratch, key):
        looked.append(remote.host.partition(".")[0])
        if looked[-1] == "breaks":
            raise ValueError("nobody foresaw this")
        return await asyncio.Future() if looked[-1] == "hangs" else {}

    async def run():
        async with background_tasks() as tasks:
            await poll.poller.start_due(tasks)
            await until(lambda: len(poll.poller._in_progress) == MAX_PER_HOST + 2)
            link("later")
            await poll.poller.start_due(tasks)
            await until(lambda: "later" in looked)

    ids = dict(zip(hosts, map(link, hosts), strict=True))
    poll.poller.checkout = SimpleNamespace(list_refs=refs, directories=())
    asyncio.run(run())
    assert sorted(looked) == ["answers", "breaks", *["hangs"] * MAX_PER_HOST, "later"], "each once"
    assert "internal error" in world.read(sources.get, ids["breaks"]).poll_error


def test_a_poll_may_begin_while_leftovers_are_removed(tmp_path, monkeypatch):
    scratch = tmp_path / "scratch"
    (scratch / "1-left" / "tree").mkdir(parents=True)
    remove = shutil.rmtree

    def remove_slowly(path, **more):
        remove(path, **more)
        (scratch / "poll-x").mkdir(parents=True)

    monkeypatch.setattr(shutil, "rmtree", remove_slowly)
    _clear_scratch(scratch)
    assert [path.name for path in scratch.iterdir()] == ["poll-x"]


def test_the_scratch_directory_is_made(tmp_path):
    _clear_scratch(tmp_path / "new" / "scratch")
    assert (tmp_path / "new" / "scratch").stat().st_mode & 0o777 == 0o700


def test_polling_builds_the_first_push_to_an_empty_repository(world, repository, poll):
    git(repository, "update-ref", "-d", "refs/heads/main")
    for ref in git(repository, "for-each-ref", "--format=%(refname)").split():
        git(repository, "update-ref", "-d", ref)
    _link(world, f"file://{repository}")
    world.write(sources.set_rules, 1, [BuildRule("branch", "main", "latest")])
    poll()
    add_commit(repository)
    poll(61)
    assert len(states(world)) == 1
