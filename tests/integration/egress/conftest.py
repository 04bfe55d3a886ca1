import pytest

from integration.egress.internet import open_server


@pytest.fixture(scope="module")
def shared_server(tmp_path_factory):
    with open_server(tmp_path_factory.mktemp("pages")) as server:
        yield server


@pytest.fixture
def server(shared_server):
    shared_server.internet.queries.clear()
    shared_server.internet.requests.clear()
    yield shared_server
    shared_server.remove_containers()


@pytest.fixture
def internet(server):
    return server.internet
