"""Downloads of builds: ADD of a URL or a repository, and remote contexts.

git.py clones repositories. A URL is fetched with a plain GET (lib/web/download.py), using only
credentials from the URL or the build's client. Files are stored in the build's scratch directory
and removed with it.
"""

import posixpath
from email.utils import parsedate_to_datetime
from pathlib import Path
from urllib.parse import unquote, urlsplit

import aiohttp

from sampan.builder.files.remote_sources import DownloadedFile, digest_file
from sampan.builder.git_url import GitUrl, parse_git_url
from sampan.builder.secrets import ClientSecrets
from sampan.engine.builds.credentials import find_http_authorization
from sampan.engine.builds.git import GitClones
from sampan.engine.builds.source_policy import SourcePolicy
from sampan.errors import InvalidArgument, Unavailable
from sampan.lib.concurrency.workers import Workers
from sampan.lib.ids import random_id
from sampan.lib.web.bodies import read_chunks
from sampan.lib.web.download import open_url
from sampan.lib.web.failures import describe_failure
from sampan.lib.web.url_secrets import redact_credentials

CONNECT_TIMEOUT_S = 30.0
READ_TIMEOUT_S = 300.0


class RemoteFetchError(Unavailable):
    def __init__(self, url: str, reason: str) -> None:
        super().__init__(redact_credentials(f'Get "{url}": {reason}'))


class BadRemoteContext(InvalidArgument):
    def __init__(self, url: str) -> None:
        redacted = redact_credentials(url)
        super().__init__(f"unable to prepare context: {redacted} is neither a URL nor a repository")


class UrlDownloader:
    """Fetches one build's remote sources, using its client's secrets and source policy."""

    def __init__(
        self,
        scratch: Path,
        workers: Workers,
        client_secrets: ClientSecrets | None = None,
        policy: SourcePolicy | None = None,
    ) -> None:
        self._policy = policy
        self._workers = workers
        self._scratch = scratch
        self._client_secrets = client_secrets or ClientSecrets()
        self._clones = GitClones(scratch, workers, self._client_secrets)

    async def download(self, url: str) -> DownloadedFile:
        """Download a URL into the scratch directory; the mtime is its Last-Modified time, or 0.
        Raises InvalidArgument if the URL has no file name, SourceDenied or RemoteFetchError.
        """
        name = unquote(posixpath.basename(urlsplit(url).path))
        if name in {"", ".", ".."} or "/" in name or "\0" in name:
            raise InvalidArgument(f"cannot determine filename from url: {redact_credentials(url)}")
        path = self._scratch / f"download-{random_id()[:12]}"
        modified = await self._fetch_if_allowed(url, path)
        return DownloadedFile(path, name, path.stat().st_size, _parse_time_ns(modified))

    async def clone(self, url: GitUrl, *, keep_git_dir: bool, checksum: str) -> Path:
        """Check the source policy, clone the repository, and return the requested directory.

        A commit that the policy has checked is the default `checksum`. Raises SourceDenied and the
        errors of `GitClones.clone`.
        """
        commits: list[str] = []

        async def resolve_commit() -> str:
            commits.append(await self._clones.find_commit(url))
            return commits[-1]

        if self._policy is not None:
            await self._policy.check_repository(url, resolve_commit)
        if commits:  # pin the commit that the policy checked: the branch may have moved
            checksum = checksum or commits[-1]
        return await self._clones.clone(url, keep_git_dir=keep_git_dir, checksum=checksum)

    async def fetch_context(self, url: str, *, keep_git_dir: bool = False) -> Path:
        """Fetch a remote context; return a repository directory, a tar file or a Dockerfile.

        Raises BadRemoteContext, SourceDenied, and download or clone errors.
        """
        git = parse_git_url(url)
        if git is not None:
            return await self.clone(git, keep_git_dir=keep_git_dir, checksum="")
        if not url.startswith(("http://", "https://")):
            raise BadRemoteContext(url)
        path = self._scratch / f"context-{random_id()[:12]}"
        await self._fetch_if_allowed(url, path)
        return path

    async def _fetch_if_allowed(self, url: str, path: Path) -> str:
        """Download as `_fetch` does, if the policy allows it.

        Raises SourceDenied. If the policy needs the digest, the download precedes the decision, and
        isn't repeated afterwards.
        """
        if self._policy is None:
            return await self._fetch(url, path)
        modified_times: list[str] = []

        async def resolve_digest() -> str:
            modified_times.append(await self._fetch(url, path))
            return await self._workers.run(digest_file, path)

        await self._policy.check_file(url, resolve_digest)
        return modified_times[-1] if modified_times else await self._fetch(url, path)

    async def _fetch(self, url: str, path: Path) -> str:
        """Download a URL to `path`, and return its Last-Modified header or "".

        Authorizes with the client's secret for the host, if any. Raises RemoteFetchError, also for
        a status of 400 or more.
        """
        authorization = await find_http_authorization(self._client_secrets.secrets, url)
        timeout = aiohttp.ClientTimeout(
            total=None, sock_connect=CONNECT_TIMEOUT_S, sock_read=READ_TIMEOUT_S
        )
        try:
            async with open_url(url, timeout, authorization=authorization) as response:
                if response.status >= 400:
                    raise RemoteFetchError(url, f"status {response.status} {response.reason}")
                with path.open("wb") as out:
                    async for chunk in read_chunks(response):
                        await self._workers.run(out.write, chunk)
                return response.headers.get("Last-Modified", "")
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise RemoteFetchError(url, describe_failure(error)) from error


def _parse_time_ns(modified: str) -> int:
    """Parse a Last-Modified header to Unix nanoseconds; return 0 if it is invalid."""
    try:
        return int(parsedate_to_datetime(modified).timestamp()) * 1_000_000_000
    except ValueError:
        return 0
