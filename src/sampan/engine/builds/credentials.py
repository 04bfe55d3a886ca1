"""Git and HTTP credentials, read from build secrets with predefined names.

    GIT_AUTH_HEADER.HOST, GIT_AUTH_TOKEN.HOST, GIT_AUTH_HEADER, GIT_AUTH_TOKEN    git over HTTP
    HTTP_AUTH_TOKEN_HOST, HTTP_AUTH_HEADER_HOST                                   files by HTTP

Names and precedence follow BuildKit: the first existing secret is used. Secrets are requested at
fetch time and sent only to the server being fetched from. GIT_AUTH_HEADER may be just the scheme
("basic") for a token, as in Docker's manual, or the whole header value, as in BuildKit's code.
"""

import base64
from urllib.parse import urlsplit

from sampan.builder.secrets import BuildSecrets
from sampan.errors import InvalidArgument

# The user name that GitHub, GitLab and others accept with a token.
_TOKEN_USERNAME = "x-access-token"  # noqa: S105 - a user name


async def find_git_authorization(secrets: BuildSecrets, remote: str) -> str:
    """Return the Authorization header for an HTTP(S) repository, or "" without a matching secret.

    The host's own secrets take precedence. A token's scheme is basic by default.
    """
    parts = urlsplit(remote)
    if parts.scheme not in {"http", "https"}:
        return ""
    for suffix in (f".{parts.netloc.rpartition('@')[2]}", ""):
        header = await _read_secret(secrets, f"GIT_AUTH_HEADER{suffix}")
        if " " in header:
            return header
        if token := await _read_secret(secrets, f"GIT_AUTH_TOKEN{suffix}"):
            return _add_scheme(header or "basic", token)
        if header:
            return header
    return ""


async def find_http_authorization(secrets: BuildSecrets, url: str) -> str:
    """Return the Authorization header for a download, or "" if its host has no secret.

    A token is sent as Bearer, and takes precedence over a whole header.
    """
    host = urlsplit(url).hostname or ""
    if token := await _read_secret(secrets, f"HTTP_AUTH_TOKEN_{host}"):
        return f"Bearer {token}"
    return await _read_secret(secrets, f"HTTP_AUTH_HEADER_{host}")


def _add_scheme(scheme: str, token: str) -> str:
    """Build an Authorization header's value.

    A Basic token is base64-encoded, with the user name `x-access-token` unless it contains a colon.
    """
    if scheme.lower() != "basic":
        return f"{scheme} {token}"
    pair = token if ":" in token else f"{_TOKEN_USERNAME}:{token}"
    return f"{scheme} {base64.b64encode(pair.encode()).decode()}"


async def _read_secret(secrets: BuildSecrets, name: str) -> str:
    """Return a secret's stripped text, or "" if it is missing.

    Raises InvalidArgument if the text contains control characters.
    """
    value = await secrets.get(name)
    text = (value or b"").decode("utf-8", "replace").strip()
    if any(ord(char) < 0x20 for char in text):
        raise InvalidArgument(
            f"the secret {name} can't be used as a header: it has more than one line"
        )
    return text
