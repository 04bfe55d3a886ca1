"""Validation of user-supplied git URLs. No I/O except for resolving local paths.

https://host/owner/repo.git    http://...    verified certificates, no credentials in it
ssh://git@host[:port]/path     git@host:path  with the source's deploy key
file:///srv/git/repo.git       only in directories that an administrator allowed
"""

import re
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

from msgspec import Struct

from sampan.errors import InvalidArgument

_SCP_PATTERN = re.compile(r"([A-Za-z0-9][A-Za-z0-9._-]*@)([A-Za-z0-9][A-Za-z0-9.-]*):([^/].*|/.*)")
# Reject hosts that git's HTTP library parses differently (it decodes %xx and has its own IDNA). It
# would otherwise resolve a different name from the one that was checked.
_HOST_PATTERN = re.compile(
    r"[A-Za-z0-9_](?:[A-Za-z0-9._-]*[A-Za-z0-9_])?|[0-9A-Fa-f:.]*:[0-9A-Fa-f:.]*"
)
_DEFAULT_PORTS = {"http": 80, "https": 443, "ssh": 22}
_MAX_URL_LENGTH = 1024


class BadSourceUrl(InvalidArgument):
    pass


class GitRemote(Struct, frozen=True):
    """A checked address: `url` is passed to git; `host` is empty for a local path."""

    url: str
    scheme: str
    host: str = ""
    port: int = 0
    path: str = ""


def parse_remote(text: str, directories: Sequence[Path] = ()) -> GitRemote:
    """Check a git address; file URLs must lie below one of `directories`.

    Raises BadSourceUrl. Rejects passwords, a user name other than for ssh, a query, a fragment and
    an empty path. A file URL's symlinks are resolved, and `user@host:` with a path that starts with
    / or ~ becomes an ssh URL.
    """
    text = text.strip()
    if not text or len(text) > _MAX_URL_LENGTH or not text.isprintable() or " " in text:
        raise BadSourceUrl("the source must be a URL without spaces")
    scp = _SCP_PATTERN.fullmatch(text)
    if scp and "://" not in text:
        path = scp[3] if scp[3].startswith("/") else "/" + scp[3]
        text = f"ssh://{scp[1]}{scp[2]}{path}" if scp[3].startswith(("/", "~")) else text
        return GitRemote(text, "ssh", scp[2], 22, path)
    try:
        parts = urlsplit(text)
        host = parts.hostname or ""
        port = parts.port
    except ValueError as error:
        raise BadSourceUrl(f"the source isn't a URL: {error}") from error
    if parts.scheme == "file":
        if parts.netloc or parts.query or parts.fragment:  # git would treat these as path text
            raise BadSourceUrl("a file URL must have the form file:///path")
        resolved = _resolve_within(unquote(parts.path), directories)
        return GitRemote(f"file://{quote(resolved)}", "file", path=resolved)
    if parts.scheme not in _DEFAULT_PORTS or not _HOST_PATTERN.fullmatch(host):
        raise BadSourceUrl("the source must be an https, ssh or file URL, or git@host:path")
    if parts.password or (parts.scheme != "ssh" and parts.username):
        raise BadSourceUrl(
            "the source mustn't contain credentials", hint="use ssh and its deploy key"
        )
    if (parts.username or "").startswith("-") or parts.query or parts.fragment:
        raise BadSourceUrl("the source must be a plain address, without query or fragment")
    if port == 0 or not parts.path.strip("/"):
        raise BadSourceUrl("the source URL has no repository path")
    return GitRemote(text, parts.scheme, host, port or _DEFAULT_PORTS[parts.scheme], parts.path)


def _resolve_within(path: str, directories: Sequence[Path]) -> str:
    """Resolve symlinks and return the path. Raises BadSourceUrl if it is outside `directories`."""
    resolved = Path(path).resolve() if path.startswith("/") else None
    if resolved is None or not any(
        resolved.is_relative_to(directory.resolve()) for directory in directories
    ):
        raise BadSourceUrl(
            "file URLs are disabled on this hub", hint="an administrator can allow a directory"
        )
    return str(resolved)
