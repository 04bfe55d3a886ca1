"""Converts configs, secrets, env files and mounted single files to ConfigMaps and Secrets.

A config or secret is one object with one key, mounted by `subPath` where Compose would put it.
If the content is unavailable (external, provided by a driver, or a missing file), no object is
written. The reference remains, and the report says what must exist first.
"""

import base64
from collections.abc import Mapping

from sampan.compose.convert.kubernetes_scope import KubernetesScope, Manifest
from sampan.compose.convert.names import is_file_key, make_file_key
from sampan.compose.model.attributes import FileReference
from sampan.compose.model.model import ComposeService, FileObject

LARGEST = 1 << 20  # maximum size of a ConfigMap or Secret
SECRET_FOLDER = "/run/secrets/"  # noqa: S105 - a path
CONTENT = {"configs": "ConfigMap", "secrets": "Secret"}


class FileManifests:
    """The ConfigMaps and Secrets of a project; each is created when it is first mounted."""

    def __init__(self, scope: KubernetesScope) -> None:
        self._scope = scope
        self._objects: dict[tuple[str, str], Manifest] = {}

    @property
    def manifests(self) -> list[Manifest]:
        return [self._objects[key] for key in sorted(self._objects)]

    def reference(
        self, kind: str, service: ComposeService, file_reference: FileReference
    ) -> tuple[str, str]:
        """Add the object for a service's config or secret, and return its name and key."""
        part = getattr(self._scope.project, kind).get(file_reference.source) or FileObject()
        key = make_file_key(file_reference.source)
        if part.external:
            return self._name_external(kind, file_reference.source, part), key
        name = self._scope.files.of(file_reference.source, f"{kind} {file_reference.source}")
        content = self._read_content(part)
        where = f"{kind}.{file_reference.source}"
        self._scope.report.fields("", where, part, {"template_driver": "not supported"})
        if content is None or len(content) > LARGEST:
            why = "larger than 1 MiB" if content is not None else "its content is not available"
            self._scope.report.dropped(
                "", where, f"{why}: create the {CONTENT[kind]} {name} with the key {key}"
            )
        else:
            self._add(CONTENT[kind], name, {key: content})
        return name, key

    def _name_external(self, kind: str, source: str, part: FileObject) -> str:
        """Return an external secret's or config's name, and report that it must exist."""
        name = self._scope.files.of(part.name or source, f"{kind} {source}")
        self._scope.report.changed(
            "",
            f"{kind}.{source}.external",
            f"the {CONTENT[kind]} {name} must exist, with the key {make_file_key(source)}",
        )
        return name

    def _read_content(self, part: FileObject) -> bytes | None:
        """Return a secret's or config's content, or None if it is unavailable."""
        if part.driver:
            return None
        if part.file:
            return self._scope.source.read(part.file)
        if part.environment and not part.content:
            environment = self._scope.project.environment
            return b"" if part.environment in environment else None
        return part.content.encode()

    def mounted(self, service: ComposeService, path: str, content: bytes) -> tuple[str, str]:
        """Add a ConfigMap for a bind-mounted project file; return its name and key."""
        name = self._scope.files.of(
            f"{service.name}-{path.rpartition('/')[2]}", f"{service.name} {path}"
        )
        key = make_file_key(path.rpartition("/")[2])
        self._add("ConfigMap", name, {key: content})
        return name, key

    def variables(self, service: ComposeService, values: Mapping[str, str]) -> list[Manifest]:
        """Add a ConfigMap for the variables of env files, and return the `envFrom` for it."""
        kept = {name: text.encode() for name, text in values.items() if is_file_key(name)}
        for name in values.keys() - kept.keys():
            self._scope.report.dropped(
                service.name, f"env_file.{name}", "not a valid environment variable name"
            )
        if not kept:
            return []
        name = self._scope.files.of(f"{service.name}-env", f"{service.name} env_file")
        self._add("ConfigMap", name, kept)
        return [{"configMapRef": {"name": name}}]

    def _add(self, kind: str, name: str, values: Mapping[str, bytes]) -> None:
        """Add a ConfigMap or Secret, as `kind` says, that holds the values."""
        text: dict[str, str] = {}
        binary: dict[str, str] = {}
        for key, content in sorted(values.items()):
            try:
                text[key] = content.decode()
            except UnicodeDecodeError:
                binary[key] = base64.b64encode(content).decode()
        secret = kind == "Secret"
        manifest: Manifest = {
            "apiVersion": "v1",
            "kind": kind,
            "metadata": self._scope.metadata(name),
        }
        manifest |= {"type": "Opaque"} if secret else {}
        manifest |= {"stringData" if secret else "data": text} if text else {}
        manifest |= {"data" if secret else "binaryData": binary} if binary else {}
        self._objects[kind, name] = manifest


def get_mount_path(kind: str, file_reference: FileReference) -> str:
    """Return the path at which Compose mounts a config or secret."""
    folder = SECRET_FOLDER if kind == "secrets" else "/"
    path = file_reference.target or file_reference.source
    return path if path.startswith("/") else folder + path
