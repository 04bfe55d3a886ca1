import pytest

from sampan.engine.containers.create.network_plan import plan_networks
from sampan.errors import InvalidArgument
from sampan.network.model import LocalNetwork, NoSuchNetwork
from sampan.wire.containers import ContainerConfig, EndpointSettings, HostSettings

MAC = "02:00:00:00:00:01"


class Known:
    """Networks `bridge`, `host`, `none`, `front` and `back`, whose ids begin with their names."""

    names = ("bridge", "host", "none", "front", "back")

    async def get(self, text):
        for name in self.names:
            if text in {name, f"{name}-id"}:
                return LocalNetwork(f"{name}-id", name, "bridge", 0)
        raise NoSuchNetwork(text)

    async def check_request(self, request):
        pass


async def planned(mode, *names, config=None, **settings):
    asked = {name: EndpointSettings(**settings) for name in names}
    host = HostSettings(NetworkMode=mode)
    return await plan_networks(Known(), config or ContainerConfig(), host, asked)


async def test_endpoints_without_a_mode_keep_the_container_off_the_default_bridge():
    assert list(await planned("bridge", "front")) == ["front"]


async def test_the_network_mode_applies_when_no_endpoint_is_given():
    assert list(await planned("bridge")) == ["bridge"]
    assert list(await planned("front")) == ["front"]
    assert list(await planned("bridge", "default")) == ["bridge"]


async def test_the_modes_network_is_first_under_whatever_name():
    assert list(await planned("front", "back", "front")) == ["front", "back"]
    assert list(await planned("front-id", "back", "front")) == ["front", "back"]


async def test_networks_that_do_not_exist_yet_keep_the_requested_name():
    memberships = await planned("later", "later")
    assert memberships["later"].network_id == ""


@pytest.mark.parametrize(
    ("mode", "asked"), [("host", "front"), ("none", "front"), ("front", "host")]
)
async def test_host_and_none_cannot_be_combined_with_other_networks(mode, asked):
    with pytest.raises(InvalidArgument, match="both user-defined and non-user-defined"):
        await planned(mode, asked)


async def test_the_container_mac_address_applies_to_the_primary_network():
    old = ContainerConfig(MacAddress=MAC)
    memberships = await planned("front", "back", "front", config=old)
    assert [membership.requested.MacAddress for membership in memberships.values()] == [MAC, ""]
    assert (await planned("bridge", "back", config=old))["back"].requested.MacAddress == MAC
    with pytest.raises(InvalidArgument, match="must match the identity of a network"):
        await planned("bridge", "back", "front", config=old)
    with pytest.raises(InvalidArgument, match="must match the endpoint-specific MAC address"):
        await planned("front", "front", config=old, MacAddress="02:00:00:00:00:02")


@pytest.mark.parametrize("mode", ["host", "none"])
async def test_a_mac_address_needs_a_network_of_the_containers_own(mode):
    with pytest.raises(InvalidArgument, match="mac-address and the network mode"):
        await planned(mode, mode, MacAddress=MAC)
    with pytest.raises(InvalidArgument, match="mac-address and the network mode"):
        await planned(mode, config=ContainerConfig(MacAddress=MAC))
