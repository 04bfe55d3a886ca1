"""Instructions that change the configuration only: ENV, LABEL, CMD and the like."""

from collections.abc import Sequence

import msgspec

from sampan.builder import progress
from sampan.builder.cache_keys import Key, cache_key
from sampan.builder.exporters import StepRecord
from sampan.builder.ops.tools import Parts
from sampan.builder.progress import Emit
from sampan.builder.results import Result, state_of
from sampan.lib.dataclass import dataclass, replace
from sampan.lib.ids import random_id


@dataclass(slots=True, eq=False, repr=False)
class ConfigOp:
    """The new configuration is in `record`; no file is touched, so there is no layer."""

    record: StepRecord
    parts: Parts
    notice: str = ""

    async def key(self, inputs: Sequence[Result]) -> Key | None:
        record = msgspec.to_builtins(self.record)
        return replace(cache_key("config", inputs[0].identity, **record), record=self.record)

    async def run(self, inputs: Sequence[Result], emit: Emit) -> Result:
        if self.notice:
            emit(progress.Notice(self.notice))
        # The classic builder makes a container even for these, and clients expect its lines.
        container = random_id()
        emit(progress.Running(container))
        state = await self.parts.commit(state_of(inputs[0]), None, self.record)
        emit(progress.RunEnded(container))
        return state
