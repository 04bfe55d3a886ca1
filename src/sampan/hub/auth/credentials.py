"""Parsing of credentials from request headers. No I/O."""

import base64
import binascii

from aiohttp import web
from msgspec import Struct

from sampan.errors import Unauthenticated
from sampan.hub.accounts.logins import LoginAttempt


class MalformedAuthorization(Unauthenticated):
    def __init__(self) -> None:
        super().__init__("malformed Authorization header")


class Authorization(Struct, frozen=True):
    """A parsed header; `scheme` is basic, bearer, jwt (old hub tools), or "" for none."""

    scheme: str = ""
    value: str = ""


def parse_authorization(request: web.BaseRequest) -> Authorization:
    """Parse the Authorization header. Raises MalformedAuthorization for an unknown scheme."""
    header = request.headers.get("Authorization", "").strip()
    if not header:
        return Authorization()
    scheme, _, value = header.partition(" ")
    if scheme.lower() not in {"basic", "bearer", "jwt"}:
        raise MalformedAuthorization
    return Authorization(scheme.lower(), value.strip())


def decode_basic(request: web.BaseRequest, value: str) -> LoginAttempt:
    """Decode Basic credentials to a login attempt with the client's address and the base URL.

    Raises MalformedAuthorization for invalid base64 or UTF-8, a missing colon, or NUL in the name.
    """
    try:
        name, colon, secret = base64.b64decode(value, validate=True).decode().partition(":")
    except (binascii.Error, UnicodeDecodeError, ValueError) as error:
        raise MalformedAuthorization from error
    if not colon or "\0" in name:  # NUL cannot be used in a database query
        raise MalformedAuthorization
    return LoginAttempt(name, secret, request.remote or "", f"{request.scheme}://{request.host}")
