"""Read a version 1 index, which stores the objects in the format of `inspect`."""

from msgspec.structs import replace

from sampan.backup_worker.model import BackupIndex
from sampan.backup_worker.session import BackupSession, InspectedImage
from sampan.engine.definitions import inspected
from sampan.engine.definitions.model import ContainerDefinition, EngineDefinitions
from sampan.wire import codec
from sampan.wire.extensions.labels import BACKUP_DUMP
from sampan.wire.networks import NetworkView
from sampan.wire.volumes import VolumeView


def convert_objects(session: BackupSession, index: BackupIndex, *, containers: bool) -> None:
    """Fill in the definitions of a version 1 index, in place.

    With `containers`, also convert the containers, except runs of jobs: load their missing images,
    and add them to their group's members and its trees' users. A container that fails is recorded
    as a session problem. Does nothing for later versions.
    """
    if index.version > 1:
        return
    volumes = [codec.decode(bytes(volume), VolumeView) for volume in index.volumes]
    networks = [codec.decode(bytes(network), NetworkView) for network in index.networks]
    containers_by_group = [
        (group, codec.decode(bytes(raw_container), inspected.InspectedContainer))
        for group in index.groups
        for raw_container in (group.containers if containers else ())
    ]
    names = {network.Id: network.Name for network in networks} | {
        container.Id: container.Name[1:] for _, container in containers_by_group
    }
    definitions = []
    for group, details in containers_by_group:
        if "com.docker.job.run-id" not in (details.Config.Labels or {}):
            with session.record_errors(f"container {names[details.Id]}"):
                session.ensure_image(index, details.Image)
                image = (session.find_image(details.Image) or InspectedImage(Id="")).Config
                container = inspected.define_container(details, image, names, index.default_runtime)
                definitions.append(
                    _preserve_dump_label(container, details)
                    if container.Name in index.dumps
                    else container
                )
                group.members.append(names[details.Id])
                for tree in group.trees:
                    tree.users.append(names[details.Id])
    index.definitions = EngineDefinitions(
        Volumes=list(map(inspected.define_volume, volumes)),
        Networks=list(map(inspected.define_network, networks)),
        Containers=definitions,
    )


def _preserve_dump_label(
    container: ContainerDefinition, details: inspected.InspectedContainer
) -> ContainerDefinition:
    """Return the definition with its dump label, even if the image has the same label."""
    labels = dict(container.Request.Labels or {})
    if dump := (details.Config.Labels or {}).get(BACKUP_DUMP):
        labels[BACKUP_DUMP] = dump
    return replace(container, Request=replace(container.Request, Labels=labels))
