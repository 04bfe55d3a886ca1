"""Tables whose notes this machine's libnftables can't read: some versions crash on those."""

import struct

import pytest

from integration.network.test_foreign_chains import JUMPS, tool
from integration.network.test_resolver import A, B, ask, member, parse
from integration.network.test_service import published
from sampan.linux import namespaces
from sampan.linux.net import nfchains
from sampan.linux.net import nfmessages as nf
from sampan.linux.net.rtmessages import CREATE, attr, pack_text
from sampan.network.model import EndpointRequest, NetworkSpec, PortRequest

pytestmark = pytest.mark.anyio


def note(kind, value):
    return bytes([kind, len(value)]) + value


def add_unreadable_set():
    """As nft 1.1 notes down `type ipv4_addr`: by an expression (4) that 1.0 can't take apart."""
    notes = note(0, struct.pack("=I", 2))
    notes += note(3, note(0, struct.pack("=I", 4)) + note(1, b""))
    words = pack_text(1, "foreign") + pack_text(2, "newer") + nf.be32(4, 7) + nf.be32(5, 4)
    words += nf.be32(10, 1) + attr(13, notes)
    made = nf.NftMessage(nf.NEW_SET, nf.FAMILIES["ip"], words, CREATE)
    nf.commit([nfchains.add_table("ip", "foreign"), made])


def remove_it():
    """The arena looks round with libnftables."""
    nf.commit([nfchains.delete_table("ip", "foreign")])


async def test_networks_and_ports_work_beside_them(arena, outside):
    add_unreadable_set()
    tool("-P", "FORWARD", "DROP")
    await arena.service.create(NetworkSpec("n"))
    endpoint, (port,) = await published(arena, A, PortRequest("tcp", 80))
    server = arena.listen(arena.sandbox(A), 80)
    arena.reaches(outside.path, (outside.router, port.host_port), server)
    await arena.restart((A, endpoint, [port]), sees_rules=True)
    arena.reaches(outside.path, (outside.router, port.host_port), server)
    assert tool("-S", "FORWARD")[1] == JUMPS[0]
    remove_it()


async def test_names_resolve_in_a_container_that_has_them(arena):
    network = await arena.service.create(NetworkSpec("net"))
    await arena.service.create_sandbox(A, sees_rules=True)
    with namespaces.enter_netns_at(arena.sandbox(A)):
        add_unreadable_set()
    web = await member(arena, B, "web", network)
    asking = await arena.service.join(A, "asking", EndpointRequest(network.id))
    await arena.restart((A, asking, ()), (B, web, ()), sees_rules=True)
    assert parse(await ask(arena, A, "web")) == (0, {web.ipv4})
