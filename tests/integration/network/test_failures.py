"""Making a network or an endpoint fails at every point in turn; each time nothing of it is left.

The points are the calls that change the kernel. One fails before the kernel did it, or after (an
answer that got lost, a request that was done in part). What counts as left: interfaces, addresses,
routes, firewall elements, documents, and reservations (the next attempt asks for the same).
"""

import json
from functools import partial
from itertools import count
from pathlib import Path

import pytest

from integration.network.arena import TAG, Box, list_rules
from sampan.linux import sysctl
from sampan.linux.net import nfmessages, rtmessages, rtroutes
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.nft import Nft
from sampan.network.bridge import device, sandbox
from sampan.network.model import OPTION_BRIDGE_NAME, PortRequest
from sampan.network.ports import publisher

pytestmark = pytest.mark.anyio

PORT = PortRequest("udp", 53, "127.0.0.1", 40953)
BRIDGE = f"{TAG}nb"


class Injected(OSError):
    pass


class Faults:
    def __init__(self):
        self.left = 0  # calls until the one that fails
        self.late = False  # whether it's done first

    def wrap(self, real):
        def call(*args, **kwargs):
            self.left -= 1
            if self.left:
                return real(*args, **kwargs)
            if self.late:
                real(*args, **kwargs)
            raise Injected

        return call

    async def fail_everywhere(self, attempt, undo, look):
        """Return how many points there were."""
        for late in (False, True):
            for number in count(1):
                before = look()
                self.left = number
                self.late = late
                try:
                    await attempt()
                except Injected:
                    assert look() == before, f"left by call {number} late={late}"
                    continue
                was_hit = self.left <= 0
                self.left = 0
                await undo()
                if not was_hit:
                    break
        return number - 1


@pytest.fixture
def faults(monkeypatch):
    made = Faults()
    monkeypatch.setattr(Netlink, "execute", made.wrap(Netlink.execute))
    monkeypatch.setattr(Nft, "run", made.wrap(Nft.run))
    monkeypatch.setattr(nfmessages, "commit", made.wrap(nfmessages.commit))
    for module in (device, sandbox):
        monkeypatch.setattr(module, "ensure_sysctl", made.wrap(sysctl.ensure_sysctl))
    monkeypatch.setattr(
        publisher, "delete_udp_flows_to_ports", made.wrap(publisher.delete_udp_flows_to_ports)
    )
    return made


def create(arena, subnets=("10.213.77.0/24", "fd00:213:77::/64")):
    return arena.create("n", *subnets, options={OPTION_BRIDGE_NAME: BRIDGE})


def read_facts(arena, box=None):
    """Return everything that a half-made network or endpoint could leave."""
    with Netlink() as netlink:
        links = {
            link.index: link.name for link in netlink.list_links() if link.name.startswith(TAG)
        }
        addresses = [(links.get(index), entry) for index, entry in netlink.list_addresses()]
    tables = [f"table {family} {arena.settings.table_name}" for family in arena.list_families()]
    facts = {
        "documents": dict(arena.documents.bodies),
        "links": set(links.values()),
        "addresses": {(name, entry) for name, entry in addresses if not entry.is_link_local},
        "rules": [_without_counters(list_rules(table)) for table in tables],
    }
    if box:
        with box.netlink() as inside:
            ways = [*inside.list_routes(4), *(way for way in inside.list_routes(6) if way.gateway)]
        facts["inside"] = box.list_links(), sorted(map(str, ways))
    return facts


def _without_counters(listed):
    text = json.dumps([{**value, "handle": 0} for entry in listed for value in entry.values()])
    return [line for line in sorted(text.split("}")) if "packets" not in line]


async def test_creating_a_network(arena, faults):
    attempt = partial(create, arena)
    undo = partial(arena.service.remove, "n")
    assert await faults.fail_everywhere(attempt, undo, partial(read_facts, arena)) > 8


async def test_a_foreign_bridge_is_restored_to_its_previous_state(arena, faults):
    with Netlink() as netlink:
        netlink.execute(rtmessages.create_bridge(BRIDGE))

    async def undo():
        await arena.service.remove("n")
        with Netlink() as netlink:
            for index, entry in netlink.list_addresses(netlink.get_link(BRIDGE).index):
                netlink.execute(rtroutes.delete_address(index, entry))

    attempt = partial(create, arena, ["10.213.78.0/24"])
    await faults.fail_everywhere(attempt, undo, partial(read_facts, arena))


async def test_connecting_a_running_container(arena, faults):
    """The new network takes over the way out and the published ports; or neither."""
    await create(arena)
    box = await arena.run_published(PORT)
    undo = partial(box.leave, "n")
    look = partial(read_facts, arena, box)
    attempt = partial(box.join, "n", ipv4="10.213.77.9", gw_priority=1)
    assert await faults.fail_everywhere(attempt, undo, look) > 4
    assert set(await arena.service.list_endpoints(box.network_id)) == {box.id}
    await box.leave("bridge")  # ports that lead nowhere still do
    await faults.fail_everywhere(partial(box.join, "n"), undo, look)


async def test_starting_at_all(arena, faults):
    """The start fails, or goes on without the network that can't stand; what it did is undone."""
    await create(arena)

    async def undo():
        await arena.service.close(remove=True)

    async def attempt():
        try:
            await arena.start()
        except Injected:
            await undo()
            raise
        await arena.service.get("n")

    def look():
        kept = [key for key, body in arena.documents.list_all() if b'"name":"n"' in bytes(body)]
        descriptors = len(list(Path("/proc/self/fd").iterdir()))
        return {**read_facts(arena), "documents": kept, "descriptors": descriptors}

    await undo()
    before = look()
    assert await faults.fail_everywhere(attempt, undo, look) > 8
    assert look() == before
    await attempt()


async def test_starting_a_container(arena, faults):
    """Sandbox, endpoint, ports: as the engine does it."""
    await create(arena)
    box = Box(arena, "a" * 64)

    async def attempt():
        try:
            await box.create()
            await box.join("n")
            await box.publish(PORT)
        except BaseException:
            await box.destroy()
            raise

    def look():
        facts = read_facts(arena)
        links = {name for name in facts["links"] if not name.startswith(f"{TAG}v")}
        return {**facts, "links": links, "mounts": list(arena.settings.netns_root.iterdir())}

    assert await faults.fail_everywhere(attempt, box.destroy, look) > 6
