"""WORKDIR: a configuration change, and a layer with the directory where it didn't exist."""

from collections.abc import Sequence
from pathlib import Path

import msgspec

from sampan.builder import progress
from sampan.builder.cache.keys import CacheKey, make_cache_key
from sampan.builder.exporters import StepRecord
from sampan.builder.files.owner import resolve_owner
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import Emit
from sampan.builder.results import VertexResult, require_state
from sampan.errors import InvalidArgument
from sampan.lib.dataclass import dataclass, replace
from sampan.lib.ids import random_id
from sampan.linux.beneath import make_dirs_beneath


class NotADirectory(InvalidArgument):
    def __init__(self, path: str) -> None:
        super().__init__(f"cannot mkdir: {path} is not a directory")


@dataclass(slots=True, eq=False, repr=False)
class WorkdirOp:
    """Makes the missing parts of the path for the present USER, with mode 0755, as BuildKit
    does.
    """

    path: str
    record: StepRecord
    parts: StepTools

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        """Compute the cache key from the parent state, the path and the image config."""
        record = msgspec.to_builtins(self.record)
        key = make_cache_key("workdir", inputs[0].identity, path=self.path, **record)
        return replace(key, record=self.record)

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        """Create the working directory if it is missing, and commit the image."""
        state = require_state(inputs[0])
        container = random_id()
        emit(progress.Running(container))
        async with self.parts.workspaces.writable(state) as work:
            await self.parts.workers.run(_make, work.path, self.path, self.record.config.User)
            layer = await work.commit()
            result = await self.parts.commit(state, layer, self.record)
        emit(progress.RunEnded(container))
        return result


def _make(root: Path, path: str, user: str) -> None:
    """Create the directory `path` below `root`, owned by `user` or, if unknown, root."""
    try:
        owner = resolve_owner(root, user) if user else (0, 0)
    except InvalidArgument:  # nobody, until a step or a container wants to be that user
        owner = (0, 0)
    try:
        make_dirs_beneath(root, path, owner=owner)
    except NotADirectoryError:
        raise NotADirectory(path) from None
