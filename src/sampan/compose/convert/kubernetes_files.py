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

MAX_OBJECT_BYTES = 1 << 20  # maximum size of a ConfigMap or Secret
SECRET_DIRECTORY = "/run/secrets/"  # noqa: S105 - a path
OBJECT_KINDS = {"configs": "ConfigMap", "secrets": "Secret"}


class FileManifests:
    """The ConfigMaps and Secrets of a project; each is created when it is first mounted."""

    def __init__(self, scope: KubernetesScope) -> None:
        self._scope = scope
        self._objects: dict[tuple[str, str], Manifest] = {}

    @property
    def manifests(self) -> list[Manifest]:
        """Return the objects, sorted by kind and name."""
        return [self._objects[key] for key in sorted(self._objects)]

    def add_reference(
        self, kind: str, service: ComposeService, file_reference: FileReference
    ) -> tuple[str, str]:
        """Add the object for a service's config or secret, and return its name and key.

        `kind` is "configs" or "secrets". If the content is external, unavailable or over 1 MiB,
        only reports that the object must exist.
        """
        file_object = getattr(self._scope.project, kind).get(file_reference.source) or FileObject()
        key = make_file_key(file_reference.source)
        if file_object.external:
            return self._get_external_name(kind, file_reference.source, file_object), key
        name = self._scope.files.allocate(file_reference.source, f"{kind} {file_reference.source}")
        content = self._read_content(file_object)
        key_path = f"{kind}.{file_reference.source}"
        self._scope.report.add_dropped_fields(
            "", key_path, file_object, {"template_driver": "not supported"}
        )
        if content is None or len(content) > MAX_OBJECT_BYTES:
            reason = "larger than 1 MiB" if content is not None else "its content is not available"
            self._scope.report.add_dropped(
                "", key_path, f"{reason}: create the {OBJECT_KINDS[kind]} {name} with the key {key}"
            )
        else:
            self._add(OBJECT_KINDS[kind], name, {key: content})
        return name, key

    def _get_external_name(self, kind: str, source: str, file_object: FileObject) -> str:
        """Return an external secret's or config's name, and report that it must exist."""
        name = self._scope.files.allocate(file_object.name or source, f"{kind} {source}")
        self._scope.report.add_changed(
            "",
            f"{kind}.{source}.external",
            f"the {OBJECT_KINDS[kind]} {name} must exist, with the key {make_file_key(source)}",
        )
        return name

    def _read_content(self, file_object: FileObject) -> bytes | None:
        """Return a secret's or config's content, from its file or inline.

        Returns None for a driver, an unreadable file or an unset environment variable.
        """
        if file_object.driver:
            return None
        if file_object.file:
            return self._scope.source.read(file_object.file)
        if file_object.environment and not file_object.content:
            environment = self._scope.project.environment
            return b"" if file_object.environment in environment else None
        return file_object.content.encode()

    def add_mounted_file(
        self, service: ComposeService, path: str, content: bytes
    ) -> tuple[str, str]:
        """Add a ConfigMap for a bind-mounted project file; return its name and key."""
        name = self._scope.files.allocate(
            f"{service.name}-{path.rpartition('/')[2]}", f"{service.name} {path}"
        )
        key = make_file_key(path.rpartition("/")[2])
        self._add("ConfigMap", name, {key: content})
        return name, key

    def add_env_file(self, service: ComposeService, values: Mapping[str, str]) -> list[Manifest]:
        """Add a ConfigMap for the variables of env files, and return the `envFrom` for it.

        Reports and omits invalid names. Without valid variables, adds nothing and returns [].
        """
        valid = {name: text.encode() for name, text in values.items() if is_file_key(name)}
        for name in values.keys() - valid.keys():
            self._scope.report.add_dropped(
                service.name, f"env_file.{name}", "not a valid environment variable name"
            )
        if not valid:
            return []
        name = self._scope.files.allocate(f"{service.name}-env", f"{service.name} env_file")
        self._add("ConfigMap", name, valid)
        return [{"configMapRef": {"name": name}}]

    def _add(self, kind: str, name: str, values: Mapping[str, bytes]) -> None:
        """Add or replace a ConfigMap or Opaque Secret; values that aren't UTF-8 are base64."""
        text: dict[str, str] = {}
        binary: dict[str, str] = {}
        for key, content in sorted(values.items()):
            try:
                text[key] = content.decode()
            except UnicodeDecodeError:
                binary[key] = base64.b64encode(content).decode()
        is_secret = kind == "Secret"
        manifest: Manifest = {
            "apiVersion": "v1",
            "kind": kind,
            "metadata": self._scope.make_metadata(name),
        }
        manifest |= {"type": "Opaque"} if is_secret else {}
        manifest |= {"stringData" if is_secret else "data": text} if text else {}
        manifest |= {"data" if is_secret else "binaryData": binary} if binary else {}
        self._objects[kind, name] = manifest


def get_mount_path(kind: str, file_reference: FileReference) -> str:
    """Return the path at which Compose mounts a config or secret."""
    directory = SECRET_DIRECTORY if kind == "secrets" else "/"
    path = file_reference.target or file_reference.source
    return path if path.startswith("/") else directory + path
