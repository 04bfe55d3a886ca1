"""Instructions that change the configuration only: ENV, LABEL, CMD and the like."""

from collections.abc import Sequence

import msgspec

from sampan.builder import progress
from sampan.builder.cache.keys import CacheKey, make_cache_key
from sampan.builder.exporters import StepRecord
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import Emit
from sampan.builder.results import VertexResult, require_state
from sampan.lib.dataclass import dataclass, replace
from sampan.lib.ids import random_id


@dataclass(slots=True, eq=False, repr=False)
class ConfigOp:
    """Stores an image with the configuration in `record`, and no new layer."""

    record: StepRecord
    parts: StepTools
    notice: str = ""

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        """Compute the cache key from the parent state and the new image config."""
        record = msgspec.to_builtins(self.record)
        return replace(make_cache_key("config", inputs[0].identity, **record), record=self.record)

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        """Commit an image with the new config and no new layer."""
        if self.notice:
            emit(progress.UserNotice(self.notice))
        # The classic builder makes a container even for these, and clients expect its lines.
        container = random_id()
        emit(progress.Running(container))
        state = await self.parts.commit(require_state(inputs[0]), None, self.record)
        emit(progress.RunEnded(container))
        return state
