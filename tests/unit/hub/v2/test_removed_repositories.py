"""Uploads that meet a failure, or the removal of their repository: nothing is left behind."""

from unittest.mock import patch

import pytest
from sqlalchemy import delete, select

from sampan.errors import Unavailable
from sampan.hub.db.schema import blobs, repositories, uploads
from sampan.hub.storage.filesystem import FilesystemDriver
from unit.hub.running import RunningRegistry, digest_of
from unit.hub.whole import Tool, WholeHub

CONTENT = b"what was checked" * 50


class Interrupted(FilesystemDriver):
    """`before` and `after` run around each put."""

    before = after = staticmethod(lambda: None)

    def put(self, digest, staged):
        self.before()
        super().put(digest, staged)
        self.after()


@pytest.fixture
def hub(tmp_path):
    with RunningRegistry(tmp_path, storage=Interrupted(tmp_path)) as running:
        yield running


def test_nothing_is_appended_after_the_check(hub):
    place = hub.open_upload(CONTENT)
    answers = []
    hub.storage.before = lambda: answers.append(hub.patch(place, b"more"))
    assert (hub.finish(place, CONTENT).status, answers[0].status) == (201, 400)
    assert hub.storage.local_path(digest_of(CONTENT)).read_bytes() == CONTENT
    assert hub.has_blob(CONTENT)


@pytest.mark.parametrize("moment", ["before", "after"])
def test_finishing_again_after_a_failure_around_the_put(hub, moment):
    """After it, the bytes are in their place without a record: no empty file may go over them."""
    place = hub.open_upload(CONTENT)
    with patch.object(hub.storage, moment, side_effect=Unavailable("away")):
        assert hub.finish(place, CONTENT).status == 503
    again = hub.finish(place, CONTENT)
    assert hub.storage.local_path(digest_of(CONTENT)).read_bytes() == CONTENT
    if moment == "after":
        assert again.refusal == (404, "BLOB_UPLOAD_UNKNOWN")
        again = hub.upload(CONTENT)
    assert (again.status, hub.has_blob(CONTENT)) == (201, True)


@pytest.mark.parametrize("way", ["by a session", "in one request"])
def test_a_removal_while_an_upload_is_finished(hub, way):
    with patch.object(hub.storage, "after", lambda: hub.execute(delete(repositories))):
        is_whole = way == "in one request"
        answer = hub.upload(CONTENT) if is_whole else hub.finish(hub.open_upload(CONTENT), CONTENT)
    assert answer.refusal == (404, "NAME_UNKNOWN")
    assert not any(hub.select(select(table)) for table in (blobs, uploads, repositories))
    assert [*hub.storage.list(), *hub.staging.iterdir()] == []
    hub.push_blob(CONTENT)


def test_blobs_used_by_other_repositories_are_retained(hub):
    """The same blob, elsewhere: it was live before."""
    hub.push_blob(CONTENT, "crew/app")
    place = hub.open_upload(CONTENT)
    hub.execute(delete(repositories).filter_by(id=2))
    assert hub.finish(place, CONTENT).status == 404
    assert hub.has_blob(CONTENT, "crew/app")


def test_blobs_uploaded_by_a_concurrent_push_are_retained(hub):
    """Two of the same digest; the first one's repository goes between its two transactions."""

    def after():
        hub.storage.after = lambda: None
        hub.push_blob(CONTENT, "crew/app")
        hub.execute(delete(repositories).filter_by(id=1))

    hub.storage.after = after
    assert hub.upload(CONTENT).status == 404
    assert hub.has_blob(CONTENT, "crew/app")


def test_a_removal_while_its_bytes_arrive(tmp_path):
    """Remove the repository by the HTTP API while a chunk is half sent: the bytes go with it."""
    with WholeHub(tmp_path, admin="alice") as hub:
        tool = Tool(hub, "alice")
        docker = hub.docker("alice/app", "alice")
        removals = []
        docker.push_image("1")
        place, idle = (docker.begin().headers["Location"] for _ in range(2))
        assert docker.patch(idle, b"x").status == 202

        def body():
            yield CONTENT
            removals.append(tool.delete("/v2/repositories/alice/app").status)
            yield CONTENT

        answer = docker.patch(place, body())
        assert (removals, answer.status, answer.code) == ([202], 404, "BLOB_UPLOAD_UNKNOWN")
        assert not list((tmp_path / "staging").iterdir())
        answer = docker.finish(place, CONTENT)
        assert (answer.status, answer.code) == (404, "BLOB_UPLOAD_UNKNOWN")
        assert docker.get("/v2/alice/app/tags/list").status == 404
