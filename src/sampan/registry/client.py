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
    add_demanded_scopes,
    read_challenges,
    repository_scope,
)
from sampan.registry.failures import (
    ErrorAnswer,
    NoBasicCredentials,
    Unreachable,
    is_temporary,
    pause,
    read_error,
)
from sampan.registry.keychain import ANONYMOUS, Credentials
from sampan.registry.settings import (
    RegistryEndpoint,
    RegistrySettings,
    list_endpoints,
    registry_host,
)
from sampan.registry.transport import SILENCE_S, Body, Transport, resolve_location

PULL = "pull"
PUSH = "pull,push"
MIRROR_FAILURES = (ErrorAnswer, Unreachable, NoBasicCredentials, DataLoss)  # try the next source

DISCOVERY_LIFETIME_S = 300.0
# Response timeouts. Some registries copy and hash a whole layer at the end of an upload, and
# pull-through caches fetch the image first. Docker has no timeout.
_PATIENCE_S = {"HEAD": 600.0, "GET": 600.0, "POST": 3600.0, "PATCH": 3600.0, "PUT": 3600.0}


class Discovered(Struct, frozen=True):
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
        self._discovered: dict[str, Discovered] = {}

    @property
    def settings(self) -> RegistrySettings:
        return self.transport.settings

    def reconfigure(self, settings: RegistrySettings) -> None:
        """Apply new settings after a reload, and clear the discovery cache."""
        self.transport.reconfigure(settings)
        self._discovered.clear()

    async def close(self) -> None:
        await self.transport.close()

    @asynccontextmanager
    async def trusting(self, domain: str) -> AsyncIterator["Registries"]:
        """Yield a temporary client that treats `domain` as insecure; `self` if it is ""."""
        if not domain:
            yield self
            return
        insecure = (*self.settings.insecure, registry_host(self.settings, domain))
        other = Registries(replace(self.settings, insecure=insecure), clock=self._clock)
        try:
            yield other
        finally:
            await other.close()

    async def discover(self, endpoint: RegistryEndpoint) -> tuple[Challenge, ...]:
        """Return an endpoint's challenges, cached; empty if it has none. Raises Unreachable."""
        known = self._discovered.get(endpoint.base)
        if known is None or not self.is_remembered(endpoint):
            async with self.transport.request("GET", f"{endpoint.base}/v2/") as response:
                challenges = read_challenges(response)
            known = Discovered(challenges, self._clock() + DISCOVERY_LIFETIME_S)
            self._discovered[endpoint.base] = known
        return known.challenges

    def is_remembered(self, endpoint: RegistryEndpoint) -> bool:
        """Return whether the endpoint's discovery result is cached and not yet expired."""
        known = self._discovered.get(endpoint.base)
        return known is not None and known.expires_s >= self._clock()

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
            self._discovered.pop(candidate.base, None)
        for candidate in endpoints[:-1]:
            with suppress(Unreachable):
                return candidate, await self.discover(candidate)
        return endpoints[-1], await self.discover(endpoints[-1])

    async def reconsider(self, endpoint: RegistryEndpoint) -> list[RegistryEndpoint]:
        """After a TLS failure, mark a host in an insecure network as insecure.

        Returns the additional endpoints to try, or none if nothing changed.
        """
        if endpoint.insecure or not await self.transport.learn_insecure(endpoint.host):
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
        without: Collection[str] = (),
    ) -> AsyncIterator["Repository"]:
        """Yield the repository at each endpoint that responds, mirrors first.

        `skip_mirrors` has base URLs to leave out. Mirrors get no credentials. Once a host has
        responded over TLS, its HTTP endpoint is skipped. Raises Unreachable if the registry itself
        doesn't respond.
        """
        failure: SampanError | None = None
        answered: set[str] = set()
        waiting = list_endpoints(self.settings, reference.domain, pull=actions == PULL)
        while waiting:
            endpoint = waiting.pop(0)
            if endpoint.base in without if endpoint.mirror else endpoint.host in answered:
                continue
            remembered = self.is_remembered(endpoint)
            try:
                challenges = await self.discover(endpoint)
            except (Unreachable, ErrorAnswer, InvalidArgument) as error:
                if not (endpoint.mirror or isinstance(error, Unreachable)):
                    raise
                failure = error
                waiting[:0] = await self.reconsider(endpoint)
                continue
            if not endpoint.mirror:
                answered.add(endpoint.host)
            own = ANONYMOUS if endpoint.mirror else credentials
            yield Repository(
                self,
                endpoint,
                reference.path,
                credentials=own,
                actions=actions,
                challenges=challenges,
                remembered=remembered,
            )
        if failure is not None and not answered:
            raise failure

    async def repository(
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
        remembered: bool = False,
    ) -> None:
        """`may_be_stale` means that the endpoint and challenges came from the cache."""
        self._registries = registries
        self.endpoint = endpoint
        self.name = name
        self._credentials = credentials
        self._scopes: tuple[str, ...] = (repository_scope(name, actions),)
        self._challenges = tuple(challenges)
        self._remembered = remembered
        self._renewing = asyncio.Lock()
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
        exchange = _Exchange(
            method, path, dict(headers or {}), body, frozenset(expect), tuple(scopes)
        )
        async with AsyncExitStack() as stack:
            yield await self._send_with_retries(stack, exchange, self.max_attempts if retry else 1)

    async def _send_with_retries(
        self, stack: AsyncExitStack, exchange: "_Exchange", attempts: int
    ) -> aiohttp.ClientResponse:
        for attempt in range(1, attempts + 1):
            try:
                response = await self._send_with_renewal(stack, exchange)
            except Unreachable:
                if attempt == attempts:
                    raise
                await pause(attempt)
                continue
            if response.status in exchange.expect:
                return response
            error = await read_error(response)
            # some mirrors report a cache miss as 500
            is_miss = self.endpoint.mirror and error.status == 500
            if attempt == attempts or is_miss or not is_temporary(error):
                raise error
            response.release()
            await pause(attempt, error)
        raise AssertionError("no attempt was made")

    async def _send_with_renewal(
        self, stack: AsyncExitStack, exchange: "_Exchange"
    ) -> aiohttp.ClientResponse:
        """Send the request; on failure, retry once if cached discovery results were stale."""
        renewals = self._renewals
        try:
            return await self._send(stack, exchange)
        except (Unreachable, ErrorAnswer, NoBasicCredentials):
            if not await self._renew(renewals):
                raise
        return await self._send(stack, exchange)

    async def _renew(self, seen: int) -> bool:
        """Refresh cached challenges, once; return whether they changed since `seen_renewals`."""
        async with self._renewing:
            if self._remembered:
                self._remembered = False
                before = self.endpoint.base, self._challenges
                self.endpoint, self._challenges = await self._registries.rediscover(self.endpoint)
                self._renewals += before != (self.endpoint.base, self._challenges)
            return self._renewals > seen

    async def _send(self, stack: AsyncExitStack, exchange: "_Exchange") -> aiohttp.ClientResponse:
        """Send the request with authorization, and once more with a fresh token after a 401.

        Other origins get only anonymous tokens. New challenges and scopes are kept for later
        requests.
        """
        url = self.build_url(exchange.path)
        scopes = (*self._scopes, *exchange.scopes)
        is_own = self._is_own_url(url)
        authorize = partial(self._registries.authorizer.header, request=(exchange.method, url))
        value = None
        if is_own:
            value = await authorize(self._challenges, scopes=scopes, credentials=self._credentials)
        response = await self._send_once(stack, exchange, url, value)
        if response.status != 401:
            return response
        challenges = read_challenges(response)
        is_own = is_own and is_same_origin(response.url, URL(url))
        offered = (challenges or self._challenges) if is_own else challenges
        has_bearer = any(challenge.scheme == "bearer" for challenge in offered)
        if not has_bearer and (value or not is_own):
            return response  # the same name and password again won't help
        response.release()
        if not is_own:
            scopes = add_demanded_scopes((), challenges) or scopes
            value = await authorize(challenges, scopes=scopes, credentials=ANONYMOUS)
            return await self._send_once(stack, exchange, str(response.url), value)
        self._challenges = offered
        scopes = add_demanded_scopes(scopes, challenges)
        value = await authorize(offered, scopes=scopes, credentials=self._credentials, fresh=True)
        response = await self._send_once(stack, exchange, url, value)
        if response.ok and not exchange.scopes:
            self._scopes = scopes
        return response

    async def _send_once(
        self, stack: AsyncExitStack, exchange: "_Exchange", url: str, authorization: str | None
    ) -> aiohttp.ClientResponse:
        headers = exchange.headers | ({"Authorization": authorization} if authorization else {})
        response = await stack.enter_async_context(
            self._registries.transport.request(
                exchange.method,
                url,
                headers=headers,
                body=exchange.body,
                answer_s=self._choose_timeout_s(exchange.method),
            )
        )
        self._remembered = False
        return response

    def _choose_timeout_s(self, method: str) -> float:
        """Return the timeout for response headers, which is short for mirrors."""
        if self.endpoint.mirror:
            return SILENCE_S
        return _PATIENCE_S.get(method, SILENCE_S)

    def _is_own_url(self, url: str) -> bool:
        """Return whether a URL belongs to the endpoint; only those get credentials."""
        return url.startswith(f"{self.endpoint.base}/")


class _Exchange(Struct, frozen=True):
    """The parameters of a request, which may be sent several times."""

    method: str
    path: str
    headers: dict[str, str]
    body: Body
    expect: frozenset[int]
    scopes: tuple[str, ...]


def is_missing(error: ErrorAnswer) -> bool:
    return error.status == 404 or error.has(
        "MANIFEST_UNKNOWN", "NAME_UNKNOWN", "BLOB_UNKNOWN", "NOT_FOUND"
    )
