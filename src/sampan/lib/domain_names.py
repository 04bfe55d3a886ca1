"""Parse the label `org.sampan.domain`: `shop.example.com[:PORT]`, several with commas.

Whatever passes has only letters, digits, hyphens and dots, so it is never syntax in a Caddyfile.
"""

from sampan.lib.text.latepattern import compile_late

DOMAIN_FORM = "names such as shop.example.com[:PORT], with commas; no wildcards or paths"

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
