"""The token endpoint that the registry's challenge names.

    GET  /token?service=S&scope=X&scope=Y        Basic credentials or none: anonymous
    POST /token  grant_type=password|refresh_token, service, scope, username, password,
                 refresh_token, access_type=offline

The token carries only the requested scopes that the caller is allowed. Requesting more is not an
error here; the registry rejects the operation later. Invalid credentials are an error and never
yield an anonymous token. Protocol: distribution's token and oauth2 specifications.
"""

import time
from datetime import UTC, datetime
from typing import Any

import msgspec
from aiohttp import web

from sampan.errors import SampanError, Unauthenticated, Unavailable
from sampan.hub.accounts.logins import Authenticator, LoginAttempt
from sampan.hub.accounts.scopes import parse_scopes
from sampan.hub.accounts.signing import REGISTRY_TOKEN_TTL_S, Signer
from sampan.hub.accounts.throttle import TooManyAttempts
from sampan.hub.accounts.users import ANONYMOUS, Principal
from sampan.hub.auth.access import SERVICE
from sampan.hub.auth.credentials import decode_basic, parse_authorization
from sampan.hub.auth.grants import limit_grants
from sampan.hub.db.engine import HubDatabase
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import BaseComponent


class TokenEndpoint(BaseComponent):
    database: HubDatabase
    workers: Workers
    authenticator: Authenticator
    signer: Signer

    def make_routes(self) -> list[web.RouteDef]:
        return [web.get("/token", self.get, allow_head=False), web.post("/token", self.post)]

    async def get(self, request: web.Request) -> web.Response:
        """Issue a registry token for the requested scopes, by Basic credentials or none.

        Returns `{"token", "access_token", "expires_in", "issued_at"}`, or 400 for another service,
        401, 429 or 503. Credentials without a scope (`docker login`) are audited as a login.
        """
        if request.query.get("service", SERVICE) != SERVICE:
            return _make_error_response(400, "unknown service")
        try:
            caller = await self._authenticate_basic(request)
        except SampanError as error:
            return _convert_error(error)
        scopes = request.query.getall("scope", [])
        if caller.account and not scopes:  # `docker login`; other requests specify a scope
            await self.workers.run(self.authenticator.audit_login, caller)
        token = await self._issue_token(caller, scopes)
        return _make_response({"token": token, "access_token": token, **_make_time_fields()})

    async def post(self, request: web.Request) -> web.Response:
        """Issue a registry token for an OAuth2 form with a password or a refresh token.

        Responds like `get`, and also echoes `scope`. A given refresh token is echoed; otherwise
        `access_type=offline` issues one.
        """
        form = await request.post()
        fields = {key: value for key, value in form.items() if isinstance(value, str)}
        if fields.get("service", SERVICE) != SERVICE:
            return _make_error_response(400, "unknown service")
        try:
            caller = await self._authenticate_grant(request, fields)
        except SampanError as error:
            return _convert_error(error)
        token = await self._issue_token(caller, [fields.get("scope", "")])
        body = {"access_token": token, "token": token, "scope": fields.get("scope", "")}
        if fields.get("grant_type") == "refresh_token":
            body["refresh_token"] = fields["refresh_token"]
        elif fields.get("access_type") == "offline":
            body["refresh_token"] = self.authenticator.issue_refresh_token(caller)
        return _make_response({**body, **_make_time_fields()})

    async def _authenticate_basic(self, request: web.Request) -> Principal:
        """Return the caller that the Basic credentials prove, or ANONYMOUS if absent.

        Raises Unauthenticated for wrong credentials or another scheme, and TooManyAttempts.
        """
        authorization = parse_authorization(request)
        if not authorization.scheme:
            return ANONYMOUS
        if authorization.scheme != "basic":
            raise Unauthenticated("the token endpoint takes Basic credentials")
        attempt = decode_basic(request, authorization.value)
        return await self.workers.run(self.authenticator.authenticate, attempt)

    async def _authenticate_grant(self, request: web.Request, fields: dict[str, str]) -> Principal:
        """Return the caller that the OAuth2 form's password or refresh token proves.

        Raises Unauthenticated for wrong credentials or another `grant_type`, and TooManyAttempts.
        """
        match fields.get("grant_type"):
            case "password":
                attempt = LoginAttempt(
                    fields.get("username", ""), fields.get("password", ""), request.remote or ""
                )
                return await self.workers.run(self.authenticator.authenticate, attempt)
            case "refresh_token":
                token = fields.get("refresh_token", "")
                return await self.workers.run(self.authenticator.authenticate_refresh_token, token)
        raise Unauthenticated("unsupported grant_type")

    async def _issue_token(self, caller: Principal, scopes: list[str]) -> str:
        """Sign a registry token for those requested scopes that the caller is allowed."""
        requested = parse_scopes(scopes)
        grants = await self.database.read(limit_grants, caller, requested)
        scope = caller.scope.value if caller.scope else None
        return self.signer.sign_registry_token(
            caller.name, SERVICE, grants, scope=scope, token_id=caller.token_id
        )


def _make_time_fields() -> dict[str, Any]:
    """Return the fields `expires_in` and `issued_at` for a token that is issued now."""
    issued = datetime.fromtimestamp(int(time.time()), UTC)
    return {"expires_in": REGISTRY_TOKEN_TTL_S, "issued_at": issued.strftime("%Y-%m-%dT%H:%M:%SZ")}


def _make_response(body: dict[str, Any]) -> web.Response:
    """Build a JSON response that must not be cached."""
    return web.Response(
        body=msgspec.json.encode(body),
        content_type="application/json",
        headers={"Cache-Control": "no-store"},
    )


def _convert_error(error: SampanError) -> web.Response:
    """Convert the error to a 401, 429 or 503 response; re-raise other kinds of error."""
    if isinstance(error, TooManyAttempts):
        return _make_error_response(429, error.message, {"Retry-After": str(error.wait_s)})
    if isinstance(error, Unauthenticated):
        return _make_error_response(
            401, error.message, {"WWW-Authenticate": 'Basic realm="sampan hub"'}
        )
    if isinstance(error, Unavailable):
        return _make_error_response(503, error.message)
    raise error


def _make_error_response(
    status: int, message: str, headers: dict[str, str] | None = None
) -> web.Response:
    """Build a JSON error response for the status 400, 401, 429 or 503.

    The message is in both `details`, which Docker prints, and `errors`, which other clients read.
    """
    codes = {400: "UNSUPPORTED", 401: "UNAUTHORIZED", 429: "TOOMANYREQUESTS", 503: "UNAVAILABLE"}
    body = {
        "details": message,
        "errors": [{"code": codes[status], "message": message, "detail": None}],
    }
    return web.Response(
        status=status,
        body=msgspec.json.encode(body),
        content_type="application/json",
        headers=headers,
    )
