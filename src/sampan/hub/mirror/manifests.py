"""Mirrored manifests: tags are checked again after a time, and served from the cache in an outage.

cached and fresh, or by digest    served from the cache
cached and older                  HEAD; GET only if the digest has changed
429, 5xx, no answer               served from the cache; the registry isn't asked for a minute
not cached                        GET; a failure goes to the client
"""

import asyncio
import logging
import time
from collections.abc import Callable

from msgspec import field

from sampan.errors import SampanError
from sampan.hub.mirror.cache import CachedReference, MirrorCacheStore
from sampan.hub.mirror.settings import Upstream
from sampan.hub.mirror.upstreams import UpstreamClient
from sampan.hub.v2.errors import ManifestUnknown, RegistryFailure
from sampan.hub.v2.names import compute_digest, get_algorithm, is_digest
from sampan.lib.concurrency.locks import KeyedLocks
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent
from sampan.registry.client import is_missing
from sampan.registry.failures import BlobCorrupt, ErrorResponse, NoBasicCredentials, Unreachable

log = logging.getLogger(__name__)

REVALIDATION_TIMEOUT_S = 10.0  # upstream timeout when a cached copy is available
BACKOFF_S = 60.0

CachedManifest = tuple[CachedReference, bytes]


class UpstreamRateLimited(RegistryFailure):
    code = "TOOMANYREQUESTS"
    status = 429

    def __init__(self, name: str, wait_s: float | None) -> None:
        super().__init__(f"{name} is rate limiting this mirror")
        self.headers = {} if wait_s is None else {"Retry-After": str(int(wait_s) + 1)}


class UpstreamFailed(RegistryFailure):
    code = "UNAVAILABLE"
    status = 503

    def __init__(self, name: str) -> None:
        super().__init__(f"{name} is unavailable, and this mirror has no cached copy")


def is_missing_or_forbidden(error: SampanError) -> bool:
    """Return whether upstream answered that the content is missing or forbidden."""
    if isinstance(error, NoBasicCredentials):
        return True
    return isinstance(error, ErrorResponse) and (is_missing(error) or error.status in {401, 403})


def convert_upstream_error(upstream: Upstream, error: SampanError | TimeoutError) -> SampanError:
    """Log upstream's failure, and return the error that the client gets instead.

    A 429 becomes UpstreamRateLimited. Another error response, a connection failure or a timeout
    becomes UpstreamFailed. Other errors are returned unchanged.
    """
    log.warning(fields("mirror: upstream failed", upstream=upstream.name, reason=error))
    if isinstance(error, ErrorResponse) and error.status == 429:
        return UpstreamRateLimited(upstream.name, error.retry_after_s)
    if isinstance(error, (ErrorResponse, Unreachable, TimeoutError)):
        return UpstreamFailed(upstream.name)
    return error


class MirrorManifestCache(BaseComponent):
    """The cache of manifests. A tag is fresh for `age_s`; `clock` is Unix time."""

    client: UpstreamClient
    cache: MirrorCacheStore
    workers: Workers
    age_s: int
    clock: Callable[[], float] = time.time
    _locks: KeyedLocks = field(default_factory=KeyedLocks)
    _backoff_until: dict[str, float] = field(default_factory=dict)  # end of backoff, by registry

    async def get(self, upstream: Upstream, name: str, reference: str) -> CachedManifest:
        """Return a manifest from the cache or upstream; serve a stale copy if the upstream fails.

        Such a failure is logged and suspends revalidation with that registry for BACKOFF_S. Raises
        ManifestUnknown if upstream reports it missing or forbidden, even if it is cached. Without a
        copy, raises UpstreamRateLimited or UpstreamFailed.
        """
        key = f"{upstream.name}/{name}@{reference}"
        async with self._locks.hold(key):  # concurrent requests share one upstream lookup
            cached = await self.workers.run(self.cache.find, key)
            if cached is not None and self._can_serve_cached(upstream, cached[0], reference):
                return cached
            try:
                if cached is None:
                    return await self._fetch(upstream, name, reference, key)
                async with asyncio.timeout(REVALIDATION_TIMEOUT_S):
                    return await self._revalidate(upstream, name, reference, key, cached)
            except (SampanError, TimeoutError) as error:
                if isinstance(error, SampanError) and is_missing_or_forbidden(error):
                    log.info(fields("mirror: refused", image=key, reason=error.message))
                    raise ManifestUnknown(name, reference) from error
                if cached is None:
                    raise convert_upstream_error(upstream, error) from error
                reason = str(error) or "no answer"
                log.warning(fields("mirror: answered with a copy", image=key, reason=reason))
                self._backoff_until[upstream.name] = self.clock() + BACKOFF_S
                return cached

    def _can_serve_cached(
        self, upstream: Upstream, resolved: CachedReference, reference: str
    ) -> bool:
        """Return whether the reference is a digest or fresh, or its registry is in backoff."""
        now = self.clock()
        is_fresh = 0 <= now - resolved.checked_s < self.age_s
        return is_digest(reference) or is_fresh or now < self._backoff_until.get(upstream.name, 0.0)

    async def _revalidate(
        self, upstream: Upstream, name: str, reference: str, key: str, cached: CachedManifest
    ) -> CachedManifest:
        """Ask the upstream for the tag's digest; refetch if it changed, else renew the entry."""
        resolved, payload = cached
        if await self.client.resolve_digest(upstream, name, reference) != resolved.digest:
            return await self._fetch(upstream, name, reference, key)
        resolved = CachedReference(resolved.digest, resolved.media_type, self.clock())
        await self.workers.run(self.cache.keep, key, resolved)
        return resolved, payload

    async def _fetch(
        self, upstream: Upstream, name: str, reference: str, key: str
    ) -> CachedManifest:
        """Fetch, verify and cache a manifest.

        Raises BlobCorrupt on a digest mismatch. A manifest fetched by tag is also cached under its
        digest.
        """
        payload, media_type, reported_digest = await self.client.read_manifest(
            upstream, name, reference
        )
        expected = reference if is_digest(reference) else reported_digest
        digest = compute_digest(payload, get_algorithm(expected) if expected else "sha256")
        if expected and digest != expected:
            raise BlobCorrupt(digest=expected)
        resolved = CachedReference(digest, media_type, self.clock())
        await self.workers.run(self.cache.keep, key, resolved, payload)
        if not is_digest(reference):  # clients request the digest next
            await self.workers.run(self.cache.keep, f"{upstream.name}/{name}@{digest}", resolved)
        return resolved, payload
