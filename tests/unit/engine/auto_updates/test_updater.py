"""The updater and its checker, with a registry, images and an installer that are made up."""

import asyncio
import errno
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from sampan.engine.auto_updates import failures
from sampan.engine.auto_updates.checker import ReleaseChecker
from sampan.engine.auto_updates.updater import ImageUpdater, UpdateSettings
from sampan.engine.containers.record import RunState
from sampan.engine.updates.project import ProjectReplicas
from sampan.engine.updates.undo import DataReport, ReplaceFailed
from sampan.errors import Conflict, Denied, Unavailable
from sampan.registry.failures import Unreachable
from sampan.store.metadata import Documents
from sampan.store.trees.members import NoSpace
from sampan.wire.containers import CreateRequest
from unit.engine.containers.samples import container

HOUR_NS = 3600 * 10**9
NEW = "sha256:" + "cd" * 32


class Outside:
    """Stands for all that the updater works with. `refusal` and `failure` are raised if set."""

    def __init__(self):
        self.refusal = None  # by the registry
        self.failure = None  # of an installation
        self.installed = []
        self.meanwhile = None  # is awaited during an installation
        self.unfinished = self

    async def fetch_digest(self, _reference, _credentials):
        if self.refusal:
            raise self.refusal
        return NEW

    async def pull_reference(self, _name, **_options):
        yield

    def get(self, _image_id):
        return SimpleNamespace(spec=SimpleNamespace(platform=None))

    def resolve(self, _name, _platform):
        return SimpleNamespace(id=NEW)

    def find_named(self, _reference):
        return None

    def list_changes(self, _key):
        return []

    def read_project(self, _container):
        return ProjectReplicas("", [])

    async def install(self, _due, release):
        if self.meanwhile:
            await self.meanwhile()
        if self.failure:
            raise self.failure
        self.installed.append(release.digest)

    def is_changing(self, _container):
        return False


@pytest.fixture
def outside():
    return Outside()


@pytest.fixture
def start_updater(shared, database, outside, tmp_path):
    """`start_updater()` is the life of one daemon's updater, with the labelled container `app`."""
    labels = {"org.sampan.update": "digest"}
    app = container("app", Image="example.test/app:1", Labels=labels, state=RunState(pid=7))
    app = replace(app, request=CreateRequest(), explicit_label_names=tuple(labels))

    @asynccontextmanager
    async def start():
        if app.id not in shared["registry"]:
            await shared["registry"].add(app)
        checker = ReleaseChecker(
            get_logins_path=lambda: tmp_path / "config.json",
            workers=shared["workers"],
            documents=Documents(database, "update-history"),
            **dict.fromkeys(("projects", "releases", "images", "puller", "tagger"), outside),
        )
        settings = UpdateSettings(HOUR_NS, "")
        updater = ImageUpdater(
            **shared, settings=lambda: settings, checker=checker, installer=outside
        )
        shared["background"].spawn(updater.run(), what="updater")
        try:
            yield updater
        finally:
            await shared["background"].aclose()

    return start


async def check(updater):
    """Let the updater attend to `app` now, and wait until it has finished."""
    before = asyncio.all_tasks()
    assert await updater.handle_push("app")
    await asyncio.gather(*asyncio.all_tasks() - before)


async def read_status(updater):
    (row,) = await updater.list_statuses(query_registries=False)
    return row.status


async def list_details(updater):
    return [finding.detail for finding in await updater.list_failing()]


@pytest.mark.parametrize(
    ("cause", "is_given_up"),
    [(Conflict("exited"), True), (NoSpace("x"), False), (OSError(errno.ENOSPC, "full"), False)],
)
async def test_a_release_is_not_given_up_because_the_disk_was_full(
    start_updater, outside, cause, is_given_up
):
    outside.failure = ReplaceFailed("app", "why", [], DataReport(), "")
    outside.failure.__cause__ = cause
    async with start_updater() as updater:
        await check(updater)
        assert await list_details(updater) == []  # the undo has told the owner
        outside.failure = None
        await check(updater)
        assert outside.installed == ([] if is_given_up else [NEW])


async def test_a_ban_reaches_a_container_that_was_renamed_during_its_update(start_updater, outside):
    async def rename():
        (app,) = updater.registry.list()
        renamed = await updater.registry.update(app.id, lambda old: replace(old, name="wiki"))
        updater.handle_renamed(renamed, "app")
        await asyncio.sleep(0)

    outside.meanwhile = rename
    outside.failure = ReplaceFailed("app", "why", [], DataReport(), "")
    async with start_updater() as updater:
        await check(updater)
    async with start_updater() as updater:
        assert await read_status(updater) == "failed, not tried again: why"


async def test_a_ban_follows_a_rename_during_which_the_daemon_exited(start_updater, outside):
    outside.failure = ReplaceFailed("app", "why", [], DataReport(), "")
    async with start_updater() as updater:
        await check(updater)
    (app,) = updater.registry.list()
    await updater.registry.update(app.id, lambda old: replace(old, name="wiki"))
    async with start_updater() as updater:
        assert await read_status(updater) == "failed, not tried again: why"


async def test_a_denial_is_a_problem_until_a_check_succeeds_also_after_a_restart(
    start_updater, outside
):
    outside.refusal = Denied("no access")
    async with start_updater() as updater:
        await check(updater)
        assert await list_details(updater) == ["no access"]
    outside.refusal = Unavailable("no answer")
    async with start_updater() as updater:
        assert await read_status(updater) == "error: no access"
        await check(updater)
        assert await list_details(updater) == ["no access"]
        outside.refusal = None
        await updater.list_statuses()
        assert await list_details(updater) == []


async def test_an_installation_failure_persists_through_successful_checks(start_updater, outside):
    outside.failure = Conflict("db doesn't run")
    async with start_updater() as updater:
        await check(updater)
        await updater.list_statuses()
        assert await list_details(updater) == ["db doesn't run"]
        outside.failure = None
        await check(updater)
        assert await list_details(updater) == []


async def test_a_transient_failure_is_retried_soon_and_reported_only_if_it_persists(
    start_updater, outside, monkeypatch
):
    outside.failure = Unavailable("429")
    async with start_updater() as updater:
        await check(updater)
        assert await read_status(updater) == "updates in 5m; the last attempt: 429"
        assert await list_details(updater) == []
        monkeypatch.setattr(failures, "TRANSIENT_GRACE_S", 0)
        await check(updater)
        assert await list_details(updater) == ["429"]


async def test_a_refused_connection_is_not_immediately_a_problem(start_updater, outside):
    outside.refusal = Unreachable(method="GET", url="/v2/", reason="connection refused")
    async with start_updater() as updater:
        await check(updater)
        assert "connection refused" in await read_status(updater)
        assert await list_details(updater) == []


async def test_the_registry_outage_timer_resets_after_a_successful_response(start_updater, outside):
    outside.refusal = Unavailable("no answer")
    async with start_updater() as updater:
        await check(updater)
        assert await read_status(updater) == "error: no answer"
        outside.refusal = None
        await check(updater)
        assert "error" not in await read_status(updater)
