"""/auth: check a user's password at a registry."""

from aiohttp import web

from sampan.registry import keychain
from sampan.registry.login import RegistryLogins
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute
from sampan.wire.system import AuthConfig, AuthResult


class LoginRouter:
    def __init__(self, *, logins: RegistryLogins) -> None:
        self._logins = logins

    def routes(self) -> list[EngineRoute]:
        return [EngineRoute("POST", "/auth", self.log_in)]

    async def log_in(self, call: EngineCall) -> web.Response:
        auth = await call.body(AuthConfig)
        token = await self._logins.login(keychain.from_auth_config(auth))
        return call.reply(AuthResult(IdentityToken=token))
