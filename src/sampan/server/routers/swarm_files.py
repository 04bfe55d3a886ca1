"""/secrets and /configs."""

from typing import TYPE_CHECKING

from aiohttp import web

from sampan.errors import InvalidArgument
from sampan.server.call import EngineCall
from sampan.server.routers.swarm import Swarm
from sampan.server.routes import Route
from sampan.wire.swarm import ConfigSpec, SecretSpec

if TYPE_CHECKING:
    from sampan.swarm.control.editions import Asked


class SwarmFilesRouter:
    def __init__(self, *, swarm: Swarm) -> None:
        self._swarm = swarm

    def routes(self) -> list[Route]:
        return [
            Route("GET", "/secrets", self.list_secrets),
            Route("POST", "/secrets/create", self.create_secret),
            Route("GET", "/secrets/{id}", self.inspect_secret),
            Route("DELETE", "/secrets/{id}", self.remove_secret),
            Route("POST", "/secrets/{id}/update", self.update_secret),
            Route("GET", "/configs", self.list_configs),
            Route("POST", "/configs/create", self.create_config),
            Route("GET", "/configs/{id}", self.inspect_config),
            Route("DELETE", "/configs/{id}", self.remove_config),
            Route("POST", "/configs/{id}/update", self.update_config),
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


def _read_edition_request(call: EngineCall) -> "Asked":
    """Read our own parameters: `content` (new, previous), `then` (a signal, restart, nothing)."""
    from sampan.swarm.control.editions import Asked

    return Asked(content=call.text("content"), reaction=call.text("then"))


def _read_version(call: EngineCall, kind: str) -> int:
    text = call.text("version")
    if not text.isdecimal():
        raise InvalidArgument(f"invalid {kind} version")
    return int(text)
