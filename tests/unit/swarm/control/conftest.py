"""A manager's control over a store in memory; its clock goes one second a look."""

import asyncio
import itertools
import json
import re

import pytest

from sampan.errors import SampanError
from sampan.lib.units import NANOS
from sampan.swarm.control.control import ManagerApi
from sampan.swarm.model import Cluster, Network, Service
from sampan.swarm.store.interface import Create
from sampan.wire import codec
from sampan.wire.filters import Filters
from sampan.wire.swarm import SwarmSpec
from simulation.objects import spec
from simulation.store import MemoryStore

INVALID = "rpc error: code = InvalidArgument desc = "
PRECONDITION = "rpc error: code = FailedPrecondition desc = "


class Parts:
    """Stands for the other managers, the swarm's settings and the logs of tasks."""

    def __init__(self):
        self.states = {}
        self.updates = []
        self.lines = []
        self.failure = None

    async def find_image(self, name):
        return None

    def get_manager_states(self):
        return self.states

    async def update(self, *asked):
        self.updates.append(asked)

    async def read(self, tasks, options, *, select_new=None):
        yield self.lines
        if self.failure is not None:
            raise self.failure


class Manager:
    do = staticmethod(asyncio.run)

    def __init__(self):
        self.store = MemoryStore(itertools.count(NANOS, NANOS).__next__)
        self.parts = parts = Parts()
        self.control = ManagerApi(
            self.store,
            parts,
            parts,
            parts,
            random_name=lambda: "a_cook",
            find_image=parts.find_image,
        )
        self.put(Cluster(id="c", spec=SwarmSpec(Name="default")))

    def put(self, *items):
        self.do(self.store.apply(*map(Create, items)))

    def network(self, name, **more):
        self.put(Network(id=f"{name}id", name=name, **more))

    def service(self, **parts):
        return self.do(self.control.services.create(spec(**{"Mode": {}, **parts}))).ID

    def update(self, version=None, rollback="", registry_auth="", **parts):
        wanted = spec(**parts)
        more = {"rollback": rollback, "registry_auth": registry_auth}
        return self.do(
            self.control.services.update("web", version or self.web.version, wanted, **more)
        )

    @property
    def web(self):
        return self.store.tables.find_named(Service, "web")


@pytest.fixture
def manager():
    return Manager()


def refused(message, kind=SampanError):
    """Expect a failure with exactly this message."""
    return pytest.raises(kind, match=f"^{re.escape(message)}$")


def where(**filters):
    return Filters({key.replace("_", "-"): (value,) for key, value in filters.items()})


def shown(value):
    return json.loads(codec.encode(value))
