"""A service's volumes, secrets and configs as binds and mounts of a container.

The short form (`Binds`) is preferred, because only it creates missing host directories; otherwise
the long form (`Mounts`) is used. File-based secrets and configs are bind-mounted read-only; others
are copied in before the start (see `injection`). Anonymous volumes declared by the service or image
are inherited from the replaced container. A path uploaded from another machine is mounted from its
image.
"""

from collections.abc import Mapping, Sequence

from sampan.compose.model.attributes import (
    BindOptions,
    FileReference,
    Json,
    VolumeMount,
    VolumeOptions,
)
from sampan.compose.model.model import ComposeService, FileObject, Project
from sampan.errors import Unsupported
from sampan.lib.jsontext import encode
from sampan.lib.records import LightRecord, replace

BIND = "bind"
VOLUME = "volume"
TMPFS = "tmpfs"
IMAGE = "image"
UPLOAD_SUBPATH = "content"  # the name of an uploaded path in its image
SECRETS_DIRECTORY = "/run/secrets/"
_RECURSIVE_BIND_OPTIONS = {
    "disabled": "NonRecursive",
    "writable": "ReadOnlyNonRecursive",
    "readonly": "ReadOnlyForceRecursive",
}


class Mounts(LightRecord, frozen=True):
    binds: tuple[str, ...]
    mounts: tuple[Json, ...]


def get_secret_target(reference: FileReference) -> str:
    """Return a secret's path in the container: below /run/secrets unless it is absolute."""
    target = reference.target or reference.source
    return target if target.startswith("/") else SECRETS_DIRECTORY + target


def get_config_target(reference: FileReference) -> str:
    """Return the absolute path at which a config appears in the container."""
    target = reference.target or reference.source
    return target if target.startswith("/") else f"/{target}"


def translate_mounts(
    project: Project,
    service: ComposeService,
    image_volumes: frozenset[str],
    inherited: Sequence[Json],
) -> Mounts:
    """Return a service's binds and mounts.

    Includes file-based secrets and configs. An `inherited` mount is reused for an anonymous volume
    or an image volume with the same target. Raises Unsupported for swarm or Windows mount types,
    and for external secrets and configs.
    """
    binds: list[str] = []
    mounts: dict[str, Json] = {}
    inherited_by_target = {mount["Target"]: mount for mount in inherited}
    targets = {volume.target for volume in service.volumes}
    for target in sorted(image_volumes - targets):
        if target in inherited_by_target:
            mounts[target] = inherited_by_target[target]
    for volume in service.volumes:
        if volume.type == VOLUME and not volume.source and volume.target in inherited_by_target:
            mounts[volume.target] = inherited_by_target[volume.target]
        elif is_uploaded(project, volume):
            mounts[volume.target] = _make_upload_mount(project, volume.source, volume.target)
        elif text := _format_bind(project, volume):
            binds.append(text)
        else:
            mounts[volume.target] = _make_mount(project, service, volume)
    for reference in service.secrets:
        _add_file_mount(
            mounts, "secret", project.secrets[reference.source], get_secret_target(reference)
        )
    for reference in service.configs:
        config = project.configs[reference.source]
        target = get_config_target(reference)
        if config.file in project.sent_paths:
            mounts[target] = _make_upload_mount(project, config.file, target)
        else:
            _add_file_mount(mounts, "config", config, target)
    return Mounts(tuple(binds), tuple(mounts.values()))


def is_uploaded(project: Project, volume: VolumeMount) -> bool:
    """Return whether the mount is a read-only bind mount whose source is uploaded."""
    return volume.type == BIND and volume.read_only and volume.source in project.sent_paths


def _make_upload_mount(project: Project, source: str, target: str) -> Json:
    """Return a read-only image mount of the uploaded path `source`."""
    return {
        "Type": IMAGE,
        "Source": project.sent_paths[source].image,
        "Target": target,
        "ReadOnly": True,
        "ImageOptions": {"Subpath": UPLOAD_SUBPATH},
    }


def make_uploads_label(project: Project, service: ComposeService) -> str:
    """Return the label SENT_FILES, a JSON object of digests by target; "" without uploads.

    Secrets get an empty digest: labels are widely visible, and a short password can be
    brute-forced.
    """
    sources = {
        volume.target: volume.source for volume in service.volumes if is_uploaded(project, volume)
    }
    for reference in service.configs:
        if (file := project.configs[reference.source].file) in project.sent_paths:
            sources[get_config_target(reference)] = file
    digests = {target: project.sent_paths[source].digest for target, source in sources.items()}
    for reference in service.secrets:
        if reference.source in project.sent_secrets:
            digests[get_secret_target(reference)] = ""
    return encode(digests, sort_keys=True) if digests else ""


def _add_file_mount(mounts: dict[str, Json], kind: str, file: FileObject, target: str) -> None:
    """Add a read-only bind for a secret or config, if it comes from a file.

    Raises Unsupported if it is external.
    """
    if file.external:
        raise Unsupported(f"unsupported external {kind} {file.name}")
    if file.file:
        mounts[target] = {
            "Type": BIND,
            "Source": file.file,
            "Target": target,
            "ReadOnly": True,
            "BindOptions": {},
        }


def _format_bind(project: Project, volume: VolumeMount) -> str:
    """Return "source:target:options", or "" if the short form can't express the mount.

    Only binds and named volumes without further options qualify. The options are `ro` or `rw`, and
    a bind's SELinux label.
    """
    options = ["ro" if volume.read_only else "rw"]
    if volume.type == BIND:
        if _needs_bind_options(volume.bind):
            return ""
        if volume.bind is not None and volume.bind.selinux:
            options.append(volume.bind.selinux)
        return f"{volume.source}:{volume.target}:{','.join(options)}"
    if volume.type != VOLUME or not volume.source:
        return ""
    volume_options = volume.volume
    if volume_options is not None and (
        volume_options.labels or volume_options.subpath or volume_options.nocopy
    ):
        return ""
    return f"{get_volume_name(project, volume.source)}:{volume.target}:{','.join(options)}"


def _needs_bind_options(bind: BindOptions | None) -> bool:
    """Return whether a bind has options that the short `Binds` form can't express."""
    if bind is None:
        return False
    return not bind.create_host_path or bool(bind.propagation or bind.recursive)


def pin_mounted_images(service: ComposeService, ids: Mapping[str, str]) -> ComposeService:
    """Return the service with mounted images named by id, so that a rebuild is detected."""
    volumes = (
        replace(volume, source=ids.get(volume.source, volume.source))
        if volume.type == IMAGE
        else volume
        for volume in service.volumes
    )
    return replace(service, volumes=tuple(volumes))


def get_volume_name(project: Project, key: str) -> str:
    """Return the engine's name of a project's volume, or `key` if it is undeclared."""
    declared = project.volumes.get(key)
    return declared.name if declared is not None else key


def _make_mount(project: Project, service: ComposeService, volume: VolumeMount) -> Json:
    """Return the long form of a bind, volume, tmpfs or image mount.

    Raises Unsupported for any other type.
    """
    mount: Json = {"Type": volume.type, "Target": volume.target}
    if volume.read_only:
        mount["ReadOnly"] = True
    if volume.consistency:
        mount["Consistency"] = volume.consistency
    if volume.type == BIND:
        mount["Source"] = volume.source
        mount["BindOptions"] = _make_bind_options(volume.bind)
    elif volume.type == VOLUME:
        if volume.source:
            mount["Source"] = get_volume_name(project, volume.source)
        volume_options = volume.volume or VolumeOptions()
        options = {
            "NoCopy": volume_options.nocopy,
            "Subpath": volume_options.subpath,
            "Labels": dict(volume_options.labels),
        }
        mount["VolumeOptions"] = {key: value for key, value in options.items() if value}
    elif volume.type == TMPFS:
        if volume.tmpfs is not None:
            mount["TmpfsOptions"] = {
                "SizeBytes": int(volume.tmpfs.size),
                "Mode": volume.tmpfs.mode,
            }
    elif volume.type == IMAGE:
        mount["Source"] = volume.source
        mount["ImageOptions"] = {"Subpath": volume.image.subpath if volume.image else ""}
    else:
        problem = f'volumes of type "{volume.type}" are not supported'
        raise Unsupported(f'service "{service.name}": {problem}')
    return mount


def _make_bind_options(bind: BindOptions | None) -> Json:
    """Return `CreateMountpoint`, and any propagation and recursion option; {} for None."""
    if bind is None:
        return {}
    options: Json = {"CreateMountpoint": bind.create_host_path}
    if bind.propagation:
        options["Propagation"] = bind.propagation
    if bind.recursive in _RECURSIVE_BIND_OPTIONS:
        options[_RECURSIVE_BIND_OPTIONS[bind.recursive]] = True
    return options
