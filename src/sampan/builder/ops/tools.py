"""The services that the operations of one build share."""

from msgspec import Struct

from sampan.builder.executor import StepSession
from sampan.builder.exporters import NewLayer, StepRecord, compose_spec, store_child
from sampan.builder.files.remote_sources import Downloader
from sampan.builder.results import ImageState
from sampan.builder.step_mounts import StepMounts
from sampan.builder.workspace import Workspaces
from sampan.lib.concurrency.workers import Workers
from sampan.oci.platform import Platform


class StepTools(Struct, frozen=True, kw_only=True):
    """The services and settings of one build."""

    session: StepSession
    workspaces: Workspaces
    downloader: Downloader
    workers: Workers
    platform: Platform
    network_mode: str
    hostname: str
    step_mounts: StepMounts
    entitlements: frozenset[str]
    egress: str = ""  # the allowlist of all steps

    async def commit(
        self, state: ImageState, layer: NewLayer | None, record: StepRecord
    ) -> ImageState:
        """Store the image of a step on top of `state`; this is the step's commit point."""
        spec = compose_spec(state, None if layer is None else layer.diff_id, record)
        return await self.workers.run(store_child, self.workspaces.images, state, spec, layer)
