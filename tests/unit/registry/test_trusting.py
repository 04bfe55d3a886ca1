"""One registry without TLS, for as long as it's asked for."""

from sampan.registry.client import Registries
from sampan.registry.settings import RegistrySettings, is_insecure


async def test_a_registry_is_trusted_for_a_while():
    registries = Registries(RegistrySettings())
    async with registries.trusting("reg.example:5000") as others:
        assert is_insecure(others.settings, "reg.example:5000")
        assert not is_insecure(others.settings, "other.example")
    async with registries.trusting("") as same:
        assert same is registries
    assert not is_insecure(registries.settings, "reg.example:5000")
