"""Parse registry credentials from request headers and from the `docker login` config file.

The engine stores no passwords: each request includes its credentials. Decoding is
lenient (URL-safe or standard base64, padded or not) because clients differ; what can't be decoded
counts as anonymous, as it does for Docker.
"""

import base64
import binascii
from collections.abc import Mapping
from typing import Any

import msgspec

from sampan.registry.settings import HUB_DOMAIN, HUB_INDEX, HUB_REGISTRY


class Credentials(msgspec.Struct, frozen=True):
    """Registry credentials: a bearer token, an identity (refresh) token, or name and password."""

    username: str = ""
    password: str = ""
    identity_token: str = ""
    registry_token: str = ""
    server_address: str = ""

    @property
    def is_anonymous(self) -> bool:
        return not (self.username or self.identity_token or self.registry_token)

    def __repr__(self) -> str:  # keeps secrets out of logs
        return f"Credentials(username={self.username!r}, server={self.server_address!r})"


ANONYMOUS = Credentials()


class _AuthConfig(msgspec.Struct, frozen=True):
    username: str | None = None
    password: str | None = None
    auth: str | None = None
    serveraddress: str | None = None
    identitytoken: str | None = None
    registrytoken: str | None = None


def parse_auth_header(value: str | None) -> Credentials:
    """Decode `X-Registry-Auth`; anonymous when there is none or it can't be read."""
    try:
        return convert_auth_config(
            msgspec.json.decode(_decode_base64(value or ""), type=_AuthConfig)
        )
    except (ValueError, msgspec.MsgspecError):
        return ANONYMOUS


def parse_config_header(value: str | None) -> dict[str, Credentials]:
    """Decode `X-Registry-Config` (build) into credentials by host; {} if it is invalid."""
    try:
        decoded = msgspec.json.decode(_decode_base64(value or ""), type=dict[str, _AuthConfig])
        return {parse_server(server): convert_auth_config(auth) for server, auth in decoded.items()}
    except (ValueError, msgspec.MsgspecError):
        return {}


class _ConfigFile(msgspec.Struct, frozen=True):
    auths: dict[str, _AuthConfig] = {}


def parse_config_file(data: bytes) -> dict[str, Credentials]:
    """Parse a client's config.json into credentials by registry. Raises ValueError."""
    decoded = msgspec.json.decode(data, type=_ConfigFile)
    return {
        parse_server(server): convert_auth_config(entry) for server, entry in decoded.auths.items()
    }


def select_credentials(keychain: Mapping[str, Credentials], domain: str) -> Credentials:
    """Return the credentials for a registry; anonymous ones if there are none."""
    return keychain.get(domain, ANONYMOUS)


def convert_auth_config(config: Any) -> Credentials:
    """Convert an object with Docker's AuthConfig fields.

    Raises ValueError for a bad `auth`. The base64 `auth` is used only without a username. Trailing
    NULs are stripped from the password.
    """
    username = config.username or ""
    password = config.password or ""
    if config.auth and not username:
        username, _, password = _decode_base64(config.auth).decode().partition(":")
    return Credentials(
        username,
        password.rstrip("\0"),
        config.identitytoken or "",
        config.registrytoken or "",
        config.serveraddress or "",
    )


def parse_server(server: str) -> str:
    """Return the registry's domain in an address that may have a scheme and a path.

    All of Docker Hub's addresses give `HUB_DOMAIN`.
    """
    host = server.removeprefix("https://").removeprefix("http://").partition("/")[0]
    return HUB_DOMAIN if host in {"index.docker.io", HUB_REGISTRY} or server == HUB_INDEX else host


def _decode_base64(text: str) -> bytes:
    """Decode standard or URL-safe base64, padded or not. Raises ValueError."""
    text = text.strip().rstrip("=").replace("-", "+").replace("_", "/")
    try:
        return base64.b64decode(text + "=" * (-len(text) % 4), validate=True)
    except binascii.Error as error:
        raise ValueError(str(error)) from error
