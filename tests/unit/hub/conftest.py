"""One whole hub for a file of tests: alice, bob, eve, an administrator, an organisation."""

from unittest.mock import patch

import pytest

from sampan.hub.db import engine
from unit.hub.whole import Tool, make_harbour


@pytest.fixture(scope="module", autouse=True)
def without_syncing():
    """Don't wait for the disk: no test here cuts the power."""
    prepare = engine._prepare_sqlite

    def prepare_unsynced(connection, record):
        prepare(connection, record)
        connection.execute("PRAGMA synchronous = OFF")

    with patch.object(engine, "_prepare_sqlite", prepare_unsynced), patch("os.fsync", int):
        yield


@pytest.fixture(scope="module")
def harbour(tmp_path_factory):
    with make_harbour(tmp_path_factory.mktemp("hub")) as hub:
        yield hub


@pytest.fixture(scope="module")
def alice(harbour):
    return Tool(harbour, "alice")


@pytest.fixture(scope="module")
def eve(harbour):
    return Tool(harbour, "eve")


@pytest.fixture(scope="module")
def bob(harbour):
    return Tool(harbour, "bob")
