"""Requests to one repository at a registry: discovery, authorization, retries.

`Registries` is the daemon's single entry point to registries. For a reference it yields the
`Repository`s to try, in order: mirrors before the registry, and TLS before plain HTTP where that is
allowed. A host without an HTTP response is skipped; if none responds, the last error is raised. A
host's challenges are discovered at `/v2/` and cached for a few minutes; if a request with cached
challenges fails, they are discovered again.

    401               one retry with a fresh token for the demanded scopes
    401 elsewhere     after a redirect or link to another host: one retry with an anonymous token
    408, 429, 5xx,    retried (failures.py) up to `max_attempts`; pass `retry=False` if the body
    no response       can't be sent again
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import cached_property, partial

import aiohttp
from msgspec import Struct
from msgspec.structs import replace
from yarl import URL

from sampan.errors import DataLoss, InvalidArgument, SampanError
from sampan.lib.web.download import is_same_origin
from sampan.oci.reference import Reference
from sampan.registry.auth import (
    Authorizer,
    Challenge,
    add_challenge_scopes,
    format_repository_scope,
    read_challenges,
)
from sampan.registry.failures import (
    ErrorResponse,
    NoBasicCredentials,
    Unreachable,
    is_temporary,
    read_error,
    sleep_backoff,
)
from sampan.registry.keychain import ANONYMOUS, Credentials
from sampan.registry.settings import (
    RegistryEndpoint,
    RegistrySettings,
    get_registry_host,
    list_endpoints,
)
from sampan.registry.transport import READ_TIMEOUT_S, Body, Transport, resolve_location

PULL_ACTIONS = "pull"
PUSH_ACTIONS = "pull,push"
MIRROR_ERRORS = (ErrorResponse, Unreachable, NoBasicCredentials, DataLoss)  # try the next source

DISCOVERY_TTL_S = 300.0
# Response timeouts. Some registries copy and hash a whole layer at the end of an upload, and
# pull-through caches fetch the image first. Docker has no timeout.
_RESPONSE_TIMEOUTS_S = {"HEAD": 600.0, "GET": 600.0, "POST": 3600.0, "PATCH": 3600.0, "PUT": 3600.0}


class DiscoveryResult(Struct, frozen=True):
    """The challenges of an endpoint's `/v2/`, and when they expire from the cache."""

    challenges: tuple[Challenge, ...]
    expires_s: float


class Registries:
    """The registry client, one per daemon. `close` closes its connections."""

    def __init__(
        self, settings: RegistrySettings, *, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self.transport = Transport(settings)
        self.authorizer = Authorizer(self.transport, clock=clock)
        self._clock = clock
        self._discovery_cache: dict[str, DiscoveryResult] = {}

    @property
    def settings(self) -> RegistrySettings:
        return self.transport.settings

    def reconfigure(self, settings: RegistrySettings) -> None:
        """Apply new settings after a reload, and clear the discovery cache."""
        self.transport.reconfigure(settings)
        self._discovery_cache.clear()

    async def close(self) -> None:
        await self.transport.close()

    @asynccontextmanager
    async def allow_insecure(self, domain: str) -> AsyncIterator["Registries"]:
        """Yield a temporary client that treats `domain` as insecure; `self` if it is ""."""
        if not domain:
            yield self
            return
        insecure = (*self.settings.insecure, get_registry_host(self.settings, domain))
        client = Registries(replace(self.settings, insecure=insecure), clock=self._clock)
        try:
            yield client
        finally:
            await client.close()

    async def discover(self, endpoint: RegistryEndpoint) -> tuple[Challenge, ...]:
        """Return an endpoint's challenges, cached for five minutes; empty if it has none.

        Requests `/v2/`; any status other than 401 means no challenges. Raises Unreachable.
        """
        cached = self._discovery_cache.get(endpoint.base)
        if cached is None or not self.is_discovery_cached(endpoint):
            async with self.transport.request("GET", f"{endpoint.base}/v2/") as response:
                challenges = read_challenges(response)
            cached = DiscoveryResult(challenges, self._clock() + DISCOVERY_TTL_S)
            self._discovery_cache[endpoint.base] = cached
        return cached.challenges

    def is_discovery_cached(self, endpoint: RegistryEndpoint) -> bool:
        """Return whether the endpoint's discovery result is cached and not yet expired."""
        cached = self._discovery_cache.get(endpoint.base)
        return cached is not None and cached.expires_s >= self._clock()

    async def rediscover(
        self, endpoint: RegistryEndpoint
    ) -> tuple[RegistryEndpoint, tuple[Challenge, ...]]:
        """Discard a host's cached challenges and discover them again.

        Falls back to plain HTTP if allowed. Returns the endpoint that responded and its challenges.
        Raises Unreachable.
        """
        endpoints = [endpoint]
        if not endpoint.mirror:
            endpoints = list_endpoints(self.settings, endpoint.host, pull=False)
        for candidate in endpoints:
            self._discovery_cache.pop(candidate.base, None)
        for candidate in endpoints[:-1]:
            with suppress(Unreachable):
                return candidate, await self.discover(candidate)
        return endpoints[-1], await self.discover(endpoints[-1])

    async def list_insecure_fallbacks(self, endpoint: RegistryEndpoint) -> list[RegistryEndpoint]:
        """After a TLS failure, mark a host in an insecure network as insecure.

        Returns the additional endpoints to try, or none if nothing changed.
        """
        if endpoint.insecure or not await self.transport.detect_insecure(endpoint.host):
            return []
        if endpoint.mirror:
            return [replace(endpoint, insecure=True)]
        return list_endpoints(self.settings, endpoint.host, pull=False)

    async def iter_repositories(
        self,
        reference: Reference,
        credentials: Credentials,
        *,
        actions: str,
        skip_mirrors: Collection[str] = (),
    ) -> AsyncIterator["Repository"]:
        """Yield the repository at each endpoint that responds, mirrors first.

        `skip_mirrors` has base URLs to leave out. Mirrors get no credentials. Once a host has
        responded over TLS, its HTTP endpoint is skipped. Raises Unreachable if the registry itself
        doesn't respond.
        """
        failure: SampanError | None = None
        responded: set[str] = set()
        pending = list_endpoints(self.settings, reference.domain, pull=actions == PULL_ACTIONS)
        while pending:
            endpoint = pending.pop(0)
            if endpoint.base in skip_mirrors if endpoint.mirror else endpoint.host in responded:
                continue
            may_be_stale = self.is_discovery_cached(endpoint)
            try:
                challenges = await self.discover(endpoint)
            except (Unreachable, ErrorResponse, InvalidArgument) as error:
                if not (endpoint.mirror or isinstance(error, Unreachable)):
                    raise
                failure = error
                pending[:0] = await self.list_insecure_fallbacks(endpoint)
                continue
            if not endpoint.mirror:
                responded.add(endpoint.host)
            endpoint_credentials = ANONYMOUS if endpoint.mirror else credentials
            yield Repository(
                self,
                endpoint,
                reference.path,
                credentials=endpoint_credentials,
                actions=actions,
                challenges=challenges,
                may_be_stale=may_be_stale,
            )
        if failure is not None and not responded:
            raise failure

    async def open_repository(
        self, reference: Reference, credentials: Credentials, *, actions: str
    ) -> "Repository":
        """Return the repository at the first endpoint that responds. Raises Unreachable."""
        async for repository in self.iter_repositories(reference, credentials, actions=actions):
            return repository
        raise AssertionError("a domain without endpoints")


class Repository:
    """A repository at one endpoint, with the credentials of one pull or push."""

    _max_downloads = RegistrySettings().max_downloads

    def __init__(
        self,
        registries: Registries,
        endpoint: RegistryEndpoint,
        name: str,
        *,
        credentials: Credentials,
        actions: str,
        challenges: Sequence[Challenge],
        may_be_stale: bool = False,
    ) -> None:
        """`may_be_stale` means that the endpoint and challenges came from the cache."""
        self._registries = registries
        self.endpoint = endpoint
        self.name = name
        self._credentials = credentials
        self._scopes: tuple[str, ...] = (format_repository_scope(name, actions),)
        self._challenges = tuple(challenges)
        self._may_be_stale = may_be_stale
        self._renew_lock = asyncio.Lock()
        self._renewals = 0
        self._max_downloads = registries.settings.max_downloads

    @cached_property
    def download_slots(self) -> asyncio.Semaphore:
        return asyncio.Semaphore(self._max_downloads)

    @property
    def max_attempts(self) -> int:
        return self._registries.settings.max_attempts

    def build_url(self, path: str) -> str:
        """Return the URL of a path relative to the repository, or of an absolute path or URL."""
        if path.startswith(("http://", "https://")):
            return resolve_location(self.endpoint.base, path)
        if path.startswith("/"):
            return f"{self.endpoint.base}{path}"
        return f"{self.endpoint.base}/v2/{self.name}/{path}"

    @asynccontextmanager
    async def request(
        self,
        method: str,
        path: str,
        *,
        headers: Mapping[str, str] | None = None,
        body: Body = None,
        expect: Collection[int] = (200,),
        scopes: Sequence[str] = (),
        retry: bool = True,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a request with authorization and retries; yield the response.

        Raises ErrorResponse for a status not in `expect`, Unreachable and NoBasicCredentials.
        """
        request = _Request(
            method, path, dict(headers or {}), body, frozenset(expect), tuple(scopes)
        )
        async with AsyncExitStack() as stack:
            yield await self._send_with_retries(stack, request, self.max_attempts if retry else 1)

    async def _send_with_retries(
        self, stack: AsyncExitStack, request: "_Request", attempts: int
    ) -> aiohttp.ClientResponse:
        """Send the request up to `attempts` times, with backoff, until its status is expected.

        Retries Unreachable and temporary errors, except a mirror's 500. Raises the last error.
        """
        for attempt in range(1, attempts + 1):
            try:
                response = await self._send_with_renewal(stack, request)
            except Unreachable:
                if attempt == attempts:
                    raise
                await sleep_backoff(attempt)
                continue
            if response.status in request.expect:
                return response
            error = await read_error(response)
            # some mirrors report a cache miss as 500
            is_miss = self.endpoint.mirror and error.status == 500
            if attempt == attempts or is_miss or not is_temporary(error):
                raise error
            response.release()
            await sleep_backoff(attempt, error)
        raise AssertionError("no attempt was made")

    async def _send_with_renewal(
        self, stack: AsyncExitStack, request: "_Request"
    ) -> aiohttp.ClientResponse:
        """Send the request; on failure, retry once if cached discovery results were stale."""
        renewals = self._renewals
        try:
            return await self._send(stack, request)
        except (Unreachable, ErrorResponse, NoBasicCredentials):
            if not await self._renew_discovery(renewals):
                raise
        return await self._send(stack, request)

    async def _renew_discovery(self, seen_renewals: int) -> bool:
        """Refresh cached challenges, once; return whether they changed since `seen_renewals`."""
        async with self._renew_lock:
            if self._may_be_stale:
                self._may_be_stale = False
                previous = self.endpoint.base, self._challenges
                self.endpoint, self._challenges = await self._registries.rediscover(self.endpoint)
                self._renewals += previous != (self.endpoint.base, self._challenges)
            return self._renewals > seen_renewals

    async def _send(self, stack: AsyncExitStack, request: "_Request") -> aiohttp.ClientResponse:
        """Send the request with authorization, and once more with a fresh token after a 401.

        Other origins get only anonymous tokens. New challenges and scopes are kept for later
        requests.
        """
        url = self.build_url(request.path)
        scopes = (*self._scopes, *request.scopes)
        is_registry = self._is_registry_url(url)
        authorize = partial(self._registries.authorizer.build_header, request=(request.method, url))
        authorization = None
        if is_registry:
            authorization = await authorize(
                self._challenges, scopes=scopes, credentials=self._credentials
            )
        response = await self._send_once(stack, request, url, authorization)
        if response.status != 401:
            return response
        challenges = read_challenges(response)
        is_registry = is_registry and is_same_origin(response.url, URL(url))
        offered = (challenges or self._challenges) if is_registry else challenges
        has_bearer = any(challenge.scheme == "bearer" for challenge in offered)
        if not has_bearer and (authorization or not is_registry):
            return response  # the same name and password again won't help
        response.release()
        if not is_registry:
            scopes = add_challenge_scopes((), challenges) or scopes
            authorization = await authorize(challenges, scopes=scopes, credentials=ANONYMOUS)
            return await self._send_once(stack, request, str(response.url), authorization)
        self._challenges = offered
        scopes = add_challenge_scopes(scopes, challenges)
        authorization = await authorize(
            offered, scopes=scopes, credentials=self._credentials, fresh=True
        )
        response = await self._send_once(stack, request, url, authorization)
        if response.ok and not request.scopes:
            self._scopes = scopes
        return response

    async def _send_once(
        self, stack: AsyncExitStack, request: "_Request", url: str, authorization: str | None
    ) -> aiohttp.ClientResponse:
        """Send the request once, and return the response, which stays open until `stack` closes.

        Any response clears `_may_be_stale`. Raises Unreachable.
        """
        headers = request.headers | ({"Authorization": authorization} if authorization else {})
        response = await stack.enter_async_context(
            self._registries.transport.request(
                request.method,
                url,
                headers=headers,
                body=request.body,
                response_timeout_s=self._choose_timeout_s(request.method),
            )
        )
        self._may_be_stale = False
        return response

    def _choose_timeout_s(self, method: str) -> float:
        """Return the timeout for response headers: 10 minutes for reads, an hour for uploads.

        Mirrors and other methods get `READ_TIMEOUT_S`.
        """
        if self.endpoint.mirror:
            return READ_TIMEOUT_S
        return _RESPONSE_TIMEOUTS_S.get(method, READ_TIMEOUT_S)

    def _is_registry_url(self, url: str) -> bool:
        """Return whether a URL belongs to the endpoint; only those get credentials."""
        return url.startswith(f"{self.endpoint.base}/")


class _Request(Struct, frozen=True):
    """The parameters of a request, which may be sent several times."""

    method: str
    path: str
    headers: dict[str, str]
    body: Body
    expect: frozenset[int]
    scopes: tuple[str, ...]


def is_missing(error: ErrorResponse) -> bool:
    """Return whether the error is a 404, or has a code for an unknown name, manifest or blob."""
    return error.status == 404 or error.has_code(
        "MANIFEST_UNKNOWN", "NAME_UNKNOWN", "BLOB_UNKNOWN", "NOT_FOUND"
    )
