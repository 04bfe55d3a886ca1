"""Searching a registry's v1 index."""

import asyncio

import pytest
from aiohttp import web

from sampan.engine.images.remote.search import ImageSearch
from sampan.errors import InvalidArgument, Unsupported
from sampan.registry.client import Registries
from sampan.registry.keychain import ANONYMOUS
from sampan.registry.settings import RegistrySettings
from sampan.wire.filters import Filters
from unit.registry.registry_double import RegistryDouble


@pytest.mark.parametrize(
    ("filters", "said"),
    [
        ({"stars": ("a",)}, "stars=a"),
        ({"stars": ("-1",)}, "stars=-1"),
        ({"is-official": ("a",)}, r"is-official=\[a\]"),
        ({"nosuch": ("1",)}, "nosuch"),
    ],
)
def test_no_registry_is_queried_with_an_invalid_filter(filters, said):
    search = ImageSearch(registries=None)
    with pytest.raises(InvalidArgument, match=f"invalid filter '{said}'"):
        asyncio.run(search.search("x", filters=Filters(filters), credentials=ANONYMOUS))


@pytest.mark.anyio
async def test_a_registry_without_search_support_is_reported():
    async def handler(request):
        return web.Response(status=404)

    async with RegistryDouble(handler) as server:
        registries = Registries(RegistrySettings(default=server.host))
        with pytest.raises(Unsupported, match=f"registry {server.host} can't search"):
            await ImageSearch(registries=registries).search("x", credentials=ANONYMOUS)
        await registries.close()
