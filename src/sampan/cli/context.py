"""State shared by all subcommands: streams, configuration file and a lazily created API client.

The engine is selected in the docker CLI's order: --host, --context, DOCKER_HOST, DOCKER_CONTEXT,
then `currentContext` in the configuration file. The default is the user's rootless engine if its
socket exists, otherwise the system engine.
"""

from __future__ import annotations

import os
import sys

from sampan.cli.config import DEFAULT_CONTEXT, ConfigFile, get_config_directory

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.client.api import Client
    from sampan.client.transport import EngineAddress, TlsFiles


class Context:
    """The state of one CLI invocation. `command_name` is a name such as "container ls"."""

    def __init__(
        self,
        environment: dict[str, str],
        *,
        host: str = "",
        context_flag: str = "",
        tls: TlsFiles | None = None,
        config_dir: str = "",
        debug: bool = False,
    ) -> None:
        """Store the global options; `context_flag` is the value of --context."""
        self.environment = environment
        self.host = host
        self.context_flag = context_flag
        self.debug = debug
        self.command_name = ""
        self._tls = tls
        self._config_dir = config_dir
        self._config: ConfigFile | None = None
        self._client: Client | None = None

    @property
    def client(self) -> Client:
        """Return the API client, created on first use with DOCKER_API_VERSION and HttpHeaders."""
        if self._client is None:
            from sampan.client.api import Client

            version = self.environment.get("DOCKER_API_VERSION", "").removeprefix("v")
            headers = self.config.http_headers
            self._client = Client(self.get_endpoint(), version=version, headers=headers)
        return self._client

    @property
    def context_name(self) -> str:
        """Return the name of the Docker context in use; --host and DOCKER_HOST mean "default".

        Raises InvalidArgument if it depends on a malformed config file that mentions
        `currentContext`.
        """
        if self.host or self.context_flag:
            return self.context_flag or DEFAULT_CONTEXT
        if self.environment.get("DOCKER_HOST"):
            return DEFAULT_CONTEXT
        if configured := self.environment.get("DOCKER_CONTEXT"):
            return configured
        self.config.check_readable("currentContext")
        return self.config.get_string("currentContext") or DEFAULT_CONTEXT

    def get_endpoint(self) -> EngineAddress:
        """Read the current context's engine address.

        Raises NotFound if the context doesn't exist.
        """
        name = self.context_name
        if name != DEFAULT_CONTEXT:
            from sampan.cli.contexts import read_context

            return read_context(self.directory, name).make_endpoint()
        from sampan.client.transport import EngineAddress

        return EngineAddress(self.default_address, tls=self._tls)

    @property
    def default_address(self) -> str:
        """Return the engine address of the context `default`."""
        return self.host or self.environment.get("DOCKER_HOST", "") or self._find_local_address()

    def _find_local_address(self) -> str:
        """Return the user's rootless socket address if it exists, otherwise the system socket."""

        from sampan.client.transport import DEFAULT_HOST

        if os.geteuid():
            from sampan.lib.xdg import find_user_socket

            if os.access(socket := find_user_socket(self.environment), os.F_OK):
                return f"unix://{socket}"
        return DEFAULT_HOST

    @property
    def directory(self) -> str:
        """Return the directory of the client's configuration files."""
        return self._config_dir or get_config_directory(self.environment)

    @property
    def config(self) -> ConfigFile:
        """Return the configuration file. The first access reads it and warns if it is malformed."""
        if self._config is None:
            self._config = ConfigFile(
                self.directory, auth_variable=self.environment.get("DOCKER_AUTH_CONFIG", "")
            )
            if self._config.error:
                self.err(f"WARNING: Error parsing config file ({self._config.error})\n")
        return self._config

    def choose_platform(self, platform: str) -> str:
        """Return the value of `--platform`, or else of DOCKER_DEFAULT_PLATFORM."""
        return platform or self.environment.get("DOCKER_DEFAULT_PLATFORM", "")

    def warn_of_labels(self, labels: dict[str, str], object_type: str) -> None:
        """Print warnings about Sampan labels, for API responses that have no warnings field."""
        if labels:
            from sampan.wire.extensions.labels import check_labels

            for warning in check_labels(labels, object_type):
                self.err(f"WARNING: {warning}\n")

    def confirm(self, warning: str) -> bool:
        """Print the warning, ask the user, and return whether the answer is y or Y."""
        self.out(f"{warning}\nAre you sure you want to continue? [y/N] ")
        sys.stdout.flush()
        return sys.stdin.readline().strip().lower() == "y"

    @staticmethod
    def out(text: str) -> None:
        """Write the text to stdout without adding a newline."""
        sys.stdout.write(text)

    @staticmethod
    def println(text: str) -> None:
        """Print a line to standard output and flush it."""
        sys.stdout.write(text + "\n")
        sys.stdout.flush()

    @staticmethod
    def err(text: str) -> None:
        """Write text to standard error, after flushing standard output."""
        sys.stdout.flush()
        sys.stderr.write(text)
        sys.stderr.flush()
