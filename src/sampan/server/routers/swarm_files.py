"""/secrets and /configs."""

from typing import TYPE_CHECKING

from aiohttp import web

from sampan.errors import InvalidArgument
from sampan.server.call import EngineCall
from sampan.server.routers.swarm import Swarm
from sampan.server.routes import EngineRoute
from sampan.wire.swarm import ConfigSpec, SecretSpec

if TYPE_CHECKING:
    from sampan.swarm.control.editions import ContentUpdate


class SwarmFilesRouter:
    def __init__(self, *, swarm: Swarm) -> None:
        self._swarm = swarm

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("GET", "/secrets", self.list_secrets),
            EngineRoute("POST", "/secrets/create", self.create_secret),
            EngineRoute("GET", "/secrets/{id}", self.inspect_secret),
            EngineRoute("DELETE", "/secrets/{id}", self.remove_secret),
            EngineRoute("POST", "/secrets/{id}/update", self.update_secret),
            EngineRoute("GET", "/configs", self.list_configs),
            EngineRoute("POST", "/configs/create", self.create_config),
            EngineRoute("GET", "/configs/{id}", self.inspect_config),
            EngineRoute("DELETE", "/configs/{id}", self.remove_config),
            EngineRoute("POST", "/configs/{id}/update", self.update_config),
        ]

    async def list_secrets(self, call: EngineCall) -> web.Response:
        return call.reply(self._swarm.control.secrets.list(call.filters()))

    async def create_secret(self, call: EngineCall) -> web.Response:
        spec = await call.body(SecretSpec)
        return call.reply(await self._swarm.control.secrets.create(spec), status=201)

    async def inspect_secret(self, call: EngineCall) -> web.Response:
        return call.reply(self._swarm.control.secrets.inspect(call.params["id"]))

    async def remove_secret(self, call: EngineCall) -> web.Response:
        await self._swarm.control.secrets.remove(call.params["id"])
        return call.empty()

    async def update_secret(self, call: EngineCall) -> web.Response:
        spec = await call.body(SecretSpec)
        version = _read_version(call, "secret")
        await self._swarm.control.secrets.update(
            call.params["id"], version, spec, _read_edition_request(call)
        )
        return call.empty(200)

    async def list_configs(self, call: EngineCall) -> web.Response:
        return call.reply(self._swarm.control.configs.list(call.filters()))

    async def create_config(self, call: EngineCall) -> web.Response:
        spec = await call.body(ConfigSpec)
        return call.reply(await self._swarm.control.configs.create(spec), status=201)

    async def inspect_config(self, call: EngineCall) -> web.Response:
        return call.reply(self._swarm.control.configs.inspect(call.params["id"]))

    async def remove_config(self, call: EngineCall) -> web.Response:
        await self._swarm.control.configs.remove(call.params["id"])
        return call.empty()

    async def update_config(self, call: EngineCall) -> web.Response:
        spec = await call.body(ConfigSpec)
        version = _read_version(call, "config")
        await self._swarm.control.configs.update(
            call.params["id"], version, spec, _read_edition_request(call)
        )
        return call.empty(200)


def _read_edition_request(call: EngineCall) -> "ContentUpdate":
    """Read our own parameters: `content` (new, previous), `then` (a signal, restart, nothing)."""
    from sampan.swarm.control.editions import ContentUpdate

    return ContentUpdate(content=call.text("content"), reaction=call.text("then"))


def _read_version(call: EngineCall, kind: str) -> int:
    """Return the object version in the query, or raise an error that names the object's `kind`."""
    text = call.text("version")
    if not text.isdecimal():
        raise InvalidArgument(f"invalid {kind} version")
    return int(text)
