"""A local network and an overlay of one name, as another manager or an old version made them."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from sampan.daemon.swarm_networks import AllNetworks
from sampan.errors import InvalidArgument


def test_removal_by_an_ambiguous_name_removes_neither_network():
    overlay = SimpleNamespace(id="abc", name="proxy")
    local = Mock(list=AsyncMock(return_value=[SimpleNamespace(Name="proxy", Scope="local")]))
    shared = Mock(get=lambda _: overlay, remove=AsyncMock())
    networks = AllNetworks(local, SimpleNamespace(control=SimpleNamespace(networks=shared)))
    for verb in (networks.inspect, networks.remove):
        with pytest.raises(InvalidArgument, match="network proxy is ambiguous"):
            asyncio.run(verb("proxy"))
    asyncio.run(networks.remove("abc"))
    shared.remove.assert_awaited_once_with(overlay)
