"""Paginated registry lists: tags, referrers and repositories.

We request 1,000 entries per page: ghcr.io defaults to 100, and ECR refuses more than 1,000. Quay
always returns 100, and others return all entries at once.
"""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import suppress
from urllib.parse import urlencode

import msgspec

from sampan.errors import DataLoss
from sampan.registry.client import MIRROR_FAILURES, Repository
from sampan.registry.failures import ErrorAnswer
from sampan.registry.transport import read_capped

PAGE_ENTRIES = 1000
MOST_PAGES = 10_000
MOST_BYTES = 128 << 20  # total of all pages


class ListPage(msgspec.Struct, frozen=True):
    """`following` is the next page's URL, or "" if the registry names none."""

    body: bytes
    following: str
    etag: str


class _Tags(msgspec.Struct, frozen=True):
    tags: list[str] | None = None


async def read_pages(
    repository: Repository,
    path: str,
    *,
    scopes: Sequence[str] = (),
    known: Mapping[str, ListPage] | None = None,
) -> AsyncIterator[tuple[str, ListPage]]:
    """Yield (URL, page) for each page; `cached_pages`, by URL, are revalidated by ETag.

    Raises ErrorResponse and Unreachable; DataLoss for a cycle or too many pages, and
    InvalidArgument beyond MAX_LIST_BYTES.
    """
    url = repository.build_url(path)
    left_bytes = MOST_BYTES
    seen = set[str]()
    while url:
        if url in seen or len(seen) == MOST_PAGES:
            raise DataLoss(
                f"the list at {repository.build_url(path)} is still incomplete after {len(seen)} pages"
            )
        seen.add(url)
        page = known.get(url) if known else None
        headers = {"If-None-Match": page.etag} if page else {}
        async with repository.request(
            "GET", url, headers=headers, expect=(200, 304) if page else (200,), scopes=scopes
        ) as response:
            if page is None or response.status == 200:
                body = await read_capped(response, left_bytes)
                page = ListPage(body, "", response.headers.get("ETag", ""))
            if link := response.links.get("next"):
                page = ListPage(page.body, str(link["url"]), page.etag)
        yield url, page
        url = page.following
        left_bytes = left_bytes - len(page.body)


async def list_tags(
    sources: AsyncIterator[Repository],
    *,
    known: Mapping[str, ListPage] | None = None,
    note: Callable[[str, ListPage], None] = lambda *_: None,
) -> list[str]:
    """Return a repository's tags, calling `on_page` per page. Raises as `read_pages` does.

    A mirror may list only its cached tags, so mirrors are queried only if the registry is
    unreachable or rejects the request (other than with 429 or 5xx).
    """
    mirrors: list[Repository] = []
    try:
        async for repository in sources:
            if not repository.endpoint.mirror:
                return await _read_tags(repository, known, note)
            mirrors.append(repository)
    except MIRROR_FAILURES as error:
        is_busy = isinstance(error, ErrorAnswer) and (error.status == 429 or error.status >= 500)
        for mirror in () if is_busy else mirrors:
            with suppress(*MIRROR_FAILURES):
                return await _read_tags(mirror, known, note)
        raise
    raise AssertionError("a domain without endpoints")


async def _read_tags(
    repository: Repository,
    known: Mapping[str, ListPage] | None,
    note: Callable[[str, ListPage], None],
) -> list[str]:
    """Read all pages of tags. After a full page without a next link, continue with `last`."""
    seen_tags: dict[str, None] = {}
    query = urlencode({"n": PAGE_ENTRIES})
    for _ in range(MOST_PAGES):
        before = len(seen_tags)
        tags = list[str]()
        try:
            path = f"tags/list?{query}".removesuffix("?")
            async for url, page in read_pages(repository, path, known=known):
                tags = msgspec.json.decode(page.body, type=_Tags).tags or []
                seen_tags |= dict.fromkeys(tags)
                note(url, page)
        except msgspec.MsgspecError as error:
            host = repository.endpoint.host
            raise DataLoss(f"{host} sent an invalid list of tags: {error}") from error
        except ErrorAnswer as error:
            if error.status not in {400, 405} or not query:
                raise
            query = ""  # the registry has a lower page limit, or doesn't support `last`
            continue
        if len(tags) != PAGE_ENTRIES or len(seen_tags) == before or not query:
            return list(seen_tags)
        query = urlencode({"n": PAGE_ENTRIES, "last": tags[-1]})
    raise DataLoss(f"the list of tags is still incomplete after {MOST_PAGES} pages")
