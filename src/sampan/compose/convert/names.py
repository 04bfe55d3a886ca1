"""Names and texts that Kubernetes accepts: DNS labels, label keys, file and variable names.

Services are resolved by name. A name that isn't a DNS label (RFC 1035: it must begin with a letter)
changes the name that other services must use, which the caller reports.
"""

import re

MAX_DNS_LABEL_LENGTH = 63  # RFC 1035
MAX_BASE_LENGTH = 52  # leaves room for a suffix such as -published
_INVALID_DNS_CHARS = re.compile(r"[^a-z0-9]+")
_LABEL_NAME = re.compile(r"^[A-Za-z0-9](?:[-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$")
_DOMAIN = re.compile(r"^[a-z0-9](?:[-a-z0-9.]*[a-z0-9])?$")
_FILE_KEY = re.compile(r"^[-._a-zA-Z0-9]{1,253}$")
_VARIABLE = re.compile(r"^[-._a-zA-Z][-._a-zA-Z0-9]*$")


def make_dns_label(text: str) -> str:
    """Return `text` as a lower-case DNS label of at most 52 characters.

    Runs of other characters become a hyphen, and `x-` is prepended unless it starts with a letter.
    """
    label = _INVALID_DNS_CHARS.sub("-", text.lower()).strip("-")
    if not label[:1].isalpha():
        label = f"x-{label}".rstrip("-")
    return label[:MAX_BASE_LENGTH].rstrip("-")


class UniqueLabels:
    """Allocator of DNS labels that are stable and unique per key."""

    def __init__(self) -> None:
        self._labels_by_key: dict[str, str] = {}

    def allocate(self, text: str, key: str = "") -> str:
        """Return the label of `key` (default: `text`), deriving it from `text` on first use.

        A label that another key has gets the suffix -2, -3 and so on.
        """
        key = key or text
        if key not in self._labels_by_key:
            base = make_dns_label(text)
            label = make_dns_label(text)
            count = 1
            while label in self._labels_by_key.values():
                count += 1
                label = f"{base}-{count}"
            self._labels_by_key[key] = label
        return self._labels_by_key[key]


def is_label_key(text: str) -> bool:
    """Return whether the text is a valid Kubernetes label key: `[DOMAIN/]NAME`."""
    domain, slash, name = text.rpartition("/")
    if slash and (len(domain) > 253 or not _DOMAIN.match(domain)):
        return False
    return bool(_LABEL_NAME.match(name))


def is_label_value(text: str) -> bool:
    """Return whether the text is a valid Kubernetes label value, which may be empty."""
    return not text or bool(_LABEL_NAME.match(text))


def is_file_key(text: str) -> bool:
    """Return whether the text may be a key of a ConfigMap or Secret."""
    return bool(_FILE_KEY.match(text)) and text not in {".", ".."}


def is_variable_name(text: str) -> bool:
    """Return whether Kubernetes accepts the text as an environment variable's name."""
    return bool(_VARIABLE.match(text)) and not text.startswith("..") and text != "."


def make_file_key(text: str) -> str:
    """Return a valid ConfigMap key from the last 200 sanitized characters, or else "file"."""
    name = re.sub(r"[^-._a-zA-Z0-9]+", "-", text)[-200:].strip(".")
    return name or "file"


def escape_dollars(text: str) -> str:
    """Double the dollar signs if Kubernetes would expand `$(NAME)` or `$$` in the text."""
    return text.replace("$", "$$") if "$(" in text or "$$" in text else text
