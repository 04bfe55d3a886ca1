"""An engine in no swarm loads nothing of one until somebody asks for it."""

import asyncio
import subprocess
import sys

import pytest

from sampan.daemon import swarm_seat
from sampan.daemon.swarm_seat import DaemonUpgraded, SwarmRouteBackend, SwarmSeat
from sampan.lib.concurrency.workers import Workers
from sampan.wire.filters import Filters
from sampan.wire.networks import NetworkCreate
from sampan.wire.swarm_views import SwarmStanding


class Api:
    refreshed = 0

    async def refresh(self) -> None:
        self.refreshed += 1

    def standing(self) -> SwarmStanding:
        return SwarmStanding(LocalNodeState="active")


class Swarming:
    """What `make` gives; `local` networks become lists of two."""

    def __init__(self) -> None:
        self.api = Api()
        self.system = None
        self.closed = False

    async def start(self, system) -> None:
        self.system = system

    async def close(self) -> None:
        self.closed = True

    def networks(self, _local):
        return Networks("swarm")


class Networks:
    def __init__(self, name: str) -> None:
        self.name = name

    async def list(self, _filters):
        return [self.name]

    async def create(self, _request):
        return self.name


def _seat(folder, made):
    def make():
        made.append(Swarming())
        return made[-1]

    seat = SwarmSeat(folder, Workers(1), make)
    seat.system = "this engine"
    return seat


def test_networks_and_info_do_without_a_swarm(tmp_path):
    async def work() -> None:
        made = []
        seat = _seat(tmp_path / "state.json", made)
        await seat.start()
        await seat.refresh()
        networks = seat.networks(Networks("own"))
        assert await networks.list(Filters()) == ["own"]
        assert await networks.create(NetworkCreate(Name="a", Driver="bridge")) == "own"
        assert seat.standing().LocalNodeState == "inactive"
        await seat.close()
        assert made == []

    asyncio.run(work())


def test_what_only_a_swarm_can_answer_takes_the_seat_once(tmp_path):
    async def work() -> None:
        made = []
        seat = _seat(tmp_path / "state.json", made)
        await asyncio.gather(*(SwarmRouteBackend(seat).refresh() for _ in range(3)))
        assert (len(made), made[0].api.refreshed, made[0].system) == (1, 3, "this engine")
        assert seat.standing().LocalNodeState == "active"
        networks = seat.networks(Networks("own"))
        assert await networks.create(NetworkCreate(Name="a", Driver="overlay")) == "swarm"
        await seat.close()
        assert made[0].closed

    asyncio.run(work())


def test_a_member_takes_its_seat_at_the_start(tmp_path):
    async def work() -> None:
        made = []
        (tmp_path / "state.json").write_text("{}")
        await _seat(tmp_path / "state.json", made).start()
        assert len(made) == 1

    asyncio.run(work())


def test_new_modules_aren_t_loaded_into_an_old_daemon(tmp_path, monkeypatch):
    async def work() -> None:
        made = []
        seat = _seat(tmp_path / "state.json", made)
        monkeypatch.setattr(swarm_seat.provenance, "read_stamp", lambda: (1, 2))
        with pytest.raises(DaemonUpgraded, match="restart the daemon"):
            await seat.take()
        assert made == []

    asyncio.run(work())


def test_the_engine_is_loaded_without_a_swarm():
    asked = (
        "import sampan.daemon.main, sampan.daemon.late_parts, sys\n"
        "print([name for name in sys.modules if name.startswith('sampan.swarm')])"
    )
    done = subprocess.run([sys.executable, "-c", asked], capture_output=True, text=True, check=True)
    assert done.stdout == "[]\n"
