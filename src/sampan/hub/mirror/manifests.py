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
from sampan.lib.structs import Collaborator
from sampan.registry.client import is_missing
from sampan.registry.failures import BlobCorrupt, ErrorAnswer, NoBasicCredentials, Unreachable

log = logging.getLogger(__name__)

PATIENCE_S = 10.0  # upstream timeout when a cached copy is available
REST_S = 60.0

Kept = tuple[CachedReference, bytes]


class UpstreamBusy(RegistryFailure):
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


def is_refusal(error: SampanError) -> bool:
    """Return whether upstream answered that the content is missing or forbidden."""
    if isinstance(error, NoBasicCredentials):
        return True
    return isinstance(error, ErrorAnswer) and (is_missing(error) or error.status in {401, 403})


def explain(upstream: Upstream, error: SampanError | TimeoutError) -> SampanError:
    """Log upstream's failure, and return the error that the client gets instead."""
    log.warning(fields("mirror: upstream failed", upstream=upstream.name, reason=error))
    if isinstance(error, ErrorAnswer) and error.status == 429:
        return UpstreamBusy(upstream.name, error.retry_after_s)
    if isinstance(error, (ErrorAnswer, Unreachable, TimeoutError)):
        return UpstreamFailed(upstream.name)
    return error


class Manifests(Collaborator):
    """The cache of manifests. A tag is fresh for `age_s`; `clock` is Unix time."""

    remote: UpstreamClient
    shelf: MirrorCacheStore
    workers: Workers
    age_s: int
    clock: Callable[[], float] = time.time
    _asking: KeyedLocks = field(default_factory=KeyedLocks)
    _resting: dict[str, float] = field(default_factory=dict)  # end of backoff, by registry

    async def get(self, upstream: Upstream, name: str, reference: str) -> Kept:
        """Return a manifest from the cache or upstream; serve a stale copy if the upstream fails.

        Raises ManifestUnknown, UpstreamBusy or UpstreamFailed.
        """
        key = f"{upstream.name}/{name}@{reference}"
        async with self._asking.hold(key):  # concurrent requests share one upstream lookup
            kept = await self.workers.run(self.shelf.find, key)
            if kept is not None and self._is_good(upstream, kept[0], reference):
                return kept
            try:
                if kept is None:
                    return await self._fetch(upstream, name, reference, key)
                async with asyncio.timeout(PATIENCE_S):
                    return await self._renew(upstream, name, reference, key, kept)
            except (SampanError, TimeoutError) as error:
                if isinstance(error, SampanError) and is_refusal(error):
                    log.info(fields("mirror: refused", image=key, reason=error.message))
                    raise ManifestUnknown(name, reference) from error
                if kept is None:
                    raise explain(upstream, error) from error
                reason = str(error) or "no answer"
                log.warning(fields("mirror: answered with a copy", image=key, reason=reason))
                self._resting[upstream.name] = self.clock() + REST_S
                return kept

    def _is_good(self, upstream: Upstream, named: CachedReference, reference: str) -> bool:
        """Return whether the cached reference may be served without asking the upstream."""
        now = self.clock()
        is_fresh = 0 <= now - named.asked_s < self.age_s
        return is_digest(reference) or is_fresh or now < self._resting.get(upstream.name, 0.0)

    async def _renew(
        self, upstream: Upstream, name: str, reference: str, key: str, kept: Kept
    ) -> Kept:
        """Ask the upstream for the tag's digest; refetch the manifest if it changed."""
        named, payload = kept
        if await self.remote.ask_digest(upstream, name, reference) != named.digest:
            return await self._fetch(upstream, name, reference, key)
        named = CachedReference(named.digest, named.media_type, self.clock())
        await self.workers.run(self.shelf.keep, key, named)
        return named, payload

    async def _fetch(self, upstream: Upstream, name: str, reference: str, key: str) -> Kept:
        """Fetch, verify and cache a manifest. Raises BlobCorrupt on a digest mismatch."""
        payload, media_type, told = await self.remote.read_manifest(upstream, name, reference)
        wanted = reference if is_digest(reference) else told
        digest = compute_digest(payload, get_algorithm(wanted) if wanted else "sha256")
        if wanted and digest != wanted:
            raise BlobCorrupt(digest=wanted)
        named = CachedReference(digest, media_type, self.clock())
        await self.workers.run(self.shelf.keep, key, named, payload)
        if not is_digest(reference):  # clients request the digest next
            await self.workers.run(self.shelf.keep, f"{upstream.name}/{name}@{digest}", named)
        return named, payload
