"""Redact credentials in URLs before text is shown, logged or stored. Pure.

    failed to fetch remote https://ann:secret@host/x.git    ->    https://xxxxx:xxxxx@host/x.git

As in BuildKit, the user name is also redacted, because it is often a token.
"""

import re

_MASK = "xxxxx"
# Matches up to the last @ of the authority, which ends at the first slash, ? or #.
_URL_USERINFO = re.compile(r"(?i)\b([a-z][a-z0-9+.-]{0,31}://)([^\s/?#\"'<>]*)@")


def redact_credentials(text: str) -> str:
    """Mask the user name and password of every URL in `text`."""
    return _URL_USERINFO.sub(_mask_userinfo, text)


def redact_address(address: str) -> str:
    """Mask the user name and password of one address, with or without a scheme."""
    if "://" in address:
        return redact_credentials(address)
    return redact_credentials(f"http://{address}").removeprefix("http://")


def _mask_userinfo(match: re.Match[str]) -> str:
    """Return the matched start of a URL with its user name and password masked."""
    name, colon, _ = match[2].partition(":")
    return f"{match[1]}{_MASK if name else ''}{colon}{_MASK if colon else ''}@"
