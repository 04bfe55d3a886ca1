"""Keep any Compose client from starting a second database on a volume that a stack has adopted."""

from sampan.engine.containers.features import ContainerFeature
from sampan.engine.containers.record import Container
from sampan.errors import Conflict
from sampan.wire.extensions.stack_labels import ATOMIC_TASK, STACK


class AdoptedVolumeCheck(ContainerFeature):
    def claim(self, container: Container) -> None:
        """Raise Conflict if the container can write to a volume of its project's atomic stack."""
        project = container.project
        volumes = {mount.name for mount in container.mounts if mount.name and mount.rw}
        if not (project and volumes) or ATOMIC_TASK in container.labels:
            return
        for task in self.registry.list():
            if ATOMIC_TASK not in task.labels or task.explicit_labels.get(STACK) != project:
                continue
            if shared := volumes.intersection(mount.name for mount in task.mounts):
                raise Conflict(
                    f"volume {min(shared)} belongs to the stack {project}: "
                    "a second container could corrupt its data",
                    hint=f"to return to Compose, first run `sampan stack rm {project}`",
                )
