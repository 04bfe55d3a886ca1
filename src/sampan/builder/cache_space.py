"""A build cache of one's own within the daemon's: steps that were made elsewhere aren't found.

For builds of people who mustn't get at each other's results, as those of the hub's accounts, and of
one account's builds all stages are found again. A space is named by the build argument that parts
cache mounts in BuildKit.
"""

import hashlib
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager

from sampan.builder.cache import Cache, Made
from sampan.builder.cache_keys import Key, Step
from sampan.builder.progress import Reason
from sampan.builder.results import Result
from sampan.lib.dataclass import replace
from sampan.store.image_records import LocalLayer

SPACE_ARGUMENT = "BUILDKIT_CACHE_MOUNT_NS"


def space_of(build_args: Mapping[str, str | None]) -> str:
    """Empty: the one that all builds share."""
    return build_args.get(SPACE_ARGUMENT) or ""


class CacheSpace:
    """See cache.Cache."""

    def __init__(self, cache: Cache, space: str) -> None:
        self._cache = cache
        self._space = space

    async def find(self, key: Key, step: Step) -> Result | None:
        return await self._cache.find(self._own_key(key), self._own_step(step))

    async def find_layer(self, apart: str) -> LocalLayer | None:
        return await self._cache.find_layer(self._own(apart))

    async def why(self, key: Key, step: Step) -> tuple[Reason, ...]:
        return await self._cache.why(self._own_key(key), self._own_step(step))

    async def record(self, made: Sequence[Made]) -> None:
        own = [Made(self._own_key(one.key), self._own_step(one.step), one.result) for one in made]
        await self._cache.record(own)

    def running(self) -> AbstractContextManager[None]:
        return self._cache.running()

    def _own(self, digest: str) -> str:
        return hashlib.sha256(f"{self._space}\0{digest}".encode()).hexdigest()

    def _own_key(self, key: Key) -> Key:
        return replace(key, digest=self._own(key.digest), apart=key.apart and self._own(key.apart))

    def _own_step(self, step: Step) -> Step:
        return replace(step, build=f"{self._space}\0{step.build}")
