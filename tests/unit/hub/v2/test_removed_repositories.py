"""A repository that is removed while something is pushed to it: 404, and nothing is left behind."""

import pytest
from sqlalchemy import delete, select

from sampan.hub.db.schema import blobs, repositories, uploads
from unit.hub.running import Interrupted, RunningRegistry, digest_of
from unit.hub.whole import Tool, WholeHub

CONTENT = b"what was checked" * 50


@pytest.fixture
def hub(tmp_path):
    with RunningRegistry(tmp_path, storage=Interrupted(tmp_path)) as running:
        yield running


def _remove(hub):
    hub.execute(delete(repositories))


def _left(hub):
    counts = [len(hub.select(select(each))) for each in (blobs, uploads, repositories)]
    return counts, list(hub.storage.list()), list(hub.staging.iterdir())


NOTHING = ([0, 0, 0], [], [])


def test_bytes_that_others_have_stay(hub):
    """The same blob, elsewhere: it was live before."""
    hub.push_blob(CONTENT, "crew/app")
    place = hub.start()
    hub.patch(place, CONTENT)
    hub.execute(delete(repositories).where(repositories.c.name == "app", repositories.c.id == 2))
    assert hub.put(f"{place}?digest={digest_of(CONTENT)}").status == 404
    path = f"/v2/crew/app/blobs/{digest_of(CONTENT)}"
    assert hub.get(path).body == CONTENT


def test_bytes_that_another_push_brings_at_the_same_time_stay(hub):
    """Two of the same digest; the first one's repository goes between its two transactions."""

    def after():
        hub.storage.after = lambda: None
        hub.push_blob(CONTENT, "crew/app")
        hub.execute(delete(repositories).filter_by(id=1))

    hub.storage.after = after
    assert hub.upload(CONTENT).status == 404
    assert hub.get(f"/v2/crew/app/blobs/{digest_of(CONTENT)}").body == CONTENT


def test_a_removal_while_a_session_is_finished(hub):
    place = hub.start()
    hub.patch(place, CONTENT)
    hub.storage.after = lambda: _remove(hub)
    answer = hub.put(f"{place}?digest={digest_of(CONTENT)}")
    assert (answer.status, answer.code) == (404, "NAME_UNKNOWN")
    assert _left(hub) == NOTHING


def test_a_removal_while_a_blob_comes_in_one_request(hub):
    hub.storage.after = lambda: _remove(hub)
    answer = hub.upload(CONTENT)
    assert (answer.status, answer.code) == (404, "NAME_UNKNOWN")
    assert _left(hub) == NOTHING
    hub.storage.after = lambda: None
    hub.push_blob(CONTENT)


def test_a_removal_while_its_bytes_arrive(tmp_path):
    """Remove the repository by the HTTP API while a chunk is half sent: the bytes go with it."""
    with WholeHub(tmp_path, admin="alice") as hub:
        tool, docker, removals = Tool(hub, "alice"), hub.docker("alice/app", "alice"), []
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
        answer = docker.put(f"{place}?digest={digest_of(CONTENT)}")
        assert (answer.status, answer.code) == (404, "BLOB_UPLOAD_UNKNOWN")
        assert docker.get("/v2/alice/app/tags/list").status == 404
