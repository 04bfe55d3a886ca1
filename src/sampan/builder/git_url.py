"""Parse the git URLs of Dockerfiles and clients. Pure.

    https://host/repo.git#branch:dir       git://host/repo     ssh://git@host/repo.git#v1
    git@host:owner/repo.git#:dir           github.com/owner/repo
    https://host/repo.git?branch=v1&subdir=dir&checksum=abc&submodules=false

The fragment holds a ref and a subdirectory, which default to the remote's HEAD and the whole tree.
A branch takes precedence over a tag of the same name unless `tag=` is given. An HTTP URL is a
repository only if its path ends in `.git`.
"""

import re
from urllib.parse import parse_qsl, urlsplit

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.lib.go.gobool import BOOLEANS
from sampan.lib.web.url_secrets import redact_credentials

_SCP_ADDRESS = re.compile(r"[A-Za-z0-9._-]+@[A-Za-z0-9.-]+:(?!/?/).+")
_COMMIT_PREFIX = re.compile(r"[0-9a-f]{7,64}")
_FULL_COMMIT = re.compile(r"[0-9a-f]{40}|[0-9a-f]{64}")
_BARE_HOST = "github.com/"
_BOOLEAN_PARAMETERS = {"fetch-by-commit", "keep-git-dir", "submodules"}  # true if no value
_MTIME_MODES = {"checkout", "commit"}
_QUERY_PARAMETERS = {
    "branch",
    "checksum",
    "commit",
    "mtime",
    "ref",
    "subdir",
    "tag",
} | _BOOLEAN_PARAMETERS


class BadGitSource(InvalidArgument):
    def __init__(self, url: str, reason: str) -> None:
        super().__init__(f"invalid git repository {redact_credentials(url)}: {reason}")


class GitUrl(Struct, frozen=True):
    """A git source. `checksum` is the commit hash, or hash prefix, that `ref` must resolve to.

    With `by_commit`, the commit is fetched by hash and `ref` only names it. `keep_git_dir=None`
    leaves the choice to the caller. `commit_times` sets all file times to the commit time.
    """

    remote: str
    ref: str = ""
    subdir: str = ""
    checksum: str = ""
    by_commit: bool = False
    commit_times: bool = False
    keep_git_dir: bool | None = None
    submodules: bool = True

    @property
    def commit(self) -> str:
        """The hash of the commit to fetch, or "" if the URL does not specify it."""
        return self.checksum if self.by_commit and self.checksum else self.ref * is_commit(self.ref)


def is_commit(ref: str) -> bool:
    """Return whether `ref` looks like a full or abbreviated commit hash."""
    return _COMMIT_PREFIX.fullmatch(ref) is not None


def parse_git_url(text: str) -> GitUrl | None:
    """Parse a git URL; return None for any other text.

    Raises BadGitSource. A bare `github.com/...` address gets `https://`.
    """
    address, _, fragment = text.partition("#")
    if not _is_git_url(address):
        return None
    ref, _, subdir = fragment.partition(":")
    if address.startswith(_BARE_HOST):
        address = f"https://{address}"
    query = ""
    if "://" in address:
        address, _, query = address.partition("?")
    try:
        return check_git_url(_apply_query(GitUrl(address, ref, subdir), query))
    except ValueError as error:
        raise BadGitSource(text, str(error)) from error


def _apply_query(url: GitUrl, query: str) -> GitUrl:
    """Return `url` with the query's options; `tag` and `branch` become full ref names.

    Raises ValueError for unknown, repeated, invalid or conflicting options, and for
    `fetch-by-commit` without a full commit hash.
    """
    parameters: dict[str, str] = {}
    for name, value in parse_qsl(query, keep_blank_values=True):
        if name not in _QUERY_PARAMETERS:
            raise ValueError(f"unknown query {name}")
        if name in parameters or not (value or name in _BOOLEAN_PARAMETERS):
            raise ValueError(f"query {name} must have one value")
        parameters[name] = value
    for name in (_BOOLEAN_PARAMETERS | {"mtime"}) & parameters.keys():
        if parameters[name] not in (_MTIME_MODES if name == "mtime" else {"", *BOOLEANS}):
            raise ValueError(f"invalid {name} value: {parameters[name]}")
    flags = {
        name: BOOLEANS[parameters[name] or "true"]
        for name in _BOOLEAN_PARAMETERS & parameters.keys()
    }
    refs = [url.ref, parameters.get("ref", "")]
    refs += [
        f"{prefix}{parameters[kind].removeprefix(prefix)}"
        for kind, prefix in (("tag", "refs/tags/"), ("branch", "refs/heads/"))
        if kind in parameters
    ]
    result = GitUrl(
        url.remote,
        _require_single_value("ref", refs),
        _require_single_value("subdir", [url.subdir, parameters.get("subdir", "")]),
        parameters.get("checksum") or parameters.get("commit", ""),
        by_commit=flags.get("fetch-by-commit", False),
        commit_times=parameters.get("mtime") == "commit",
        keep_git_dir=flags.get("keep-git-dir"),
        submodules=flags.get("submodules", True),
    )
    if result.by_commit and not _FULL_COMMIT.fullmatch(result.checksum or result.ref):
        raise ValueError("fetch-by-commit needs a full commit hash as checksum")
    return result


def _require_single_value(name: str, values: list[str]) -> str:
    """Return the one value that isn't empty, or "". Raises ValueError for several."""
    distinct = sorted({value for value in values if value})
    if len(distinct) > 1:
        raise ValueError(f"{name} conflicts: {' and '.join(distinct)}")
    return distinct[0] if distinct else ""


def check_git_url(url: GitUrl) -> GitUrl:
    """Return `url` if no part of it can be mistaken for a git option.

    Raises BadGitSource for a leading `-` in the remote or ref, control characters, or whitespace in
    the ref.
    """
    if url.ref.startswith("-") or any(char.isspace() or ord(char) < 0x20 for char in url.ref):
        raise BadGitSource(url.remote, "invalid ref")
    if url.remote.startswith("-") or any(ord(char) < 0x20 for char in url.remote + url.subdir):
        raise BadGitSource(url.remote, "invalid address")
    return url


def _is_git_url(address: str) -> bool:
    """Return whether `address` is git://, ssh://, scp-style, `github.com/` or HTTP with `.git`."""
    if address.startswith(("git://", "ssh://", _BARE_HOST)):
        return True
    if address.startswith(("http://", "https://")):
        return urlsplit(address).path.endswith(".git")
    return _SCP_ADDRESS.fullmatch(address) is not None
