"""Instructions that change the configuration: ENV, LABEL, CMD and the like, and WORKDIR."""

from collections.abc import Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from sampan.builder import progress
from sampan.builder.cache.keys import CacheKey, make_cache_key
from sampan.builder.exporters import StepRecord
from sampan.builder.files.owner import resolve_owner
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import Emit
from sampan.builder.results import VertexResult, require_state
from sampan.errors import InvalidArgument
from sampan.lib.ids import random_id
from sampan.lib.structs import BaseComponent
from sampan.linux.beneath import make_dirs_beneath


class ConfigOp(BaseComponent):
    """Stores an image with the configuration in `record`.

    A layer is added only to create missing components of `workdir`. As in BuildKit, they are owned
    by the current USER and have mode 0755.
    """

    record: StepRecord
    tools: StepTools
    notice: str = ""
    workdir: str = ""

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        """Compute the cache key from the parent state and the new image config."""
        kind, extra = ("workdir", {"path": self.workdir}) if self.workdir else ("config", {})
        key = make_cache_key(kind, inputs[0].identity, **(extra | msgspec.to_builtins(self.record)))
        return replace(key, record=self.record)

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        """Commit an image with the new config, creating `workdir` if it is set.

        Emits `notice`, if any, then StepContainerStarted and StepContainerRemoved with a made-up
        container ID.
        """
        state = require_state(inputs[0])
        layer = None
        tools = self.tools
        if self.notice:
            emit(progress.UserNotice(self.notice))
        # The classic builder makes a container even for these, and clients expect its lines.
        container_id = random_id()
        emit(progress.StepContainerStarted(container_id))
        if self.workdir:
            async with tools.workspaces.writable(state) as work:
                await tools.workers.run(
                    _create_workdir, work.path, self.workdir, self.record.config.User
                )
                layer = await work.commit()
        result = await tools.commit(state, layer, self.record)
        emit(progress.StepContainerRemoved(container_id))
        return result


def _create_workdir(root: Path, path: str, user: str) -> None:
    """Create the directory `path` below `root`, owned by `user` or, if unknown, root.

    Raises InvalidArgument if a component is not a directory.
    """
    try:
        owner = resolve_owner(root, user) if user else (0, 0)
    except InvalidArgument:  # an unknown user is an error only when a process runs as that user
        owner = (0, 0)
    try:
        make_dirs_beneath(root, path, owner=owner)
    except NotADirectoryError:
        raise InvalidArgument(f"cannot mkdir: {path} is not a directory") from None
