"""GET /images/search, using the registry's v1 index, the only API that supports search."""

from urllib.parse import urlencode, urlsplit

import msgspec

from sampan.errors import Internal, InvalidArgument, Unsupported
from sampan.registry.auth import format_basic_auth
from sampan.registry.client import Registries
from sampan.registry.failures import Unreachable, read_error
from sampan.registry.keychain import Credentials
from sampan.registry.settings import HUB_DOMAIN, HUB_INDEX, RegistryEndpoint, list_endpoints
from sampan.registry.transport import read_limited
from sampan.wire.filters import Filters, InvalidFilter
from sampan.wire.images import SearchResult

DEFAULT_LIMIT = 25
MAX_LIMIT = 100
_MAX_RESPONSE_BYTES = 4 << 20
FILTERS = ("is-automated", "is-official", "stars")


class SearchUnsupported(Unsupported):
    def __init__(self, *, registry: str) -> None:
        super().__init__(f"registry {registry} can't search: it has no v1 search interface")


class _SearchResponse(msgspec.Struct, frozen=True):
    results: list[dict[str, object]] | None = None


class ImageSearch:
    def __init__(self, *, registries: Registries) -> None:
        self._registries = registries

    async def search(
        self,
        term: str,
        *,
        limit: int = 0,
        filters: Filters | None = None,
        credentials: Credentials,
    ) -> list[SearchResult]:
        """Search the registry that the term names, by default Docker Hub.

        `limit` is 1 to 100, or 0 for 25, and applies before the filters. Unreachable endpoints fall
        back to the next. Raises InvalidArgument, SearchUnsupported, Unreachable.
        """
        filters = filters or Filters()
        filters.check_keys(FILTERS)
        min_stars = max(map(_parse_stars, filters.get("stars")), default=0)
        limit = limit or DEFAULT_LIMIT
        if not 1 <= limit <= MAX_LIMIT:
            raise InvalidArgument(f"limit {limit} is outside the range of [1, {MAX_LIMIT}]")
        domain, query = _split_term(term)
        query_string = urlencode({"q": query, "n": limit})
        failure: Unreachable | None = None
        endpoints = self._list_endpoints(domain)
        while endpoints:
            endpoint = endpoints.pop(0)
            try:
                body = await self._fetch_results(
                    domain, f"{endpoint.base}/v1/search?{query_string}", credentials
                )
            except Unreachable as error:
                failure = error
                endpoints[:0] = await self._registries.list_insecure_fallbacks(endpoint)
                continue
            results = _parse_results(body, endpoint.host)
            return [result for result in results if _matches_filters(result, filters, min_stars)]
        raise failure or Internal("no index to search in")

    def _list_endpoints(self, domain: str) -> list[RegistryEndpoint]:
        """Return Docker Hub's index, or else the registry's endpoints without mirrors."""
        if self._is_docker_hub(domain):
            base = HUB_INDEX.removesuffix("/v1/")
            return [RegistryEndpoint(base, base.removeprefix("https://"))]
        return list_endpoints(self._registries.settings, domain, pull=False)

    def _is_docker_hub(self, domain: str) -> bool:
        """Return whether the domain is Docker Hub's, and no default registry replaces it."""
        return domain == HUB_DOMAIN and not self._registries.settings.default

    async def _fetch_results(self, domain: str, url: str, credentials: Credentials) -> bytes:
        """Fetch a search response's body, with the registry token or else the password.

        A password is sent only where the transport allows it, and never to Docker Hub. Raises
        SearchUnsupported for a 404, and the registry's error for any other status but 200.
        """
        headers = {"X-Docker-Token": "true"}
        transport = self._registries.transport
        if credentials.registry_token:
            headers["Authorization"] = f"Bearer {credentials.registry_token}"
        elif (
            credentials.username
            and transport.is_url_allowed(url)
            and not self._is_docker_hub(domain)
        ):
            headers["Authorization"] = format_basic_auth(credentials)
        async with transport.request("GET", url, headers=headers) as response:
            if response.status == 404:
                raise SearchUnsupported(registry=urlsplit(url).netloc)
            if response.status != 200:
                raise await read_error(response)
            return await read_limited(response, _MAX_RESPONSE_BYTES)


def _split_term(term: str) -> tuple[str, str]:
    """Split a search term into the registry and the words to search for.

    Without a registry, it is Docker Hub, and `library/` is dropped. Raises InvalidArgument for "".
    """
    first, slash, rest = term.partition("/")
    if slash and ("." in first or ":" in first or first == "localhost"):
        return first, rest
    if not term:
        raise InvalidArgument("search term is required")
    return HUB_DOMAIN, term.removeprefix("library/")


def _parse_results(body: bytes, domain: str) -> list[SearchResult]:
    """Parse a search response. Raises SearchUnsupported if it is not in the v1 format."""
    try:
        rows = msgspec.json.decode(body, type=_SearchResponse).results or []
        return [msgspec.convert(row, SearchResult) for row in rows]
    except msgspec.MsgspecError as error:
        raise SearchUnsupported(registry=domain) from error


def _matches_filters(result: SearchResult, filters: Filters, min_stars: int) -> bool:
    """Return whether a result has `min_stars`, and passes `is-official` and `is-automated`."""
    if "is-official" in filters and result.is_official != filters.get_boolean("is-official"):
        return False
    if "is-automated" in filters and result.is_automated != filters.get_boolean("is-automated"):
        return False
    return result.star_count >= min_stars


def _parse_stars(text: str) -> int:
    """Parse the value of a `stars` filter. Raises InvalidFilter unless it is all digits."""
    if not text.isdecimal():
        raise InvalidFilter("stars", text)
    return int(text)
