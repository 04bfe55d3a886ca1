"""An engine in no swarm loads nothing of one until somebody asks for it."""

import asyncio
import subprocess
import sys
from unittest.mock import AsyncMock, Mock

import pytest

from sampan.daemon import swarm_backend
from sampan.daemon.swarm_backend import DaemonUpgraded, LazySwarm
from sampan.lib.concurrency.workers import Workers
from sampan.wire.filters import Filters
from sampan.wire.networks import NetworkCreate
from sampan.wire.swarm_views import SwarmInfo


def make_networks(name):
    return Mock(list=AsyncMock(return_value=[name]), create=AsyncMock(return_value=name))


@pytest.fixture
def made():
    return []


@pytest.fixture
def seat(tmp_path, made):
    def make():
        api = AsyncMock(get_info=lambda: SwarmInfo(LocalNodeState="active"))
        made.append(AsyncMock(api=api, wrap_networks=lambda _local: make_networks("swarm")))
        return made[-1]

    return LazySwarm(tmp_path / "state.json", Workers(1), make)


async def test_networks_and_info_work_without_a_swarm(seat, made):
    await seat.start()
    await seat.refresh()
    networks = seat.wrap_networks(make_networks("own"))
    assert await networks.list(Filters()) == ["own"]
    assert await networks.create(NetworkCreate(Name="a", Driver="bridge")) == "own"
    assert seat.get_info().LocalNodeState == "inactive"
    await seat.close()
    assert made == []


async def test_a_swarm_only_request_loads_the_swarm_backend_once(seat, made):
    await asyncio.gather(*(seat.load_and_refresh() for _ in range(3)))
    assert (len(made), made[0].api.refresh.await_count) == (1, 3)
    made[0].start.assert_awaited_once_with()
    assert seat.get_info().LocalNodeState == "active"
    networks = seat.wrap_networks(make_networks("own"))
    assert await networks.create(NetworkCreate(Name="a", Driver="overlay")) == "swarm"
    await seat.close()
    made[0].close.assert_awaited_once()


async def test_a_swarm_member_loads_the_swarm_backend_at_startup(seat, made, tmp_path):
    (tmp_path / "state.json").write_text("{}")
    await seat.start()
    assert len(made) == 1


async def test_new_modules_aren_t_loaded_into_an_old_daemon(seat, made, monkeypatch):
    monkeypatch.setattr(swarm_backend.build_info, "read_install_stamp", lambda: (1, 2))
    with pytest.raises(DaemonUpgraded, match="restart the engine"):
        await seat.ensure_loaded()
    assert made == []


def test_the_engine_is_loaded_without_a_swarm():
    asked = (
        "import sampan.daemon.main, sampan.daemon.lazy_wiring, sys\n"
        "print([name for name in sys.modules if name.startswith('sampan.swarm')])"
    )
    done = subprocess.run([sys.executable, "-c", asked], capture_output=True, text=True, check=True)
    assert done.stdout == "[]\n"
