"""Private build cache namespaces, which isolate hub accounts from each other's results.

The namespace comes from the build argument that separates cache mounts in BuildKit.
"""

import hashlib
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager

from msgspec.structs import replace

from sampan.builder.cache.keys import CacheKey, StepLocation
from sampan.builder.cache.records import SolvedStep, StepCache
from sampan.builder.progress import MissReason
from sampan.builder.results import VertexResult
from sampan.store.image_records import LocalLayer

NAMESPACE_ARGUMENT = "BUILDKIT_CACHE_MOUNT_NS"


def get_cache_namespace(build_args: Mapping[str, str | None]) -> str:
    """Return the name of the build's private cache; "" for the shared one."""
    return build_args.get(NAMESPACE_ARGUMENT) or ""


class NamespacedCache:
    """A StepCache wrapper that scopes all keys to one namespace."""

    def __init__(self, cache: StepCache, namespace: str) -> None:
        self._cache = cache
        self._namespace = namespace

    async def find(self, key: CacheKey, step: StepLocation) -> VertexResult | None:
        return await self._cache.find(self._scope_key(key), self._scope_step(step))

    async def prefetch(self, steps: Sequence[StepLocation]) -> AbstractContextManager[object]:
        return await self._cache.prefetch([self._scope_step(step) for step in steps])

    async def find_layer(self, layer_key: str) -> LocalLayer | None:
        """Find a cached layer by its layer key, within this namespace only."""
        return await self._cache.find_layer(self._hash_with_namespace(layer_key))

    async def explain_miss(self, key: CacheKey, step: StepLocation) -> tuple[MissReason, ...]:
        """Return the reasons why this namespace has no cached result for the step."""
        return await self._cache.explain_miss(self._scope_key(key), self._scope_step(step))

    async def record(self, steps: Sequence[SolvedStep]) -> None:
        scoped = [
            SolvedStep(
                self._scope_key(solved.key),
                self._scope_step(solved.step),
                solved.result,
            )
            for solved in steps
        ]
        await self._cache.record(scoped)

    def track_build(self) -> AbstractContextManager[None]:
        """Return a context that marks a build as running in the underlying cache."""
        return self._cache.track_build()

    def _hash_with_namespace(self, digest: str) -> str:
        return hashlib.sha256(f"{self._namespace}\0{digest}".encode()).hexdigest()

    def _scope_key(self, key: CacheKey) -> CacheKey:
        """Hash the key's digests with the namespace, which makes the key private."""
        return replace(
            key,
            digest=self._hash_with_namespace(key.digest),
            layer_key=key.layer_key and self._hash_with_namespace(key.layer_key),
        )

    def _scope_step(self, step: StepLocation) -> StepLocation:
        """Prefix the step's build name with the namespace."""
        return replace(step, build=f"{self._namespace}\0{step.build}")
