"""The settings of mirrored registries.

--mirror docker.io                      at its own address
--mirror team=https://reg.example:5000  under a custom name
"""

import re
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import urlsplit

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.registry.keychain import ANONYMOUS, Credentials, parse_config_file
from sampan.registry.settings import HUB_DOMAIN, RegistrySettings, check_mirror, get_registry_host

_NAME_PATTERN = re.compile(r"[a-z0-9]+(?:[.-][a-z0-9]+)*")


class Upstream(Struct, frozen=True):
    """A mirrored registry: `name` appears in images' names, `url` has no trailing slash."""

    name: str
    url: str
    credentials: Credentials = ANONYMOUS

    @property
    def host(self) -> str:
        return urlsplit(self.url).netloc


def parse_upstream(text: str) -> Upstream:
    """Parse `NAME=URL`, or a `NAME` with a dot, which means that registry over https.

    Raises InvalidArgument.
    """
    name, equals, url = text.partition("=")
    if not _NAME_PATTERN.fullmatch(name):
        raise InvalidArgument(f"--mirror: {name!r} is not a valid name: use docker.io, or NAME=URL")
    if not equals:
        if "." not in name:
            raise InvalidArgument(f"--mirror: the URL of {name} is unknown: use {name}=URL")
        url = f"https://{get_registry_host(RegistrySettings(), name)}"
    try:
        check_mirror(url)
    except InvalidArgument as error:
        raise InvalidArgument(f"--mirror {name}: {error.message}") from error
    return Upstream(name, url.rstrip("/"))


def parse_upstreams(texts: Iterable[str]) -> tuple[Upstream, ...]:
    """Parse the `--mirror` values. Raises InvalidArgument for invalid or duplicate entries."""
    upstreams = tuple(map(parse_upstream, texts))
    names = [upstream.name for upstream in upstreams]
    if duplicate := next((name for name in names if names.count(name) > 1), None):
        raise InvalidArgument(f"--mirror: {duplicate} is given twice")
    return upstreams


def add_credentials(upstreams: Iterable[Upstream], file: Path) -> tuple[Upstream, ...]:
    """Return the registries with their credentials from a config.json, by name or else by host.

    A registry without an entry stays anonymous. Raises InvalidArgument if the file is unusable or a
    matching entry has no password.
    """
    try:
        by_registry = parse_config_file(file.read_bytes())
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"--mirror-credentials: can't use {file}: {error}") from error
    authenticated = []
    for upstream in upstreams:
        credentials = by_registry.get(upstream.name) or by_registry.get(upstream.host)
        if credentials is not None and credentials.is_anonymous:
            raise InvalidArgument(
                f"--mirror-credentials: {file} has no password for {upstream.name}"
            )
        authenticated.append(replace(upstream, credentials=credentials or ANONYMOUS))
    return tuple(authenticated)


def expand_name(upstream: Upstream, name: str) -> str:
    """Put `library/` before a name of docker.io that has no slash."""
    return f"library/{name}" if upstream.name == HUB_DOMAIN and "/" not in name else name
