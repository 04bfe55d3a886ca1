"""Names and texts that Kubernetes accepts: DNS labels, label keys, file and variable names.

Services are resolved by name. A name that isn't a DNS label (RFC 1035: it must begin with a letter)
changes the name that other services must use, which the caller reports.
"""

import re

LONGEST = 63  # RFC 1035
ROOM = 52  # leaves room for a suffix such as -published
_NOT_DNS = re.compile(r"[^a-z0-9]+")
_PART = re.compile(r"^[A-Za-z0-9](?:[-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$")
_DOMAIN = re.compile(r"^[a-z0-9](?:[-a-z0-9.]*[a-z0-9])?$")
_FILE = re.compile(r"^[-._a-zA-Z0-9]{1,253}$")
_VARIABLE = re.compile(r"^[-._a-zA-Z][-._a-zA-Z0-9]*$")


def make_dns_label(text: str) -> str:
    """Return `text` as a DNS label, unchanged if it is one and short enough."""
    label = _NOT_DNS.sub("-", text.lower()).strip("-")
    if not label[:1].isalpha():
        label = f"x-{label}".rstrip("-")
    return label[:ROOM].rstrip("-")


class UniqueLabels:
    """Allocator of DNS labels that are stable and unique per key."""

    def __init__(self) -> None:
        self._given: dict[str, str] = {}

    def of(self, text: str, key: str = "") -> str:
        """Return the label of `key` (default: `text`), deriving it from `text` on first use."""
        key = key or text
        if key not in self._given:
            base = make_dns_label(text)
            label = make_dns_label(text)
            count = 1
            while label in self._given.values():
                count += 1
                label = f"{base}-{count}"
            self._given[key] = label
        return self._given[key]


def is_label_key(text: str) -> bool:
    domain, slash, name = text.rpartition("/")
    if slash and (len(domain) > 253 or not _DOMAIN.match(domain)):
        return False
    return bool(_PART.match(name))


def is_label_value(text: str) -> bool:
    return not text or bool(_PART.match(text))


def is_file_key(text: str) -> bool:
    """Return whether the text may be a key of a ConfigMap or Secret."""
    return bool(_FILE.match(text)) and text not in {".", ".."}


def is_variable(text: str) -> bool:
    """Return whether Kubernetes accepts the text as an environment variable's name."""
    return bool(_VARIABLE.match(text)) and not text.startswith("..") and text != "."


def make_file_key(text: str) -> str:
    """Return a valid ConfigMap key for the file called `text`."""
    name = re.sub(r"[^-._a-zA-Z0-9]+", "-", text)[-200:].strip(".")
    return name or "file"


def escape_dollars(text: str) -> str:
    """Double the dollar signs if Kubernetes would expand `$(NAME)` or `$$` in the text."""
    return text.replace("$", "$$") if "$(" in text or "$$" in text else text
