"""Checking credentials against a registry (`docker login` through the engine)."""

from sampan.errors import Internal, Unauthenticated
from sampan.registry.auth import format_basic_auth, read_challenges
from sampan.registry.client import Registries
from sampan.registry.failures import ErrorResponse, Unreachable, read_error
from sampan.registry.keychain import Credentials, parse_server
from sampan.registry.settings import HUB_DOMAIN, RegistryEndpoint, list_endpoints

_LOGIN_CLIENT_ID = "docker"  # token servers issue refresh tokens to this client ID


class LoginRefused(Unauthenticated):
    def __init__(self, *, url: str, reason: str) -> None:
        super().__init__(f"login attempt to {url} failed with status: {reason}")


class RegistryLogins:
    def __init__(self, *, registries: Registries) -> None:
        self._registries = registries

    async def login(self, credentials: Credentials) -> str:
        """Check credentials at their registry; return its identity token, or "".

        The default registry is Docker Hub. Tries each endpoint until one responds. Raises
        Unauthenticated (including LoginRefused), Unreachable, or ErrorResponse.
        """
        domain = parse_server(credentials.server_address) or HUB_DOMAIN
        failure: Unreachable | None = None
        pending = list_endpoints(self._registries.settings, domain, pull=False)
        while pending:
            endpoint = pending.pop(0)
            try:
                return await _login_at(self._registries, endpoint, credentials)
            except Unreachable as error:
                failure = error
                pending[:0] = await self._registries.list_insecure_fallbacks(endpoint)
        raise failure or Internal("no registry to log in to")


async def _login_at(
    registries: Registries, endpoint: RegistryEndpoint, credentials: Credentials
) -> str:
    """Check the credentials at the endpoint; return its identity token, or "" for none.

    A registry without authentication accepts any credentials. Raises Unauthenticated if the token
    server refuses them, and LoginRefused if the registry does.
    """
    url = f"{endpoint.base}/v2/"
    headers = {}
    identity_token = ""
    async with registries.transport.request("GET", url) as response:
        if response.status < 400:
            return ""
        if response.status != 401:
            raise await read_error(response)
        by_scheme = {challenge.scheme: challenge for challenge in read_challenges(response)}
    if "bearer" in by_scheme:
        try:
            token = await registries.authorizer.fetch_token(
                by_scheme["bearer"], (), credentials, offline=True, client_id=_LOGIN_CLIENT_ID
            )
        except ErrorResponse as error:
            raise Unauthenticated(f'Get "{url}": {error.message}') from error
        identity_token = token.refresh_token
        headers["Authorization"] = f"Bearer {token.value}"
    else:
        headers["Authorization"] = format_basic_auth(credentials)
    async with registries.transport.request("GET", url, headers=headers) as response:
        if response.status >= 400:
            raise LoginRefused(url=url, reason=f"{response.status} {response.reason}")
    return identity_token
