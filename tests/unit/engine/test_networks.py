from types import SimpleNamespace

import pytest

from sampan.engine.events import EventLog
from sampan.engine.networks import LocalNetworks, describe_network
from sampan.errors import Denied, InvalidArgument
from sampan.network.model import OPTION_ENABLE_IPV6, OPTION_MTU, LocalNetwork, Pool, SandboxEndpoint
from sampan.wire.filters import Filters
from sampan.wire.networks import NetworkConfigReference, NetworkCreate


class Service:
    """Networks by name; `busy` are those with endpoints."""

    def __init__(self, *names, busy=()):
        self.networks = [LocalNetwork(name, name, "bridge", 5) for name in names]
        self.busy = busy
        self.specs = []

    def get_default_options(self, driver):
        return {OPTION_MTU: "1400"} if driver == "bridge" else {}

    async def create(self, spec):
        self.specs.append(spec)
        return LocalNetwork("id", spec.name, "bridge", 5)

    async def list_warnings(self, network):
        return [f"{network.name} overlaps"]

    async def list(self):
        return self.networks

    async def get(self, text):
        return next(network for network in self.networks if network.name == text)

    async def remove_unused(self, texts):
        gone = [
            network
            for network in self.networks
            if network.id in texts and not network.predefined and network.id not in self.busy
        ]
        self.networks = [network for network in self.networks if network not in gone]
        return gone

    async def list_endpoints(self, text):
        return {"c": SandboxEndpoint("e", text, text)} if text in self.busy else {}


def networks(service):
    return LocalNetworks(
        service=service, containers=SimpleNamespace(list=list, list_hidden=list), events=EventLog()
    )


async def test_prune_leaves_only_networks_in_which_a_container_runs():
    service = Service("bridge", "idle", "busy", busy=["busy"])
    pruned = await networks(service).prune(Filters())
    assert pruned.NetworksDeleted == ["idle"]
    listed = await networks(service).list(Filters({"dangling": ["false"]}))
    assert [network.Name for network in listed] == ["bridge", "busy"]


async def test_every_field_of_a_request_has_an_effect():
    service = Service()
    create = networks(service).create
    ipv6 = {OPTION_ENABLE_IPV6: "true"}
    await create(NetworkCreate(Name="n", ConfigOnly=True, Options=ipv6))
    base = NetworkConfigReference(Network="base")
    await create(NetworkCreate(Name="n", ConfigFrom=base, EnableIPv6=False, Options=ipv6))
    first, second = service.specs
    assert (first.config_only, first.enable_ipv6) == (True, True)
    assert first.options[OPTION_MTU] == "1400"
    assert (second.config_from, second.enable_ipv6, second.options) == ("base", False, {})
    with pytest.raises(InvalidArgument, match="ParseBool"):
        await create(NetworkCreate(Name="n", Options={OPTION_ENABLE_IPV6: "x"}))
    with pytest.raises(Denied, match='scope "global"'):
        await create(NetworkCreate(Name="n", Scope="global"))


async def test_the_create_response_includes_the_warnings():
    assert (await networks(Service()).create(NetworkCreate(Name="n"))).Warning == "n overlaps"


def test_ipv4_subnets_are_shown_first():
    pools = (Pool("fd00::/64"), Pool("10.0.0.0/24"))
    shown = describe_network(LocalNetwork("i", "n", "bridge", 5, enable_ipv6=True, pools=pools), {})
    assert [pool.Subnet for pool in shown.IPAM.Config] == ["10.0.0.0/24", "fd00::/64"]
