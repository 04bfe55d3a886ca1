from msgspec.structs import replace

from sampan.engine.containers.record import ContainerLink, NetworkMembership, RunState
from sampan.engine.containers.spec.bundle import BundleWriter
from sampan.wire.containers import EndpointSettings
from unit.engine.containers.samples import container


async def test_a_start_survives_a_parent_whose_other_link_is_just_being_removed(registry, shared):
    unused = dict.fromkeys(
        ("networking", "files", "host_limits", "seccomp", "volumes", "additions")
    )
    bundles = BundleWriter(**shared, **unused, init_path="", default_ulimits=())
    started = container("started")
    gone = container("gone")
    parent = replace(
        container("parent", state=RunState(pid=7)),
        networks={"bridge": NetworkMembership("n1", EndpointSettings())},
        links=(ContainerLink(gone.id, "gone"), ContainerLink(started.id, "started")),
    )
    await registry.add(started)
    await registry.add(parent)
    await bundles.refresh_linking_hosts(started)
