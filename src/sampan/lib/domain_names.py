"""Parse the label `org.sampan.domain`: `shop.example.com[:PORT]`, several with commas.

Whatever passes has only letters, digits, hyphens and dots, so it is never syntax in a Caddyfile.
"""

from sampan.lib.text.latepattern import compile_late

DOMAIN_FORM = "names such as shop.example.com[:PORT], with commas; no wildcards or paths"
NAMES_FORM = "names such as www.example.com, with commas"
LOGIN_FORM = "USER:HASH, as `sampan domains password USER` prints it"
PROTOCOLS = ("http", "https", "h2c")
USER_NAME = compile_late(r"\w[\w.@+-]{0,63}")

_BCRYPT = compile_late(r"\$2[aby]\$(?:0[4-9]|1[0-6])\$[./A-Za-z0-9]{53}")
_ENTRY = compile_late(r"(?:https://)?([^:/]+?)\.?(?::([0-9]{1,5}))?/?")
_PART = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_NAME = compile_late(rf"localhost|(?:{_PART}\.)+(?=[a-z]){_PART}")
_LONGEST = 253
_MOST_PORT = 65535


def parse_domains(text: str) -> dict[str, int]:
    """Return the container's port by name, 0 where none is given. Raises ValueError."""
    found: dict[str, int] = {}
    for entry in filter(None, map(str.strip, text.lower().split(","))):
        if not (parts := _ENTRY.fullmatch(entry)):
            raise ValueError(entry)
        name = tidy_name(parts[1])
        port = int(parts[2] or 0)
        if parts[2] and not 0 < port <= _MOST_PORT:
            raise ValueError(entry)
        if found.setdefault(name, port) != port:
            raise ValueError(entry)
    return found


def tidy_name(text: str) -> str:
    """Return a host name in lower case and in ASCII. Raises ValueError."""
    name = _encode(text.strip().lower().removesuffix("."))
    if not _NAME.fullmatch(name) or len(name) > _LONGEST:
        raise ValueError(text)
    return name


def _encode(name: str) -> str:
    """Write a name's parts with other letters than ASCII's as browsers do (`xn--`)."""
    if name.isascii():
        return name
    from unicodedata import normalize  # few names need it

    parts = normalize("NFKC", name).split(".")
    return ".".join(
        part if part.isascii() else f"xn--{part.encode('punycode').decode()}" for part in parts
    )


def tidy_names(text: str) -> str:
    """Return host names with commas in one spelling. Raises ValueError."""
    entries = filter(None, map(str.strip, text.lower().split(",")))
    return ",".join(tidy_name(entry.removeprefix("https://").rstrip("/")) for entry in entries)


def tidy_login(text: str) -> str:
    """Return one or more `USER:HASH` with commas, each bcrypt hash in base64. Raises ValueError."""
    from base64 import b64decode, b64encode  # few containers need it

    accounts = {}
    for entry in text.split(","):
        user, _, secret = entry.strip().partition(":")
        plain = secret if secret.startswith("$") else b64decode(secret, validate=True).decode()
        if not USER_NAME.fullmatch(user) or not _BCRYPT.fullmatch(plain) or user in accounts:
            raise ValueError(user)
        accounts[user] = b64encode(plain.encode()).decode()
    return ",".join(f"{user}:{secret}" for user, secret in accounts.items())


def is_decodable(name: str) -> bool:
    """Return whether each part that begins with `xn--` stands for an international one."""
    for part in name.split("."):
        if part.startswith("xn--"):
            try:
                decoded = part[4:].encode().decode("punycode")
            except UnicodeError:
                return False
            if decoded.isascii() or decoded.encode("punycode").decode() != part[4:]:
                return False
    return True


def tidy_domains(text: str) -> str:
    """Return the label's value in one spelling; an empty one has no names. Raises ValueError."""
    found = parse_domains(text)
    return ",".join(f"{name}:{port}" if port else name for name, port in found.items())
