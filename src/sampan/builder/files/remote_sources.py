"""COPY and ADD sources outside the context: heredocs, downloads and git repositories.

Heredocs and downloads form one flat tree, and each repository is a separate directory. Fetched
files are stored in the build's scratch directory and removed with it.
"""

import hashlib
import time
from pathlib import Path
from typing import Protocol

from msgspec import Struct

from sampan.builder.files.directory import DirectoryTree
from sampan.builder.files.virtual_trees import FlatTree
from sampan.builder.git_url import GitUrl, parse_git_url
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.concurrency.workers import Workers
from sampan.lib.tar.reader import TarEntry
from sampan.lib.web.url_secrets import redact_credentials

_HTTP_SCHEMES = ("http://", "https://")


class DownloadMismatch(InvalidArgument):
    def __init__(self, url: str, *, expected: str, actual: str) -> None:
        redacted_url = redact_credentials(url)
        super().__init__(f"digest mismatch for {redacted_url}: {actual}, expected: {expected}")


class BadChecksum(InvalidArgument):
    pass


class DownloadedFile(Struct, frozen=True):
    """A downloaded file. `name` is the last element of the URL's path; `path` may be moved."""

    path: Path
    name: str
    size_bytes: int
    mtime_ns: int


class Downloader(Protocol):
    """Fetches sources that live as long as the build. Failures are SampanErrors."""

    async def download(self, url: str) -> DownloadedFile: ...

    async def clone(self, url: GitUrl, *, keep_git_dir: bool, checksum: str) -> Path:
        """Check out the repository at `url`, and return its directory."""
        ...


class CopySources(Struct, frozen=True, kw_only=True):
    """The sources that one instruction names; `inline` are here-documents, by name."""

    sources: tuple[str, ...]
    inline: tuple[tuple[str, bytes], ...] = ()
    is_add: bool = False
    checksum: str = ""
    keep_git_dir: bool = False


class FetchedSources:
    """After `fetch`, `files` and `repositories` hold fetched sources and `local` the rest."""

    def __init__(self, request: CopySources, downloader: Downloader, workers: Workers) -> None:
        self._request = request
        self._downloader = downloader
        self._workers = workers
        self.files = FlatTree()
        self.repositories: list[DirectoryTree] = []
        self.downloads: set[str] = set()
        self.local: list[str] = []

    async def fetch(self) -> None:
        """Add the heredocs, then download and clone the remote sources in order.

        Call it once. Raises InvalidArgument, DownloadMismatch, BadChecksum.
        """
        request = self._request
        for name, content in request.inline:
            size = len(content)
            now_ns = time.time_ns()
            self.files.add(TarEntry(name=name, size_bytes=size, mtime_ns=now_ns), content)
        if request.checksum:
            self._validate_checksum()
        for source in request.sources:
            await self._fetch_one(source)

    async def _fetch_one(self, source: str) -> None:
        """Clone or download a remote source of ADD; list any other source as local.

        Fetch errors other than DownloadMismatch are raised as InvalidArgument ("ADD failed").
        """
        request = self._request
        git = parse_git_url(source) if request.is_add else None
        try:
            if git is not None:
                path = await self._downloader.clone(
                    git, keep_git_dir=request.keep_git_dir, checksum=request.checksum
                )
                self.repositories.append(DirectoryTree(path))
            elif request.is_add and source.startswith(_HTTP_SCHEMES):
                await self._download(source)
            else:
                self.local.append(source)
        except DownloadMismatch:
            raise
        except SampanError as error:
            raise InvalidArgument(f"ADD failed: {error.message}") from error

    async def _download(self, url: str) -> None:
        """Download a URL, and add it to `files` with mode 0600 and to `downloads`.

        Raises DownloadMismatch if it does not match the request's checksum.
        """
        download = await self._downloader.download(url)
        if self._request.checksum:
            digest = await self._workers.run(digest_file, download.path)
            if digest != self._request.checksum:
                raise DownloadMismatch(url, expected=self._request.checksum, actual=digest)
        entry = TarEntry(
            name=download.name,
            mode=0o600,
            size_bytes=download.size_bytes,
            mtime_ns=download.mtime_ns,
        )
        self.files.add(entry, download.path)
        self.downloads.add(download.name)

    def _validate_checksum(self) -> None:
        """Raise BadChecksum unless `--checksum` is well-formed and has one remote source."""
        request = self._request
        if len(request.sources) + len(request.inline) != 1:
            raise BadChecksum("checksum can't be specified for multiple sources")
        source = request.sources[0] if request.sources else ""
        if parse_git_url(source) is not None:
            if request.checksum.strip("0123456789abcdefABCDEF"):
                raise BadChecksum(f"invalid checksum for a git repository: {request.checksum}")
            return
        if not source.startswith(_HTTP_SCHEMES):
            raise BadChecksum("checksum requires HTTP(S) or Git sources")
        algorithm, _, digits = request.checksum.partition(":")
        if algorithm != "sha256" or len(digits) != 64 or digits.strip("0123456789abcdef"):
            raise BadChecksum(f"invalid checksum digest format: {request.checksum}")


def digest_file(path: Path) -> str:
    """Return the digest of a file's content as `sha256:HEX`."""
    with path.open("rb") as source:
        return f"sha256:{hashlib.file_digest(source, 'sha256').hexdigest()}"
