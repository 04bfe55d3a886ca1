"""The stores and a build cache without a daemon."""

import pytest

from sampan.builder.cache.records import BuildCache
from support.coroutines import pytest_pyfunc_call  # noqa: F401 - a hook
from support.stores import open_storage


@pytest.fixture
def store(tmp_path):
    store = open_storage(tmp_path)
    yield store
    store.database.close()


@pytest.fixture
def images(store):
    return store.images


@pytest.fixture
def cache(store):
    return BuildCache(store.open_documents("buildcache"), store.images, store.workers)


@pytest.fixture
def database(store):
    return store.database
