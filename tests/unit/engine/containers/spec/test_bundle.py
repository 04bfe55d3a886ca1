import asyncio
from contextlib import closing

from sampan.engine.containers.paths import ContainerPaths
from sampan.engine.containers.record import ContainerLink, NetworkMembership, RunState
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.spec.bundle import BundleWriter
from sampan.lib.concurrency.workers import Workers
from sampan.lib.dataclass import replace
from sampan.store.metadata import Database, Documents
from sampan.wire.containers import EndpointSettings
from unit.engine.containers.samples import container


def test_a_start_survives_a_parent_whose_other_link_is_just_being_removed(tmp_path):
    async def scenario(database):
        registry = ContainerRegistry(documents=Documents(database, "container"), workers=Workers())
        bundles = BundleWriter(
            registry=registry,
            networking=None,
            files=None,
            paths=ContainerPaths(data_root=tmp_path, exec_root=tmp_path),
            facts=None,
            seccomp=None,
            workers=Workers(),
        )
        started, gone = container("started"), container("gone")
        parent = replace(
            container("parent", state=RunState(pid=7)),
            networks={"bridge": NetworkMembership("n1", EndpointSettings())},
            links=(ContainerLink(gone.id, "gone"), ContainerLink(started.id, "started")),
        )
        await registry.add(started)
        await registry.add(parent)
        await bundles.refresh_parents(started)

    with closing(Database(tmp_path / "db")) as database:
        asyncio.run(scenario(database))
