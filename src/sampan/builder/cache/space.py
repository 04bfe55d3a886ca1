"""Private build cache namespaces, which isolate hub accounts from each other's results.

The namespace comes from the build argument that separates cache mounts in BuildKit.
"""

import hashlib
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager

from msgspec.structs import replace

from sampan.builder.cache.keys import CacheKey, StepPlace
from sampan.builder.cache.records import SolvedStep, StepCache
from sampan.builder.progress import Reason
from sampan.builder.results import VertexResult
from sampan.store.image_records import LocalLayer

SPACE_ARGUMENT = "BUILDKIT_CACHE_MOUNT_NS"


def get_cache_space(build_args: Mapping[str, str | None]) -> str:
    """Return the name of the build's private cache; "" for the shared one."""
    return build_args.get(SPACE_ARGUMENT) or ""


class CacheSpace:
    """A StepCache wrapper that scopes all keys to one namespace."""

    def __init__(self, cache: StepCache, space: str) -> None:
        self._cache = cache
        self._space = space

    async def find(self, key: CacheKey, step: StepPlace) -> VertexResult | None:
        return await self._cache.find(self._convert_key(key), self._convert_step(step))

    async def look_ahead(self, steps: Sequence[StepPlace]) -> AbstractContextManager[object]:
        return await self._cache.look_ahead([self._convert_step(step) for step in steps])

    async def find_layer(self, apart: str) -> LocalLayer | None:
        """Find a cached layer by its layer key, within this namespace only."""
        return await self._cache.find_layer(self._hash_with_space(apart))

    async def why(self, key: CacheKey, step: StepPlace) -> tuple[Reason, ...]:
        """Return the reasons why this namespace has no cached result for the step."""
        return await self._cache.why(self._convert_key(key), self._convert_step(step))

    async def record(self, made: Sequence[SolvedStep]) -> None:
        own = [
            SolvedStep(
                self._convert_key(step_record.key),
                self._convert_step(step_record.step),
                step_record.result,
            )
            for step_record in made
        ]
        await self._cache.record(own)

    def running(self) -> AbstractContextManager[None]:
        """Return a context that marks a build as running in the underlying cache."""
        return self._cache.running()

    def _hash_with_space(self, digest: str) -> str:
        return hashlib.sha256(f"{self._space}\0{digest}".encode()).hexdigest()

    def _convert_key(self, key: CacheKey) -> CacheKey:
        """Hash the key's digests with the namespace, which makes the key private."""
        return replace(
            key,
            digest=self._hash_with_space(key.digest),
            apart=key.apart and self._hash_with_space(key.apart),
        )

    def _convert_step(self, step: StepPlace) -> StepPlace:
        """Prefix the step's build name with the namespace."""
        return replace(step, build=f"{self._space}\0{step.build}")
