"""Query registries for their newest releases with as few requests as possible.

A digest costs one HEAD request, which Docker Hub doesn't count as a pull. Tag lists are requested
with the last response's ETag. If a registry still responds 429 after the usual retries, requests
stop for its Retry-After time, or else back off exponentially.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from msgspec import Struct

from sampan.errors import InvalidArgument, Unavailable
from sampan.oci.digest import Digest
from sampan.oci.reference import Reference
from sampan.registry import keychain
from sampan.registry.client import MIRROR_ERRORS, PULL_ACTIONS, Registries
from sampan.registry.failures import ErrorResponse
from sampan.registry.keychain import Credentials
from sampan.registry.pagination import ListPage, list_tags
from sampan.registry.resolver import fetch_manifest, head_manifest, translate_registry_error

RESPONSE_TIMEOUT_S = 180.0  # for a digest or one page of tags, including the delays between retries
INITIAL_BACKOFF_S = 60.0  # after a 429 without Retry-After; doubled up to MAX_BACKOFF_S
MAX_BACKOFF_S = 3600.0
MAX_RETRY_AFTER_S = 86400.0


class _Backoff(Struct, frozen=True):
    end_s: float = 0.0
    length_s: float = 0.0


class ReleaseFetcher:
    def __init__(self, registries: Registries, clock: Callable[[], float] = time.monotonic) -> None:
        self._registries = registries
        self._clock = clock
        self._backoffs: dict[str, _Backoff] = {}  # by domain
        self._pages: dict[str, dict[str, ListPage]] = {}  # by repository and URL

    async def fetch_digest(self, reference: Reference, credentials: Credentials) -> Digest:
        """Return the digest that the reference's tag has now, at the first mirror that has it.

        Falls back to GET if HEAD gives no digest. Raises Unavailable during a backoff or on a
        timeout, and the registry's errors.
        """
        tag = reference.tag or ""
        async with self._guard_request(reference):
            sources = self._registries.iter_repositories(
                reference, credentials, actions=PULL_ACTIONS
            )
            async for repository in sources:
                try:
                    digest = await head_manifest(repository, tag, strict=True)
                    return digest or (await fetch_manifest(repository, tag)).descriptor.digest
                except MIRROR_ERRORS:
                    if not repository.endpoint.mirror:
                        raise
        raise AssertionError("a domain without endpoints")

    async def fetch_tags(self, reference: Reference, credentials: Credentials) -> list[str]:
        """Return all tags of the reference's repository, and cache the pages that have an ETag.

        The timeout applies to each page. Raises as `fetch_digest` does.
        """
        pages: dict[str, ListPage] = {}

        def on_page(url: str, page: ListPage) -> None:
            timeout.reschedule(asyncio.get_running_loop().time() + RESPONSE_TIMEOUT_S)
            if page.etag:
                pages[url] = page

        async with self._guard_request(reference) as timeout:
            sources = self._registries.iter_repositories(
                reference, credentials, actions=PULL_ACTIONS
            )
            tags = await list_tags(
                sources, cached_pages=self._pages.get(reference.name), on_page=on_page
            )
        self._pages[reference.name] = pages
        return tags

    @asynccontextmanager
    async def _guard_request(self, reference: Reference) -> AsyncIterator[asyncio.Timeout]:
        """Translate registry errors, and start a backoff after a 429 response.

        Raises Unavailable during a backoff or after `RESPONSE_TIMEOUT_S`.
        """
        domain = reference.domain
        remaining_s = self._backoffs.get(domain, _Backoff()).end_s - self._clock()
        if remaining_s > 0:
            raise Unavailable(
                f"{domain} is rate limiting requests: retrying in {remaining_s:.0f} s"
            )
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_S) as timeout:
                yield timeout
        except TimeoutError:
            raise Unavailable(f"{domain} didn't answer within {RESPONSE_TIMEOUT_S:.0f} s") from None
        except ErrorResponse as error:
            self.record_rate_limit(domain, error)
            raise translate_registry_error(error, reference) from error

    def record_rate_limit(self, domain: str, error: ErrorResponse) -> None:
        """Back off from a registry if it responded with 429, unless a backoff is in effect."""
        now_s = self._clock()
        last = self._backoffs.get(domain, _Backoff())
        if error.status != 429 or now_s < last.end_s:
            return
        backoff_s = INITIAL_BACKOFF_S
        if now_s - last.end_s < 2 * MAX_BACKOFF_S:  # rate limited again soon after the last backoff
            backoff_s = max(backoff_s, min(2 * last.length_s, MAX_BACKOFF_S))
        backoff_s = min(error.retry_after_s or backoff_s, MAX_RETRY_AFTER_S)
        self._backoffs[domain] = _Backoff(now_s + backoff_s, backoff_s)


def read_credentials(file: Path, domain: str) -> Credentials:
    """Return a registry's login from a client's config.json; anonymous without one.

    Blocks. Raises InvalidArgument if the file is unreadable or malformed.
    """
    try:
        return keychain.select_credentials(keychain.parse_config_file(file.read_bytes()), domain)
    except FileNotFoundError:
        return keychain.ANONYMOUS
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"cannot read the logins in {file}: {error}") from error
