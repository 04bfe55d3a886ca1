"""Membership after a kill at any moment, and after the loss of the store, without containers."""

import shutil
import socket

import pytest

from integration.swarm.membership import write
from sampan.errors import Internal
from sampan.lib.concurrency.workers import Workers
from sampan.swarm.etcd.backups import EtcdBackups
from sampan.swarm.membership.files import MembershipFiles
from sampan.swarm.model import Node
from sampan.wire.swarm_views import InitRequest
from simulation.virtual import until


class Copied(MembershipFiles):
    """Keeps a copy of its folder after each write: what a kill at that moment would leave."""

    def copy(self):
        number = len(list(self.directory.parent.glob("copy*")))
        shutil.copytree(self.directory, self.directory.parent / f"copy{number}")

    def save_state(self, state):
        super().save_state(state)
        self.copy()

    def save_keyring(self, keyring):
        super().save_keyring(keyring)
        self.copy()


async def test_a_join_killed_at_any_point_resumes_as_the_same_node(nodes, tmp_path):
    first = await nodes.init("one")
    home = tmp_path / "worker"
    worker = await nodes.join("worker", "one", "worker", files=Copied(home / "data", home / "run"))
    copies = sorted(home.glob("copy*"))
    assert len(copies) >= 3
    for number, copy in enumerate(copies):
        again = await nodes.restart(f"again{number}", MembershipFiles(copy, home / f"run{number}"))
        await until(lambda node=again: node.is_ready)
        assert again.node_id == worker.node_id
    assert len(first.get_store().tables.all(Node)) == 2


async def test_an_init_killed_at_any_point_is_atomic(nodes, tmp_path):
    home = tmp_path / "one"
    before = (await nodes.init("one", Copied(home / "data", home / "run"))).node_id
    outcomes = []
    for number, copy in enumerate(sorted(home.glob("copy*"))[:2]):  # before the store began
        again = await nodes.restart("one", MembershipFiles(copy, home / f"run{number}"))
        if again.get_info().LocalNodeState != "inactive":
            await until(lambda node=again: node.is_ready)
            assert again.get_cluster().worker_token_secret
        outcomes.append(again.node_id)
    assert outcomes == ["", before]


async def test_a_lost_store_is_restored_from_its_backup(nodes):
    first = await nodes.init("one")
    await nodes.join("worker", "one", "worker")
    etcd = first._member.manager._etcd
    files = first._files
    await EtcdBackups(etcd, files.backups_dir, Workers()).take_snapshot()
    await first.close()
    shutil.rmtree(files.etcd_dir)
    again = await nodes.restart("one")
    await until(lambda: "data of the swarm's store is missing" in again.get_info().Error)
    await nodes.force("one")
    assert again.get_store().tables.count(Node) == 2
    await write(again)
    await until(
        lambda: [state.is_leader for state in again.get_manager_states().values()] == [True]
    )
    with socket.create_server(("127.0.0.1", 0)) as busy:
        address = f"127.0.0.1:{busy.getsockname()[1]}"
        request = InitRequest(ListenAddr=address, AdvertiseAddr=address, ForceNewCluster=True)
        with pytest.raises(Internal, match="bind"):
            await again.init(request)
        await until(lambda: again.is_ready)
