"""Registry credentials, stored in the configuration file or by a credential helper.

`credHelpers` selects a helper per registry, and `credsStore` is the default helper. As in the
docker CLI, a registry whose credentials are stored by a helper has an empty entry in `auths`.
"""

from __future__ import annotations

import sys

from sampan.cli import credential_helpers as helpers
from sampan.cli.config import ConfigFile
from sampan.cli.context import Context
from sampan.cli.credential_helpers import TOKEN_USER
from sampan.cli.references import DOCKER_HUB_AUTH_KEY, get_auth_key
from sampan.lib.jsontext import NotJson, decode, encode

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.oci.reference import Reference
    from sampan.registry.keychain import Credentials

    Auth = dict[str, str]

ANONYMOUS_AUTH = "e30="
_AUTH_CONFIG_FORMAT_HINT = (
    'it must be {"auths": {HOST: {"auth": base64 of USER:PASSWORD}}}, with no other keys'
)


def encode_auth(auth: Auth) -> str:
    """Encode credentials for an engine's header: JSON in padded base64url, `{}` if empty."""
    import binascii

    if not auth:
        return ANONYMOUS_AUTH
    text = binascii.b2a_base64(encode(auth).encode(), newline=False).decode()
    return text.replace("+", "-").replace("/", "_")


def _decode_pair(text: str) -> tuple[str, str]:
    """Decode base64 of USER:PASSWORD; return two empty strings if it is malformed."""
    import binascii

    try:
        user, _, password = binascii.a2b_base64(text).decode().partition(":")
    except (ValueError, UnicodeDecodeError):
        return "", ""
    return user, password.strip("\0")


def _strip_to_host(key: str) -> str:
    """Return a registry's key without the scheme and path that older files have."""
    return key.partition("://")[2].partition("/")[0] if "://" in key else key.partition("/")[0]


def find_helper(config: ConfigFile, key: str) -> str:
    """Return the name of the registry's credential helper, or "" if no helper is configured."""
    return str(config.get_section("credHelpers").get(key) or config.get_string("credsStore"))


def store_credentials(
    config: ConfigFile, key: str, user: str, password: str, identity_token: str
) -> bool:
    """Store a login, save config.json, and return whether a credential helper was used.

    An `identity_token` is stored instead of the password. Raises HelperError, or InvalidArgument
    if config.json is malformed.
    """
    import binascii

    entry: Auth = {}
    helper = find_helper(config, key)
    if helper:
        helpers.store(
            helper, key, TOKEN_USER if identity_token else user, identity_token or password
        )
    else:
        pair = f"{user}:{'' if identity_token else password}".encode()
        entry["auth"] = binascii.b2a_base64(pair, newline=False).decode()
        if identity_token:
            entry["identitytoken"] = identity_token
    config.values["auths"] = {**config.get_section("auths"), key: entry}
    config.save()
    return bool(helper)


def erase_credentials(config: ConfigFile, key: str, legacy_keys: list[str]) -> None:
    """Remove a registry's login from its credential helper and from config.json.

    `legacy_keys` are legacy forms of the key, which are also removed from the file. Raises
    HelperError.
    """
    if helper := find_helper(config, key):
        helpers.erase(helper, key)
    auths = config.get_section("auths")
    remaining = {name: entry for name, entry in auths.items() if name not in {key, *legacy_keys}}
    if len(remaining) < len(auths):
        config.values["auths"] = remaining
        config.save()


def get_auth(config: ConfigFile, key: str) -> Auth:
    """Return the credentials for a registry's key, or {}. Raises HelperError.

    DOCKER_AUTH_CONFIG takes precedence. `auths` is used only if no credential helper is configured;
    without an exact key there, an entry for the same host matches.
    """
    if env_auth := _read_env_auths(config).get(key):
        return env_auth
    if helper := find_helper(config, key):
        return helpers.get(helper, key)
    auths = config.get_section("auths")
    entry = auths.get(key)
    if entry is None:
        host = _strip_to_host(key)
        entry = next(
            (entry for stored_key, entry in auths.items() if _strip_to_host(stored_key) == host),
            None,
        )
    if not isinstance(entry, dict):
        return {}
    user = entry.get("username", "")
    password = entry.get("password", "")
    if entry.get("auth"):
        user, password = _decode_pair(str(entry["auth"]))
    auth = {"username": user, "password": password, "serveraddress": key}
    for field in ("identitytoken", "registrytoken"):
        if entry.get(field):
            auth[field] = str(entry[field])
    return {name: value for name, value in auth.items() if value}


def find_credentials(config: ConfigFile, reference: Reference) -> Credentials:
    """Return the credentials for talking to the image's registry directly. Raises HelperError."""
    from sampan.registry.keychain import Credentials

    auth = get_auth(config, get_auth_key(reference.name))
    return Credentials(
        username=auth.get("username", ""),
        password=auth.get("password", ""),
        identity_token=auth.get("identitytoken", ""),
        registry_token=auth.get("registrytoken", ""),
    )


def _read_env_auths(config: ConfigFile) -> dict[str, Auth]:
    """Return the credentials in DOCKER_AUTH_CONFIG; if it is malformed, warn once and return {}."""
    if not config.auth_variable:
        return {}
    try:
        return _parse_auth_config(decode(config.auth_variable))
    except (NotJson, LookupError, TypeError, AttributeError):  # messages may contain passwords
        config.auth_variable = ""  # warn only once
        sys.stderr.write(
            "Failed to create credential store from DOCKER_AUTH_CONFIG: "
            f"{_AUTH_CONFIG_FORMAT_HINT}\n"
        )
        return {}


def _parse_auth_config(document: dict[str, dict[str, dict[str, str]]]) -> dict[str, Auth]:
    """Read DOCKER_AUTH_CONFIG's JSON. Raises LookupError, TypeError or AttributeError."""
    auths: dict[str, Auth] = {}
    if document.keys() != {"auths"}:
        raise LookupError
    for key, entry in document["auths"].items():
        user, password = _decode_pair(entry["auth"])
        if not user or len(entry) > 1:
            raise LookupError
        auths[key] = {"username": user, "password": password, "serveraddress": key}
    return auths


def make_auth_header(context: Context, name: str) -> str:
    """Return the `X-Registry-Auth` value for the registry of a canonical image name."""
    return encode_auth(get_auth(context.config, get_auth_key(name)))


def list_auths(config: ConfigFile) -> dict[str, Auth]:
    """Return every registry's non-empty credentials by key.

    Covers config.json, DOCKER_AUTH_CONFIG and the credential helpers. Raises HelperError.
    """
    keys = {
        *config.get_section("auths"),
        *config.get_section("credHelpers"),
        *_read_env_auths(config),
    }
    if store_name := config.get_string("credsStore"):
        keys.update(helpers.list_registries(store_name), [DOCKER_HUB_AUTH_KEY])
    auths = {key: get_auth(config, key) for key in sorted(keys)}
    return {key: auth for key, auth in auths.items() if auth}
