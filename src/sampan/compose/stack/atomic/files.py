"""Turn secrets, configs and read-only mounted files into objects that are named by content.

An object never changes, so a new content updates its services, and a rollback restores the previous
content. The manager computes the names with a keyed hash, so a name reveals nothing about a secret.
"""

import base64
import os
import re
import stat
from pathlib import Path

from sampan.client.api import Client
from sampan.client.exchange import quote
from sampan.compose.api import Json
from sampan.compose.apply.injection import encode_content
from sampan.compose.model.attributes import FileReference, VolumeMount
from sampan.compose.model.model import ComposeService, FileObject, Project
from sampan.compose.model.scalars import FileMode
from sampan.compose.plan.uploads import CONFIG, SECRET, find_writer
from sampan.compose.stack.atomic.findings import StackFindings
from sampan.compose.stack.changes import StackChanges
from sampan.compose.stack.container import add_stack_label
from sampan.compose.stack.objects import list_stack_objects
from sampan.compose.stack.plan import ON_UPDATE_LABEL
from sampan.errors import InvalidArgument
from sampan.lib.records import LightRecord, replace
from sampan.wire.extensions.labels import DOMAIN_CERTIFICATE, DOMAIN_CONFIG, normalize_word

_LIMIT_BYTES = {SECRET: 512_000, CONFIG: 1_024_000}  # the first size that a swarm refuses
_MAX_PREFIX_LENGTH = 51  # with its hash, a name has at most 64 characters
_EMPTY_TEMPLATE = b'{{""}}'  # a swarm refuses empty content
_FILE_LABELS = {DOMAIN_CONFIG: CONFIG, DOMAIN_CERTIFICATE: SECRET}


class PlannedFile(LightRecord, frozen=True):
    kind: str
    body: Json  # the create request
    exists: bool


def convert_mounted_files(project: Project) -> Project:
    """Return the project with a config in place of each read-only mount of a project file."""
    configs = dict(project.configs)
    services = {}
    for name, service in project.services.items():
        mounts = [mount for mount in service.volumes if _is_sent(project, mount)]
        for mount in mounts:
            config_name = f"{project.name}_{Path(mount.source).name}"
            configs[mount.source] = FileObject(name=config_name, file=mount.source)
        services[name] = replace(
            service,
            volumes=tuple(mount for mount in service.volumes if mount not in mounts),
            configs=(*service.configs, *map(_make_reference, mounts)),
        )
    return replace(project, services=services, configs=configs)


def _is_sent(project: Project, mount: VolumeMount) -> bool:
    """Return whether the mount is a small file in the project to which no service can write."""
    path = Path(mount.source)
    if not (mount.type == "bind" and mount.read_only and path.is_relative_to(project.working_dir)):
        return False
    if not os.access(path, os.F_OK) or not path.is_file():
        return False
    return path.stat().st_size < _LIMIT_BYTES[CONFIG] and not find_writer(project, path)


def _make_reference(mount: VolumeMount) -> FileReference:
    """Return a config reference with the file's mode; only a private file keeps its owner."""
    status = Path(mount.source).stat()
    mode = FileMode(status.st_mode & 0o555)
    reference = FileReference(source=mount.source, target=mount.target, mode=mode)
    if status.st_mode & stat.S_IROTH:
        return reference
    return replace(reference, uid=str(status.st_uid), gid=str(status.st_gid))


class StackFiles:
    """The secrets and configs that a project's services use. `objects` omits external ones."""

    def __init__(
        self, client: Client, changes: StackChanges, project: Project, findings: StackFindings
    ) -> None:
        self._client = client
        self._changes = changes
        self._project = project
        self._findings = findings
        self._declared = {SECRET: project.secrets, CONFIG: project.configs}
        self._existing = {
            kind: list_stack_objects(client, f"{kind}s", project.name) for kind in self._declared
        }
        self._renamed: dict[str, dict[str, FileObject]] = {SECRET: {}, CONFIG: {}}
        self.objects: dict[tuple[str, str], PlannedFile] = {}  # by kind and name

    def rename_all(self) -> Project:
        """Fill `objects`, and return the project with their names."""
        services = {}
        for name, service in self._project.services.items():
            for reference in service.secrets:
                self._rename(SECRET, reference.source)
            for reference in service.configs:
                self._rename(CONFIG, reference.source)
            services[name] = self._rename_in_labels(service)
        return replace(
            self._project,
            services=services,
            secrets=self._renamed[SECRET],
            configs=self._renamed[CONFIG],
        )

    def _rename_in_labels(self, service: ComposeService) -> ComposeService:
        """Return the service with the new names in the labels that name a domain's files."""
        labels = {key: self._rename_in_label(key, text) for key, text in service.labels.items()}
        if deploy := service.deploy:
            renamed = {key: self._rename_in_label(key, text) for key, text in deploy.labels.items()}
            deploy = replace(deploy, labels=renamed)
        return replace(service, labels=labels, deploy=deploy)

    def _rename_in_label(self, label: str, text: str) -> str:
        kind = _FILE_LABELS.get(normalize_word(label))
        if kind is None:
            return text
        keys = {file.name: key for key, file in self._declared[kind].items()}
        keys |= {key: key for key in self._declared[kind]}
        names = map(str.strip, text.split(","))
        return ",".join(self._rename(kind, keys[name]) if name in keys else name for name in names)

    def _rename(self, kind: str, key: str) -> str:
        """Return the name of a declared secret or config in the swarm."""
        renamed = self._renamed[kind]
        if key not in renamed:
            file = renamed[key] = self._declared[kind][key]
            if not file.external:
                with self._findings.collecting():
                    renamed[key] = replace(file, name=self._add_object(kind, file))
            elif self._client.find(f"/{kind}s/{quote(file.name)}") is None:
                fix = f"sampan {kind} create {file.name} FILE"
                self._findings.refuse(f"the external {kind} {file.name} doesn't exist", fix)
        return renamed[key].name

    def _add_object(self, kind: str, file: FileObject) -> str:
        """Add the object with the file's content, and return its name."""
        content = _read_content(kind, file)
        labels = add_stack_label(self._project, file.labels)
        if labels.pop(ON_UPDATE_LABEL, None):
            self._findings.warnings.append(
                f"{kind} {file.name}: label {ON_UPDATE_LABEL} has no effect on an atomic stack"
            )
        body: Json = {
            "Labels": labels,
            "Data": base64.b64encode(content or _EMPTY_TEMPLATE).decode(),
        }
        driver = file.template_driver if content else "golang"
        if driver:
            body["Templating"] = {"Name": driver}
        prefix = re.sub(r"[^A-Za-z0-9_.-]", "-", file.name)[:_MAX_PREFIX_LENGTH]
        name = self._changes.name_file(
            {"Kind": kind, "Prefix": prefix, "Data": body["Data"], "Templating": driver}
        )
        exists = any(existing["Spec"]["Name"] == name for existing in self._existing[kind])
        self.objects[kind, name] = PlannedFile(kind, {**body, "Name": name}, exists)
        return name


def _read_content(kind: str, file: FileObject) -> bytes:
    """Return the content. Raises InvalidArgument if it is unreadable or too large."""
    limit_bytes = _LIMIT_BYTES[kind]
    content = encode_content(file)
    if file.file:
        try:
            with Path(file.file).open("rb") as source:
                content = source.read(limit_bytes)
        except OSError as error:
            raise InvalidArgument(
                f"{kind} {file.name}: can't read {file.file}: {error.strerror}",
                hint=f"provide the file on this machine, or use an external {kind}",
            ) from error
    if len(content) >= limit_bytes:
        raise InvalidArgument(
            f"{kind} {file.name} must be smaller than {limit_bytes // 1024} KiB",
            hint="split the file, or keep it in a volume",
        )
    return content
