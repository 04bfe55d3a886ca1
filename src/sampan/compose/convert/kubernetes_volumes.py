"""Converts a service's mounts to pod volumes, volume mounts and PersistentVolumeClaims.

named volume        directory `data` of a PersistentVolumeClaim (ReadWriteOnce for one pod, else
                    ReadWriteMany)
anonymous, tmpfs,   emptyDir (in memory for the last two)
  shm_size
bind of a file of   ConfigMap
  the project
other binds         hostPath
config, secret      ConfigMap, Secret
"""

from sampan.compose.convert.kubernetes_files import (
    MAX_OBJECT_BYTES,
    OBJECT_KINDS,
    FileManifests,
    get_mount_path,
)
from sampan.compose.convert.kubernetes_scope import KubernetesScope, Manifest
from sampan.compose.convert.names import UniqueLabels
from sampan.compose.convert.quantities import format_memory
from sampan.compose.convert.report import drop_empty
from sampan.compose.convert.settings import parse_tmpfs, report_mount_settings
from sampan.compose.model.attributes import FileReference, VolumeMount
from sampan.compose.model.model import ComposeService, ComposeVolume
from sampan.compose.model.scalars import Bytes
from sampan.errors import InvalidArgument

CLAIM_SUBPATH = "data"  # the subdirectory of a claim that holds the volume's files
CLAIM_SIZE = "1Gi"  # Compose has no size for volumes
PROPAGATION = {"rshared": "Bidirectional", "rslave": "HostToContainer", "rprivate": "None"}
PROPAGATION |= {"shared": "Bidirectional", "slave": "HostToContainer", "private": "None"}
SHM_PATH = "/dev/shm"  # noqa: S108 - the path that programs look for
READ_WRITE_ONCE = "ReadWriteOnce"
READ_WRITE_MANY = "ReadWriteMany"


class PodVolumes:
    """Volumes and mounts of one pod."""

    def __init__(
        self, scope: KubernetesScope, files: FileManifests, service: ComposeService
    ) -> None:
        """Convert the service's volumes, tmpfs mounts, `shm_size`, configs and secrets."""
        self._scope = scope
        self._files = files
        self._service = service
        self._names = UniqueLabels()
        self._volumes: dict[str, Manifest] = {}
        self.mounts: list[Manifest] = []
        for mount in service.volumes:
            report_mount_settings(service, mount, scope.report)
            self._add_mount(mount)
        for text in service.tmpfs:
            self._add_tmpfs(text)
        if service.shm_size:
            self._add_memory("shm_size", SHM_PATH, int(service.shm_size))
        for kind in OBJECT_KINDS:
            for reference in getattr(service, kind):
                self._add_file(kind, reference)

    @property
    def volumes(self) -> list[Manifest]:
        return [{"name": name, **volume} for name, volume in self._volumes.items()]

    def _report_dropped(self, key: str, reason: str) -> None:
        self._scope.report.add_dropped(self._service.name, key, reason)

    def _report_changed(self, key: str, reason: str) -> None:
        self._scope.report.add_changed(self._service.name, key, reason)

    def _add(self, name_hint: str, volume: Manifest, path: str, **mount: object) -> None:
        """Add a volume, named after `name_hint`, and its mount with the options in `mount`.

        Instead reports a path that is already mounted, is relative or contains a colon.
        """
        if any(existing["mountPath"] == path for existing in self.mounts):
            self._report_dropped(f"volumes.{path}", "mounted twice at the same path")
            return
        if not path.startswith("/") or ":" in path:
            self._report_dropped(f"volumes.{path}", "the path is not absolute, or contains a colon")
            return
        name = self._names.allocate(name_hint)
        self._volumes[name] = volume
        self.mounts.append(drop_empty({"name": name, "mountPath": path, **mount}))

    def _add_mount(self, mount: VolumeMount) -> None:
        """Add a claim, emptyDir, bind or image volume for the mount; report other types."""
        key = f"volumes.{mount.target}"
        match mount.type:
            case "volume" if mount.source:
                self._add_claim(mount)
            case "volume":
                self._add(f"anonymous-{mount.target}", {"emptyDir": {}}, mount.target)
            case "tmpfs":
                self._add_memory(
                    f"tmpfs-{mount.target}",
                    mount.target,
                    int(mount.tmpfs.size) if mount.tmpfs else 0,
                )
            case "bind":
                self._add_bind(mount)
            case "image":
                image = {"reference": mount.source, "pullPolicy": "IfNotPresent"}
                path = mount.image.subpath if mount.image else ""
                self._add(f"image-{mount.target}", {"image": image}, mount.target, subPath=path)
            case _:
                self._report_dropped(key, f"unsupported mount type {mount.type}")

    def _add_claim(self, mount: VolumeMount) -> None:
        """Mount a subdirectory of a volume's claim; its root if external or `volumes_at_root`.

        New file systems have a `lost+found`, and databases need an empty directory. Appends the
        mount's `subpath`. Without `nocopy`, reports that the image's files are not copied.
        """
        options = mount.volume
        directories = [options.subpath] if options and options.subpath else []
        if not (self._scope.volumes_at_root or self._scope.project.volumes[mount.source].external):
            directories.insert(0, CLAIM_SUBPATH)
        if not (options and options.nocopy):
            reason = "an empty claim isn't filled with the image's files"
            self._report_changed(f"volumes.{mount.target}", reason)
        self._add(
            f"volume-{mount.source}",
            {"persistentVolumeClaim": {"claimName": self._scope.claims.allocate(mount.source)}},
            mount.target,
            readOnly=mount.read_only or None,
            subPath="/".join(directories),
        )

    def _add_bind(self, mount: VolumeMount) -> None:
        """Add a bind mount: a project file of up to 1 MiB as a ConfigMap, else as a hostPath.

        Reports the change, and a hostPath's SELinux label or unsupported propagation as dropped.
        """
        key = f"volumes.{mount.target}"
        directory = f"{self._scope.project.working_dir}/"
        content = (
            self._scope.source.read(mount.source) if mount.source.startswith(directory) else None
        )
        if content is not None and len(content) <= MAX_OBJECT_BYTES:
            name, file_key = self._files.add_mounted_file(self._service, mount.source, content)
            self._report_changed(
                key, f"the file's current content, read-only, as the ConfigMap {name}"
            )
            volume = {"configMap": {"name": name}}
            self._add(f"file-{mount.target}", volume, mount.target, subPath=file_key, readOnly=True)
            return
        options = mount.bind
        self._report_changed(key, f"hostPath: {mount.source} must exist on every node")
        propagation = options.propagation if options else ""
        if options and options.selinux:
            self._report_dropped(f"{key}.bind.selinux", "host paths are not relabeled")
        if propagation and propagation not in PROPAGATION:
            self._report_dropped(
                f"{key}.bind.propagation", f"unsupported propagation {propagation}"
            )
        self._add(
            f"host-{mount.target}",
            {"hostPath": {"path": mount.source}},  # no type: it may be a file or a directory
            mount.target,
            readOnly=mount.read_only or None,
            mountPropagation=PROPAGATION.get(propagation, ""),
        )

    def _add_tmpfs(self, text: str) -> None:
        """Mount `PATH[:OPTIONS]` in memory; report all options but an absolute size as dropped."""
        path, options = parse_tmpfs(text)
        size = 0
        try:
            size = int(Bytes.parse(options.pop("size", "0")))
        except InvalidArgument:
            self._report_dropped(f"tmpfs.{path}.size", "a percentage of memory is not supported")
        for name in options:
            self._report_dropped(f"tmpfs.{path}.{name}", "memory volumes have no mount options")
        self._add_memory(f"tmpfs-{path}", path, size)

    def _add_memory(self, name_hint: str, path: str, size_bytes: int) -> None:
        """Mount an in-memory emptyDir at `path`, with a name derived from `name_hint`."""
        limit = format_memory(size_bytes) if size_bytes > 0 else ""
        self._add(
            name_hint, {"emptyDir": drop_empty({"medium": "Memory", "sizeLimit": limit})}, path
        )

    def _add_file(self, kind: str, file_reference: FileReference) -> None:
        """Mount a config or secret as a read-only file; report its uid or gid as dropped."""
        name, file_key = self._files.add_reference(kind, self._service, file_reference)
        path = get_mount_path(kind, file_reference)
        if file_reference.uid or file_reference.gid:
            self._report_dropped(
                f"{kind}.{file_reference.source}.uid", "files belong to root; fsGroup may help"
            )
        mode = int(file_reference.mode) if file_reference.mode is not None else None
        items = [{"key": file_key, "path": file_key}]
        by_name = {"name": name} if kind == "configs" else {"secretName": name}
        source_key = "configMap" if kind == "configs" else "secret"
        volume = {source_key: drop_empty({**by_name, "items": items, "defaultMode": mode})}
        self._add(f"{kind[:-1]}-{path}", volume, path, subPath=file_key, readOnly=True)


def count_pods(scope: KubernetesScope, key: str) -> int:
    """Return how many pods mount a named volume; a global service counts as two."""
    pod_count = 0
    for service in scope.project.services.values():
        if any(volume.type == "volume" and volume.source == key for volume in service.volumes):
            is_global = bool(service.deploy and service.deploy.mode.startswith("global"))
            pod_count += 2 if is_global else service.replicas
    return pod_count


def has_exclusive_claim(scope: KubernetesScope, service: ComposeService) -> bool:
    """Return whether the service has a claim that old and new pod can't mount at once."""
    volume_keys = [
        volume.source for volume in service.volumes if volume.type == "volume" and volume.source
    ]
    return any(count_pods(scope, key) <= 1 for key in volume_keys)


def make_claims(scope: KubernetesScope) -> list[Manifest]:
    """Build a PersistentVolumeClaim for each volume; report that external ones must exist."""
    claims = []
    for key, volume in scope.project.volumes.items():
        name = scope.claims.allocate(key)
        if volume.external:
            scope.report.add_changed(
                "", f"volumes.{key}.external", f"the PersistentVolumeClaim {name} must exist"
            )
            continue
        claims.append(_make_claim(scope, key, volume, name))
    return claims


def _make_claim(scope: KubernetesScope, key: str, volume: ComposeVolume, name: str) -> Manifest:
    """Build a 1Gi claim, ReadWriteMany if several pods mount it; labels become annotations.

    Reports the size, that access mode, and a dropped driver or driver options.
    """
    key_path = f"volumes.{key}"
    if volume.driver not in {"", "local"}:
        scope.report.add_dropped(
            "", f"{key_path}.driver", "choose a storage class for the claim instead"
        )
    if volume.driver_opts:
        scope.report.add_dropped("", f"{key_path}.driver_opts", "set them in a storage class")
    mode = READ_WRITE_ONCE if count_pods(scope, key) <= 1 else READ_WRITE_MANY
    if mode == READ_WRITE_MANY:
        scope.report.add_changed(
            "", key_path, "several pods mount it: the storage class must support ReadWriteMany"
        )
    scope.report.add_changed("", key_path, f"Compose has no sizes: the claim requests {CLAIM_SIZE}")
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": scope.make_metadata(name) | drop_empty({"annotations": dict(volume.labels)}),
        "spec": {"accessModes": [mode], "resources": {"requests": {"storage": CLAIM_SIZE}}},
    }
