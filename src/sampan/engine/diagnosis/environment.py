"""Find the hosts that environment variables name. Credentials in URLs are dropped. Pure."""

import re
from collections.abc import Iterable, Mapping

from msgspec import Struct

LOOPBACK_HOSTS = frozenset({"localhost", "127.0.0.1", "[::1]"})

# By URL scheme, or by a word in the variable's name. 0: the word does not say which database.
_DATABASE_PORTS = {
    **dict.fromkeys(("mysql", "mysql2", "mariadb"), 3306),
    **dict.fromkeys(("postgres", "postgresql", "pghost"), 5432),
    **dict.fromkeys(("redis", "valkey"), 6379),
    **dict.fromkeys(("mongo", "mongodb"), 27017),
    **dict.fromkeys(("amqp", "rabbitmq"), 5672),
    **dict.fromkeys(("elasticsearch", "opensearch"), 9200),
    **dict.fromkeys(("db", "database"), 0),
}
_ADDRESS = re.compile(
    r"(?:(?P<scheme>[a-z0-9+:]+)://(?:[^/]*@)?)?"
    r"(?P<host>[\w.-]+|\[::1\])(?::(?P<port>[0-9]{1,5}))?(?:[/?][^@]*)?"
)
_HOST_SUFFIXES = ("HOST", "HOSTNAME", "SERVER", "ADDR", "ADDRESS")
_CLIENT_HOST_SUFFIX = "ROOT_HOST"  # MySQL's setting for the host from which root may log in
_MAX_VALUE_LENGTH = 2000


class HostReference(Struct, frozen=True):
    """An environment variable that names a host. `port` is 0 if it is unknown."""

    variable: str
    host: str
    port: int
    is_database: bool


def parse_environment(entries: Iterable[str] | None) -> dict[str, str]:
    """Parse `NAME=value` entries; the last one wins, and a bare name has the value ""."""
    pairs = (entry.partition("=") for entry in entries or ())
    return {name: value for name, _, value in pairs}


def list_host_references(environment: Mapping[str, str]) -> list[HostReference]:
    """Return the variables that hold a URL, or whose name says that they hold a host.

    A database word in the scheme or name sets `is_database` and the default port. Overlong values
    and `*ROOT_HOST` are skipped.
    """
    references = []
    for variable, value in environment.items():
        if len(value) > _MAX_VALUE_LENGTH or variable.endswith(_CLIENT_HOST_SUFFIX):
            continue
        address = _ADDRESS.fullmatch(value)
        if not address or not (address["scheme"] or variable.upper().endswith(_HOST_SUFFIXES)):
            continue
        tokens = re.split(r"[\W_]+", f"{address['scheme'] or ''} {variable}".lower())
        default_ports = [_DATABASE_PORTS[token] for token in tokens if token in _DATABASE_PORTS]
        port = int(address["port"] or max(default_ports, default=0))
        references.append(HostReference(variable, address["host"], port, bool(default_ports)))
    return references
