"""Parse domain labels, such as `org.sampan.domain=shop.example.com[:PORT][/PATH]`.

Accepted values have no spaces, quotes or braces, so they cannot inject Caddyfile syntax.
"""

from sampan.lib.text.lazy_regex import compile_lazily

DOMAIN_SYNTAX = "comma-separated domains such as shop.example.com[:PORT][/PATH]; no wildcards"
NAMES_SYNTAX = "comma-separated domains such as www.example.com"
LOGIN_SYNTAX = "USER:HASH, as `sampan domains password USER` prints it"
PROTOCOLS = ("http", "https", "h2c")
USER_NAME = compile_lazily(r"\w[\w.@+-]{0,63}")

_BCRYPT = compile_lazily(r"\$2[aby]\$(?:0[4-9]|1[0-6])\$[./A-Za-z0-9]{53}")
_ENTRY = compile_lazily(r"(?i:https://)?([^:/]+)(?::([0-9]{1,5}))?((?:/[A-Za-z0-9._~-]+)*)/?")
_DNS_LABEL = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_NAME = compile_lazily(rf"localhost|(?:{_DNS_LABEL}\.)+(?=[a-z]){_DNS_LABEL}")
_OBJECT_NAME = compile_lazily(r"[A-Za-z0-9][A-Za-z0-9_.-]*")
_MAX_NAME_LENGTH = 253
_MAX_PORT = 65535


def parse_domains(text: str) -> dict[tuple[str, str], int]:
    """Return the container port by (domain, path), or 0 if unspecified.

    Normalizes the domains, and ignores `https://`, a trailing slash and duplicates. The path is ""
    or starts with "/". Raises ValueError for a malformed entry, or a route that is repeated with a
    different port.
    """
    routes: dict[tuple[str, str], int] = {}
    ports: dict[str, int] = {}
    for entry in filter(None, map(str.strip, text.split(","))):
        if not (parts := _ENTRY.fullmatch(entry)):
            raise ValueError(entry)
        name = normalize_hostname(parts[1])
        port = int(parts[2] or 0)
        path = parts[3]
        if (parts[2] and not 0 < port <= _MAX_PORT) or "./" in f"{path}/":
            raise ValueError(entry)
        route_key = name + path.lower()
        if route_key not in ports:
            ports[route_key] = routes[name, path] = port
        elif ports[route_key] != port:
            raise ValueError(entry)
    return routes


def normalize_hostname(text: str) -> str:
    """Return a host name in lower case and Punycode, without a trailing dot.

    Raises ValueError unless it is `localhost` or a valid DNS name with at least two labels; IP
    addresses and wildcards are rejected.
    """
    name = _encode_punycode(text.strip().lower().removesuffix("."))
    if not _NAME.fullmatch(name) or len(name) > _MAX_NAME_LENGTH:
        raise ValueError(text)
    return name


def _encode_punycode(name: str) -> str:
    """Encode a domain's non-ASCII labels as Punycode (`xn--`), as browsers do."""
    if name.isascii():
        return name
    from unicodedata import normalize  # few names need it

    parts = normalize("NFKC", name).split(".")
    return ".".join(
        part if part.isascii() else f"xn--{part.encode('punycode').decode()}" for part in parts
    )


def normalize_hostnames(text: str) -> str:
    """Normalize comma-separated domains, dropping `https://` and trailing slashes.

    Skips empty entries. Raises ValueError.
    """
    entries = filter(None, map(str.strip, text.lower().split(",")))
    return ",".join(
        normalize_hostname(entry.removeprefix("https://").rstrip("/")) for entry in entries
    )


def normalize_login(text: str) -> str:
    """Normalize comma-separated `USER:HASH` entries to base64 bcrypt hashes.

    A hash may be plain or base64 already. Raises ValueError for an invalid or repeated user, or a
    hash that is not bcrypt with a cost of 4 to 16.
    """
    from base64 import b64decode, b64encode  # few containers need it

    accounts = {}
    for entry in text.split(","):
        user, _, secret = entry.strip().partition(":")
        bcrypt_hash = (
            secret if secret.startswith("$") else b64decode(secret, validate=True).decode()
        )
        if not USER_NAME.fullmatch(user) or not _BCRYPT.fullmatch(bcrypt_hash) or user in accounts:
            raise ValueError(user)
        accounts[user] = b64encode(bcrypt_hash.encode()).decode()
    return ",".join(f"{user}:{secret}" for user, secret in accounts.items())


def is_valid_punycode(name: str) -> bool:
    """Return whether each `xn--` label is valid Punycode for a non-ASCII label."""
    for part in name.split("."):
        if part.startswith("xn--"):
            try:
                decoded = part[4:].encode().decode("punycode")
            except UnicodeError:
                return False
            if decoded.isascii() or decoded.encode("punycode").decode() != part[4:]:
                return False
    return True


def normalize_domains(text: str) -> str:
    """Normalize the domain label's value; an empty value means no domains. Raises ValueError."""
    routes = parse_domains(text).items()
    return ",".join(
        f"{name}:{port}{path}" if port else name + path for (name, path), port in routes
    )


def is_internal_domain(name: str) -> bool:
    """Return whether the domain has a suffix for which no public CA issues certificates."""
    return f".{name}".endswith((".localhost", ".internal", ".local", ".home.arpa"))


def normalize_object_name(text: str) -> str:
    """Return the name of a swarm config or secret without outer spaces. Raises ValueError."""
    if not _OBJECT_NAME.fullmatch(text.strip()):
        raise ValueError(text)
    return text.strip()


def normalize_object_names(text: str) -> str:
    return ",".join(map(normalize_object_name, text.split(",")))
