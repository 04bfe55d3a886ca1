"""A namespace that stands for the host, a network service in it, and machines beyond it."""

import pytest

from integration.network.arena import TAG, Arena, Outside, Place, close_sockets
from sampan.linux import mounts, namespaces
from sampan.linux.net import rtmessages
from sampan.network.bridge import sandbox


@pytest.fixture(scope="session")
def anyio_backend():
    return "asyncio"


@pytest.fixture(autouse=True)
def host(request, tmp_path_factory):
    """Run the test in a new namespace: the machine's own rules and forwarding stay."""
    if "engine" in request.fixturenames:  # its clients are outside
        yield None
        return
    made = Place(tmp_path_factory.mktemp("host") / "netns")
    sandbox.create_sandbox(made.path)
    with made.enter():
        yield made
    close_sockets()
    for path in list(made.path.parent.iterdir()):
        namespaces.remove_netns(path)


@pytest.fixture
async def arena(host, tmp_path):
    made = Arena(host.path, tmp_path)
    await made.start()
    yield made
    await made.close()
    assert mounts.list_mounts_below(tmp_path) == []


@pytest.fixture
def outside(host):
    return Outside(host, 77)


@pytest.fixture
def lan(host):
    """A second network of the host."""
    return Outside(host, 78)


@pytest.fixture
def parent(host):
    """An interface of the host with a wire in it that leads nowhere."""
    with host.netlink() as netlink:
        netlink.execute(*rtmessages.create_veth_pair(f"{TAG}pa", f"{TAG}wi"))
    return f"{TAG}pa"


@pytest.fixture
def no_networks_left(engine):
    yield
    engine.remove_containers()
    engine.call("POST", "/networks/prune")
