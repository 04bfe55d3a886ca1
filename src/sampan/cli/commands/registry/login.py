"""`login` and `logout`: manage credentials in config.json or in a credential helper."""

import sys

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.credentials import erase_credentials, get_auth, store_credentials
from sampan.cli.references import DOCKER_HUB_AUTH_KEY
from sampan.client.errors import EngineError
from sampan.lib.text.flags import Flag, Flags

DOCKER_HUB_NAMES = frozenset({"", "docker.io", "index.docker.io", "registry-1.docker.io"})


def _make_auth_key(server: str) -> str:
    """Return the key under which the config file stores a registry's credentials.

    That is the host without scheme and path; "" and Docker Hub's names give DOCKER_HUB_AUTH_KEY.
    """
    host = server.partition("://")[2] or server
    host = host.partition("/")[0]
    return DOCKER_HUB_AUTH_KEY if host in DOCKER_HUB_NAMES else host


def _read_password(flags: Flags) -> str:
    """Return the password from stdin, without its final line break, or from --password, or "".

    Raises Exit if --password-stdin is combined with --password, or has no --username.
    """
    if flags.get_bool("password-stdin"):
        if flags.is_set("password"):
            raise Exit(1, "--password and --password-stdin are mutually exclusive")
        if not flags.get_text("username"):
            raise Exit(1, "Must provide --username with --password-stdin")
        return sys.stdin.read().removesuffix("\n").removesuffix("\r")
    return flags.get_text("password")


def _prompt_for_credentials(flags: Flags, password: str) -> tuple[str, str]:
    """Return the username and password, prompting for those that are missing.

    Raises Exit without a terminal, or if the input is empty.
    """
    user = flags.get_text("username")
    if user and password:
        return user, password
    if not sys.stdin.isatty():
        raise Exit(1, "Error: Cannot perform an interactive login from a non TTY device")
    from getpass import getpass

    user = user or input("Username: ").strip()
    if not user:
        raise Exit(1, "Error: Non-null Username Required")
    password = password or getpass("Password: ")
    if not password:
        raise Exit(1, "Error: Password Required")
    return user, password


def run_login(context: Context, flags: Flags, servers: list[str]) -> None:
    """Verify registry credentials through the engine, and store them.

    If no credentials are given, stored credentials are tried before prompting. Warns if the
    credentials are stored unencrypted. Raises Exit if a prompt is needed without a terminal.
    """
    key = _make_auth_key(servers[0] if servers else "")
    if flags.is_set("password") and not flags.get_bool("password-stdin"):
        context.err("WARNING! Using --password via the CLI is insecure. Use --password-stdin.\n")
    password = _read_password(flags)
    if not flags.get_text("username") and not password and _try_stored_login(context, key):
        return
    user, password = _prompt_for_credentials(flags, password)
    response = _authenticate(
        context, {"username": user, "password": password, "serveraddress": key}
    )
    is_in_helper = store_credentials(
        context.config, key, user, password, response.get("IdentityToken") or ""
    )
    if not is_in_helper:
        context.err(
            f"\nWARNING! Your credentials are stored unencrypted in '{context.config.path}'.\n"
            "Configure a credential helper to remove this warning.\n\n"
        )
    context.println(response.get("Status") or "Login Succeeded")


def _try_stored_login(context: Context, key: str) -> bool:
    """Log in with the stored credentials, and return whether that worked.

    Prints the outcome, unless none are stored.
    """
    stored_auth = get_auth(context.config, key)
    if not stored_auth:
        return False
    context.err("Authenticating with existing credentials...\n")
    try:
        response = _authenticate(context, stored_auth)
    except EngineError as error:
        context.err(f"Login did not succeed, error: {error.message}\n")
        return False
    context.println(response.get("Status") or "Login Succeeded")
    return True


def _authenticate(context: Context, auth: dict[str, str]) -> dict[str, str]:
    """Have the engine check registry credentials, and return its response, or {} if it is empty.

    Raises EngineError if the login fails.
    """
    response = context.client.post("/auth", body=auth)
    return response if isinstance(response, dict) else {}


def run_logout(context: Context, _flags: Flags, servers: list[str]) -> None:
    """Erase a registry's credentials, by default Docker Hub's, under all equivalent keys.

    Prints the same message if none were stored.
    """
    context.config.check_readable("auths")
    key = _make_auth_key(servers[0] if servers else "")
    matching_keys = [
        name for name in context.config.get_section("auths") if _make_auth_key(name) == key
    ]
    context.println(f"Removing login credentials for {key}")
    erase_credentials(context.config, key, matching_keys)


LOGIN = Command(
    run_login,
    "[OPTIONS] [SERVER]",
    flags=(
        Flag("-p, --password string", "Password or personal access token"),
        Flag("--password-stdin", "Take the password from stdin"),
        Flag("-u, --username string", "Username"),
    ),
)
LOGOUT = Command(run_logout, "[SERVER]")
