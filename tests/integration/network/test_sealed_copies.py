"""The restore test's copy of a network has its original's subnet, and reaches nothing else."""

import subprocess

import pytest

from integration.network.arena import DROPPED_S, UDP
from sampan.errors import Denied
from sampan.network.model import OPTION_GATEWAY_MODES
from sampan.wire.extensions.labels import BACKUP_RESTORE_TEST

pytestmark = pytest.mark.anyio

SUBNET = "10.214.0.0/24"
SEALED = {"internal": True, "options": dict.fromkeys(OPTION_GATEWAY_MODES, "isolated")}


async def test_a_sealed_copy_shares_the_subnet_and_reaches_neither_host_nor_original(arena):
    original = await arena.create("original", SUBNET)
    with pytest.raises(Denied):
        await arena.create("stranger", SUBNET, **SEALED)
    copy = await arena.create("copy", SUBNET, labels={BACKUP_RESTORE_TEST: "1"}, **SEALED)
    real = await arena.run(original)
    first = await arena.run(copy)
    second = await arena.run(copy)
    assert (first.ipv4, second.ipv4) == ("10.214.0.1", real.ipv4)
    assert second.reaches(first) == second.ipv4
    assert real.reaches(arena, "10.214.0.1") == real.ipv4

    service = arena.listen(999, kind=UDP)
    service.settimeout(DROPPED_S)
    mac = arena.find_link(copy.bridge_name).mac
    command = ["ip", "neighbour", "replace", "10.214.0.1", "lladdr", mac, "dev", "eth0"]
    subprocess.run(["nsenter", f"--net={second.path}", *command], check=True)  # noqa: ASYNC221
    second.connect("10.214.0.1", 999, UDP).send(b"hello")
    with pytest.raises(TimeoutError):
        service.recv(9)
