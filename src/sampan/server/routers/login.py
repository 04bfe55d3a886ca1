"""/auth: check a user's password at a registry."""

from sampan.registry import keychain
from sampan.registry.login import RegistryLogins
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute, json_route, with_body
from sampan.wire.system import AuthConfig, AuthResult


def make_login_routes(logins: RegistryLogins) -> list[EngineRoute]:
    async def log_in(_call: EngineCall, auth: AuthConfig) -> AuthResult:
        return AuthResult(IdentityToken=await logins.login(keychain.convert_auth_config(auth)))

    return [json_route("POST /auth", with_body(AuthConfig, log_in))]
