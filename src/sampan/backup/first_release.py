"""Read the index of version 1, which has the objects as `inspect` shows them."""

from msgspec.structs import replace

from sampan.backup.model import BackupIndex
from sampan.backup.session import BackupSession, FoundImage
from sampan.engine.definitions import inspected
from sampan.engine.definitions.model import ContainerDefinition, EngineDefinitions
from sampan.lib.labels import BACKUP_DUMP
from sampan.wire import codec
from sampan.wire.networks import NetworkView
from sampan.wire.volumes import VolumeView


def convert_objects(session: BackupSession, index: BackupIndex, *, containers: bool) -> None:
    """Give an index of version 1 its definitions; those of `containers` need their images."""
    if index.version > 1:
        return
    volumes = [codec.decode(bytes(one), VolumeView) for one in index.volumes]
    networks = [codec.decode(bytes(one), NetworkView) for one in index.networks]
    found = [
        (group, codec.decode(bytes(one), inspected.InspectedContainer))
        for group in index.groups
        for one in (group.containers if containers else ())
    ]
    names = {one.Id: one.Name for one in networks} | {one.Id: one.Name[1:] for _, one in found}
    defined = []
    for group, one in found:
        if "com.docker.job.run-id" not in (one.Config.Labels or {}):
            with session.attempt(f"container {names[one.Id]}"):
                session.ensure_image(index, one.Image)
                image = (session.find_image(one.Image) or FoundImage(Id="")).Config
                container = inspected.define_container(one, image, names, index.default_runtime)
                defined.append(
                    _keep_dump(container, one) if container.Name in index.dumps else container
                )
                group.members.append(names[one.Id])
                for tree in group.trees:
                    tree.users.append(names[one.Id])
    index.definitions = EngineDefinitions(
        Volumes=list(map(inspected.define_volume, volumes)),
        Networks=list(map(inspected.define_network, networks)),
        Containers=defined,
    )


def _keep_dump(
    container: ContainerDefinition, found: inspected.InspectedContainer
) -> ContainerDefinition:
    """Leave a container that was dumped its label, even if its image has the same one."""
    labels = dict(container.Request.Labels or {})
    if dump := (found.Config.Labels or {}).get(BACKUP_DUMP):
        labels[BACKUP_DUMP] = dump
    return replace(container, Request=replace(container.Request, Labels=labels))
