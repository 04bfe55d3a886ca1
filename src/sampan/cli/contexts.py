"""Docker contexts: named engine endpoints, stored in files shared with the docker CLI.

    <config>/config.json                  "currentContext": NAME
    <config>/contexts/meta/<id>/meta.json {"Name": .., "Metadata": {"Description": ..}, "Endpoints":
                                          {"docker": {"Host": .., "SkipTLSVerify": ..}}}
    <config>/contexts/tls/<id>/docker/    ca.pem, cert.pem, key.pem

`<id>` is the SHA-256 of the name. The `default` context has no files: DOCKER_HOST defines it. This
module is imported only to use another context or to manage contexts.
"""

import hashlib
import shutil
from pathlib import Path

from sampan.cli.config import DEFAULT_CONTEXT
from sampan.cli.type_hints import Any
from sampan.client.transport import EngineAddress, TlsFiles
from sampan.errors import InvalidArgument, NotFound
from sampan.lib.atomicfile import write_atomic
from sampan.lib.jsontext import NotJson, decode, encode

DOCKER_ENDPOINT = "docker"  # the only endpoint of a context that Sampan uses
TLS_FILE_NAMES = ("ca.pem", "cert.pem", "key.pem")
NAME_PATTERN = "^[a-zA-Z0-9][a-zA-Z0-9_.+-]+$"


class StoredContext:
    """A Docker context. `values` is the content of its meta.json, including unknown keys."""

    def __init__(self, directory: str, name: str, values: dict[str, Any] | None = None) -> None:
        context_id = hashlib.sha256(name.encode()).hexdigest()
        self.name = name
        self.meta_dir = Path(directory, "contexts/meta", context_id)
        self.tls_dir = Path(directory, "contexts/tls", context_id)
        self.values = values or {"Name": name, "Metadata": {}, "Endpoints": {}}

    @property
    def description(self) -> str:
        return str((self.values.get("Metadata") or {}).get("Description", ""))

    @property
    def host(self) -> str:
        return str(self.docker_endpoint.get("Host", ""))

    @property
    def docker_endpoint(self) -> dict[str, Any]:
        """Return the settings of the context's Docker endpoint, or an empty dict."""
        endpoint = (self.values.get("Endpoints") or {}).get(DOCKER_ENDPOINT)
        return endpoint if isinstance(endpoint, dict) else {}

    def list_tls(self) -> dict[str, list[str]]:
        """Return the names of the TLS files, by endpoint."""
        tls_files: dict[str, list[str]] = {}
        for path in sorted(self.tls_dir.glob("*/*")):
            tls_files.setdefault(path.parent.name, []).append(path.name)
        return tls_files

    def read_tls(self) -> dict[str, bytes]:
        """Return the contents of the TLS files, by names such as "docker/ca.pem"."""
        return {
            f"{endpoint}/{name}": (self.tls_dir / endpoint / name).read_bytes()
            for endpoint, names in self.list_tls().items()
            for name in names
        }

    def make_endpoint(self) -> EngineAddress:
        """Return the address and TLS files of the context's engine.

        TLS is used if there are TLS files or `SkipTLSVerify` is set, but never for a Unix socket.
        Raises InvalidArgument if the context has no Docker endpoint.
        """
        if not self.host:
            raise InvalidArgument(f'context "{self.name}" has no docker endpoint')
        paths = [str(path) if path.exists() else "" for path in self._list_tls_paths()]
        skip = bool(self.docker_endpoint.get("SkipTLSVerify"))
        tls = TlsFiles(*paths, verify=not skip) if any(paths) or skip else None
        return EngineAddress(self.host, tls=None if self.host.startswith("unix:") else tls)

    def _list_tls_paths(self) -> list[Path]:
        return [self.tls_dir / DOCKER_ENDPOINT / name for name in TLS_FILE_NAMES]

    def write(self, material: dict[str, bytes] | None = None) -> None:
        """Save the context; `material`, in the form of `read_tls`, replaces its TLS files."""
        if material is not None:
            shutil.rmtree(self.tls_dir, ignore_errors=True)
        for name, content in (material or {}).items():
            path = self.tls_dir / name
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_atomic(path, content, mode=0o600)
        self.meta_dir.mkdir(mode=0o755, parents=True, exist_ok=True)
        write_atomic(self.meta_dir / "meta.json", encode(self.values).encode(), mode=0o644)

    def remove(self) -> None:
        """Delete the context's metadata and TLS files, ignoring errors."""
        shutil.rmtree(self.meta_dir, ignore_errors=True)
        shutil.rmtree(self.tls_dir, ignore_errors=True)


def decode_metadata(data: bytes) -> dict[str, Any]:
    """Decode a meta.json. Raises NotJson, also if a field has the wrong type."""
    values = decode(data)
    if isinstance(values, dict):
        endpoints = values.get("Endpoints") or {}
        engine = endpoints.get(DOCKER_ENDPOINT) or {} if isinstance(endpoints, dict) else None
        if (
            isinstance(values.get("Metadata") or {}, dict)
            and isinstance(engine, dict)
            and isinstance(engine.get("Host", ""), str)
        ):
            return values
    raise NotJson("invalid context metadata")


def read_context(directory: str, name: str) -> StoredContext:
    """Read a stored context. Raises NotFound, or InvalidArgument for a malformed file."""
    stored = StoredContext(directory, name)
    path = stored.meta_dir / "meta.json"
    try:
        stored.values = decode_metadata(path.read_bytes())
    except OSError as error:
        reason = str(error.strerror).lower()
        raise NotFound(f'context "{name}": context not found: open {path}: {reason}') from error
    except NotJson as error:
        raise InvalidArgument(f'context "{name}": {path}: {error}') from error
    return stored


def list_contexts(directory: str) -> list[StoredContext]:
    """Return all contexts but `default`, skipping unreadable files."""
    contexts = []
    for path in Path(directory, "contexts/meta").glob("*/meta.json"):
        try:
            values = decode_metadata(path.read_bytes())
            contexts.append(StoredContext(directory, str(values["Name"]), values))
        except (OSError, NotJson, KeyError):
            continue
    return contexts


def check_name(name: str) -> None:
    """Raise InvalidArgument unless a new context may have this name."""
    import re

    if name == DEFAULT_CONTEXT:
        raise InvalidArgument('"default" is a reserved context name')
    if not re.match(NAME_PATTERN, name):
        rule = f'names are validated against regexp "{NAME_PATTERN}"'
        raise InvalidArgument(f'context name "{name}" is invalid, {rule}')
