import pytest

from stores import open_storage


@pytest.fixture
def store(tmp_path):
    found = open_storage(tmp_path)
    yield found
    found.database.close()


@pytest.fixture
def database(store):
    return store.database
