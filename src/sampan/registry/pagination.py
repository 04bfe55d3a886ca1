"""Paginated registry lists: tags, referrers and repositories.

We request 1,000 entries per page: ghcr.io defaults to 100, and ECR refuses more than 1,000. Quay
always returns 100, and others return all entries at once.
"""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import suppress
from urllib.parse import urlencode

import msgspec

from sampan.errors import DataLoss
from sampan.registry.client import MIRROR_ERRORS, Repository
from sampan.registry.failures import ErrorResponse
from sampan.registry.transport import read_limited

PAGE_SIZE = 1000
MAX_PAGES = 10_000
MAX_LIST_BYTES = 128 << 20  # total of all pages


class ListPage(msgspec.Struct, frozen=True):
    """`next_url` is the next page's URL, or "" if the registry names none."""

    body: bytes
    next_url: str
    etag: str


class _TagList(msgspec.Struct, frozen=True):
    tags: list[str] | None = None


async def read_pages(
    repository: Repository,
    path: str,
    *,
    scopes: Sequence[str] = (),
    cached_pages: Mapping[str, ListPage] | None = None,
) -> AsyncIterator[tuple[str, ListPage]]:
    """Yield (URL, page) for each page; `cached_pages`, by URL, are revalidated by ETag.

    Raises ErrorResponse and Unreachable; DataLoss for a cycle or too many pages, and
    InvalidArgument beyond MAX_LIST_BYTES.
    """
    url = repository.build_url(path)
    remaining_bytes = MAX_LIST_BYTES
    seen = set[str]()
    while url:
        if url in seen or len(seen) == MAX_PAGES:
            raise DataLoss(
                f"the list at {repository.build_url(path)} is still incomplete "
                f"after {len(seen)} pages"
            )
        seen.add(url)
        page = cached_pages.get(url) if cached_pages else None
        headers = {"If-None-Match": page.etag} if page else {}
        async with repository.request(
            "GET", url, headers=headers, expect=(200, 304) if page else (200,), scopes=scopes
        ) as response:
            if page is None or response.status == 200:
                body = await read_limited(response, remaining_bytes)
                page = ListPage(body, "", response.headers.get("ETag", ""))
            if link := response.links.get("next"):
                page = ListPage(page.body, str(link["url"]), page.etag)
        yield url, page
        url = page.next_url
        remaining_bytes = remaining_bytes - len(page.body)


async def list_tags(
    sources: AsyncIterator[Repository],
    *,
    cached_pages: Mapping[str, ListPage] | None = None,
    on_page: Callable[[str, ListPage], None] = lambda *_: None,
) -> list[str]:
    """Return a repository's tags, calling `on_page` per page. Raises as `read_pages` does.

    A mirror may list only its cached tags, so mirrors are queried only if the registry is
    unreachable or rejects the request (other than with 429 or 5xx).
    """
    mirrors: list[Repository] = []
    try:
        async for repository in sources:
            if not repository.endpoint.mirror:
                return await _read_tags(repository, cached_pages, on_page)
            mirrors.append(repository)
    except MIRROR_ERRORS as error:
        is_busy = isinstance(error, ErrorResponse) and (error.status == 429 or error.status >= 500)
        for mirror in () if is_busy else mirrors:
            with suppress(*MIRROR_ERRORS):
                return await _read_tags(mirror, cached_pages, on_page)
        raise
    raise AssertionError("a domain without endpoints")


async def _read_tags(
    repository: Repository,
    cached_pages: Mapping[str, ListPage] | None,
    on_page: Callable[[str, ListPage], None],
) -> list[str]:
    """Read all pages of tags, without duplicates, calling `on_page` for each.

    After a full page without a next link, continues with `last`. After 400 or 405, starts again
    without paging parameters. Raises DataLoss for an invalid or endless list.
    """
    seen_tags: dict[str, None] = {}
    query = urlencode({"n": PAGE_SIZE})
    for _ in range(MAX_PAGES):
        previous_count = len(seen_tags)
        tags = list[str]()
        try:
            path = f"tags/list?{query}".removesuffix("?")
            async for url, page in read_pages(repository, path, cached_pages=cached_pages):
                tags = msgspec.json.decode(page.body, type=_TagList).tags or []
                seen_tags |= dict.fromkeys(tags)
                on_page(url, page)
        except msgspec.MsgspecError as error:
            host = repository.endpoint.host
            raise DataLoss(f"{host} sent an invalid list of tags: {error}") from error
        except ErrorResponse as error:
            if error.status not in {400, 405} or not query:
                raise
            query = ""  # the registry has a lower page limit, or doesn't support `last`
            continue
        if len(tags) != PAGE_SIZE or len(seen_tags) == previous_count or not query:
            return list(seen_tags)
        query = urlencode({"n": PAGE_SIZE, "last": tags[-1]})
    raise DataLoss(f"the list of tags is still incomplete after {MAX_PAGES} pages")
