"""Ask registries for their newest releases, as cheaply as they allow.

A digest costs one HEAD request, which Docker Hub doesn't count as a pull. Lists of tags are asked
for with the ETag of the last answer. Nothing is retried, and a registry that answered 429 isn't
asked again for as long as it demands.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TypeVar

import msgspec

from sampan.errors import DataLoss, InvalidArgument, Unavailable
from sampan.oci import mediatypes
from sampan.oci.digest import Digest, parse_digest
from sampan.oci.reference import Reference
from sampan.registry import keychain
from sampan.registry.client import PULL, Registries, Repository
from sampan.registry.failures import ErrorAnswer
from sampan.registry.keychain import Credentials
from sampan.registry.resolver import MAX_MANIFEST_BYTES, MIRROR_FAILURES, fetch_manifest, translate
from sampan.registry.transport import read_capped

ANSWER_S = 60.0
PAUSE_S = 3600.0  # after a 429 without Retry-After
LONGEST_PAUSE_S = 86400.0
MOST_PAGES = 1000

Answer = TypeVar("Answer")


class _TagPage(msgspec.Struct):
    tags: list[str] | None = None


class Releases:
    def __init__(self, registries: Registries) -> None:
        self._registries = registries
        self._paused_until_s: dict[str, float] = {}  # by domain
        self._pages: dict[str, tuple[str, list[str], str]] = {}  # by URL: ETag, tags, next page

    async def fetch_digest(self, reference: Reference, credentials: Credentials) -> Digest:
        """Return the digest that the reference's tag has now."""

        async def fetch(repository: Repository) -> Digest:
            path, headers = f"manifests/{reference.tag}", {"Accept": ", ".join(mediatypes.ACCEPTED)}
            async with repository.request("HEAD", path, headers=headers, retry=False) as response:
                if digest := response.headers.get("Docker-Content-Digest"):
                    return parse_digest(digest)
            return (await fetch_manifest(repository, reference.tag or "")).descriptor.digest

        return await self._ask(reference, credentials, fetch)

    async def fetch_tags(self, reference: Reference, credentials: Credentials) -> list[str]:
        return await self._ask(reference, credentials, self._fetch_pages)

    async def _fetch_pages(self, repository: Repository) -> list[str]:
        found: list[str] = []
        url = repository.url("tags/list")
        for _ in range(MOST_PAGES):
            etag, tags, following = self._pages.get(url, ("", [], ""))
            headers = {"If-None-Match": etag} if etag else {}
            async with repository.request(
                "GET", url, headers=headers, expect=(200, 304), retry=False
            ) as response:
                link = response.links.get("next")
                if response.status == 200:
                    body = await read_capped(response, MAX_MANIFEST_BYTES)
                    tags, following = msgspec.json.decode(body, type=_TagPage).tags or [], ""
                following = str(link["url"]) if link else following
                if etag := response.headers.get("ETag", ""):
                    self._pages[url] = etag, tags, following
            found += tags
            if not (url := following):
                return found
        raise DataLoss(f"the list of tags has more than {MOST_PAGES} pages")

    async def _ask(
        self,
        reference: Reference,
        credentials: Credentials,
        fetch: Callable[[Repository], Awaitable[Answer]],
    ) -> Answer:
        """Return the answer of the first mirror that has one, or of the registry."""
        domain = reference.domain
        if (left_s := self._paused_until_s.get(domain, 0.0) - time.monotonic()) > 0:
            raise Unavailable(f"{domain} limits requests: it is asked again in {left_s:.0f} s")
        sources = self._registries.repositories(reference, credentials, actions=PULL)
        try:
            async with asyncio.timeout(ANSWER_S):
                async for repository in sources:
                    try:
                        return await fetch(repository)
                    except MIRROR_FAILURES:
                        if not repository.endpoint.mirror:
                            raise
        except TimeoutError:
            raise Unavailable(f"{domain} didn't answer within {ANSWER_S:.0f} s") from None
        except msgspec.MsgspecError as error:
            raise DataLoss(f"{domain} sent an invalid list of tags: {error}") from error
        except ErrorAnswer as error:
            self.note_refusal(domain, error)
            raise translate(error, reference) from error
        raise AssertionError("a domain without endpoints")

    def note_refusal(self, domain: str, error: ErrorAnswer) -> None:
        """Pause requests to a registry if its answer was 429."""
        if error.status == 429:
            pause_s = min(error.retry_after_s or PAUSE_S, LONGEST_PAUSE_S)
            self._paused_until_s[domain] = time.monotonic() + pause_s


def read_credentials(file: Path, domain: str) -> Credentials:
    """Return a registry's login from a client's config.json; anonymous without one. Blocks."""
    try:
        return keychain.for_domain(keychain.from_config_file(file.read_bytes()), domain)
    except FileNotFoundError:
        return keychain.ANONYMOUS
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"cannot read the logins in {file}: {error}") from error
