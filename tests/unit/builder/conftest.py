"""An image store and a build cache without a daemon."""

import pytest

from coroutines import pytest_pyfunc_call  # noqa: F401 - a hook
from sampan.builder.cache.records import BuildCache
from sampan.lib.concurrency.workers import Workers
from sampan.store.content import ContentStore
from sampan.store.images import ImageStore
from sampan.store.metadata import Database, Documents


@pytest.fixture
def database(tmp_path):
    found = Database(tmp_path / "sampan.db")
    yield found
    found.close()


@pytest.fixture
def images(tmp_path, database):
    return ImageStore(database, ContentStore(tmp_path / "content"))


@pytest.fixture
def cache(database, images):
    return BuildCache(Documents(database, "buildcache"), images, Workers())
