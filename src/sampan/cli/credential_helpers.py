"""Docker credential helpers: `docker-credential-NAME get|store|erase|list`.

    get    input: the registry's key     output: {"Username", "Secret"}
    store  input: {"ServerURL", "Username", "Secret"}
    erase  input: the key
    list   output: {key: user name}

The username `<token>` marks the secret as an identity token. A helper prints errors to stdout. All
helpers use the same message for missing credentials.
"""

from sampan.errors import Internal
from sampan.lib.jsontext import NotJson, decode, encode

Auth = dict[str, str]

TOKEN_USER = "<token>"  # noqa: S105 - the marker of the protocol
TIMEOUT_S = 60
_NOT_FOUND_MESSAGE = "credentials not found in native keychain"


class HelperError(Internal):
    """A credential helper's failure; `action` is a word such as "getting"."""

    def __init__(self, *, action: str, error: str, out: str) -> None:
        super().__init__(f"error {action} credentials - err: {error}, out: `{out}`")
        self.out = out


def get(name: str, key: str) -> Auth:
    """Return a registry's credentials from the helper `name`, or {}. Raises HelperError.

    The keys are `serveraddress`, and either `identitytoken` or `username` and `password`.
    """
    try:
        response = _decode_output(_run_helper(name, "get", "getting", key))
    except HelperError as error:
        if error.out == _NOT_FOUND_MESSAGE:
            return {}
        raise
    user = str(response.get("Username", ""))
    secret = str(response.get("Secret", ""))
    if not secret:
        return {}
    if user == TOKEN_USER:
        return {"identitytoken": secret, "serveraddress": key}
    return {"username": user, "password": secret, "serveraddress": key}


def store(name: str, key: str, user: str, secret: str) -> None:
    """Give a registry's credentials to the helper `name`. Raises HelperError."""
    entry = {"ServerURL": key, "Username": user, "Secret": secret}
    _run_helper(name, "store", "storing", encode(entry))


def erase(name: str, key: str) -> None:
    """Remove a registry's credentials from the helper `name`, if any. Raises HelperError."""
    try:
        _run_helper(name, "erase", "erasing", key)
    except HelperError as error:
        if error.out != _NOT_FOUND_MESSAGE:
            raise


def list_registries(name: str) -> list[str]:
    """Return the registries that the helper `name` has credentials for. Raises HelperError."""
    return sorted(_decode_output(_run_helper(name, "list", "listing", "")))


def _run_helper(name: str, subcommand: str, action: str, stdin: str) -> bytes:
    """Run `docker-credential-NAME SUBCOMMAND` with `stdin` as input, and return its stdout.

    Raises HelperError if the helper cannot start, times out or exits with a nonzero status.
    """
    import subprocess

    program = f"docker-credential-{name}"
    try:
        result = subprocess.run(
            [program, subcommand],
            input=stdin.encode(),
            stdout=subprocess.PIPE,
            timeout=TIMEOUT_S,
            check=False,
        )
    except FileNotFoundError:
        reason = f'exec: "{program}": executable file not found in $PATH'
        raise HelperError(action=action, error=reason, out="") from None
    except (OSError, subprocess.TimeoutExpired) as error:
        raise HelperError(action=action, error=str(error), out="") from error
    if result.returncode != 0:
        out = result.stdout.decode(errors="replace").strip()
        raise HelperError(action=action, error=f"exit status {result.returncode}", out=out)
    return result.stdout


def _decode_output(text: bytes) -> dict[str, object]:
    """Decode a helper's JSON object; {} if empty or not an object. Raises HelperError."""
    try:
        response = decode(text) if text.strip() else {}
    except NotJson as error:
        raise HelperError(action="reading", error=str(error), out="") from error
    return response if isinstance(response, dict) else {}
