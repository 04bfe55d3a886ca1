"""Tables whose notes this machine's libnftables can't read: some versions crash on those."""

import struct

import pytest

from integration.network.arena import run_tool
from sampan.linux.net import nfchains
from sampan.linux.net import nfmessages as nf
from sampan.linux.net.rtmessages import CREATE, attr, pack_text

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


async def test_networks_and_ports_work_alongside_unreadable_tables(arena, outside):
    add_unreadable_set()
    run_tool("-P", "FORWARD", "DROP")
    await arena.create()
    box = await arena.run_published()
    outside.reaches(box, outside.router, box.port)
    await arena.restart(box, iptables_visible=True)
    outside.reaches(box, outside.router, box.port)
    assert run_tool("-S", "FORWARD")[1] == "-A FORWARD -j DOCKER-USER"
    nf.commit([nfchains.delete_table("ip", "foreign")])  # the arena looks round with libnftables


async def test_names_resolve_in_a_container_with_unreadable_tables(arena):
    web = await arena.run(await arena.create(), "web")
    box = await arena.make_box(iptables_visible=True)
    with box.enter():
        add_unreadable_set()
    await box.join("n")
    await arena.restart(box, web, iptables_visible=True)
    assert await box.resolve("web") == {web.ipv4}
