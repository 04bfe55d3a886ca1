"""`~/.docker/config.json`: credentials, extra HTTP headers, default formats, proxies.

    <dir>/config.json   {"auths": {HOST: {"auth": base64(user:password)}},
                         "credsStore": NAME, "credHelpers": {HOST: NAME},
                         "HttpHeaders": {..}, "psFormat": "..", "detachKeys": "..",
                         "proxies": {"default": {"httpProxy": ".."}}}

The file is read once, on first use. Only `login`, `logout` and changes of the current context write
it (atomically, with mode 0600). Unknown keys are preserved.
"""

from __future__ import annotations

from sampan.errors import InvalidArgument
from sampan.lib.jsontext import NotJson, decode, encode_indented

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

DEFAULT_CONTEXT = "default"  # the engine at DOCKER_HOST, or the local engine
_PROXY_VARIABLES = {
    "httpProxy": "HTTP_PROXY",
    "httpsProxy": "HTTPS_PROXY",
    "noProxy": "NO_PROXY",
    "ftpProxy": "FTP_PROXY",
    "allProxy": "ALL_PROXY",
}


def get_config_directory(environment: dict[str, str]) -> str:
    """Return DOCKER_CONFIG, or else `$HOME/.docker`."""
    return environment.get("DOCKER_CONFIG") or environment.get("HOME", "") + "/.docker"


class ConfigFile:
    """The parsed config.json.

    A missing, unreadable or malformed file is treated as empty. Invalid JSON also sets `error`.
    """

    def __init__(self, directory: str, *, auth_variable: str = "") -> None:
        """Read the file. `auth_variable` is DOCKER_AUTH_CONFIG, which overrides stored logins."""
        self.auth_variable = auth_variable
        self.path = f"{directory}/config.json"
        self.values: dict[str, Any] = {}
        self.error = ""
        self._unparsed = b""
        try:
            with open(self.path, "rb") as file:
                content = file.read()
        except OSError:
            return
        try:
            values = decode(content) if content.strip() else {}
        except NotJson:
            self.error = f"{self.path}: invalid JSON"  # omit the content: it may contain passwords
            self._unparsed = content
            return
        if isinstance(values, dict):
            self.values = values

    def check_readable(self, key: str) -> None:
        """Raise InvalidArgument if the file is malformed and mentions `key`."""
        if key.encode() in self._unparsed:
            raise InvalidArgument(f"cannot read {key} from {self.error}", hint="fix the file")

    def get_string(self, key: str) -> str:
        """Return a string field, or "" if it is missing or has another type."""
        value = self.values.get(key)
        return value if isinstance(value, str) else ""

    def get_section(self, key: str) -> dict[str, Any]:
        """Return an object field, or {} if it is missing or has another type."""
        value = self.values.get(key)
        return value if isinstance(value, dict) else {}

    @property
    def http_headers(self) -> dict[str, str]:
        return {name: str(value) for name, value in self.get_section("HttpHeaders").items()}

    def get_proxy_variables(self, address: str) -> dict[str, str]:
        """Return the upper- and lowercase proxy environment variables for an engine address.

        An address without its own entry uses "default".
        """
        proxies = self.get_section("proxies")
        settings = proxies.get(address) or proxies.get("default") or {}
        variables: dict[str, str] = {}
        for key, name in _PROXY_VARIABLES.items() if isinstance(settings, dict) else ():
            if value := settings.get(key):
                variables[name] = variables[name.lower()] = str(value)
        return variables

    def save(self) -> None:
        """Write the file atomically with mode 0600, creating its directory if necessary.

        Raises InvalidArgument instead of overwriting a malformed file.
        """
        if self.error:
            raise InvalidArgument(f"cannot update {self.error}", hint="fix or remove the file")
        from pathlib import Path

        from sampan.lib.atomicfile import write_atomic

        Path(self.path).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        text = encode_indented(self.values, "\t") + "\n"
        write_atomic(Path(self.path), text.encode(), mode=0o600)
