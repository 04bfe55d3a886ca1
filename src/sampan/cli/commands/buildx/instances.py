"""Builder instances created by `buildx create`, stored in buildx's own files.

    <config>/buildx/instances/<name>   {"Name": .., "Driver": .., "Nodes": [..]}
    <config>/buildx/current            {"Name": ..}

Sampan builds in the engine, which has the features for which buildx needs a container. All names
therefore refer to the same builder, and scripts that create a builder continue to work.
"""

import os
import re
from pathlib import Path

from sampan.cli.context import Context
from sampan.cli.type_hints import Any
from sampan.errors import InvalidArgument, NotFound
from sampan.lib.atomicfile import write_atomic
from sampan.lib.jsontext import NotJson, decode, encode

DEFAULT_BUILDER = "default"
DEFAULT_DRIVER = "docker"
_NAME_PATTERN = re.compile(r"[a-zA-Z][\w.-]*")


class Builders:
    """The builder names of one user."""

    def __init__(self, context: Context) -> None:
        directory = context.environment.get("BUILDX_CONFIG") or f"{context.directory}/buildx"
        self._directory = Path(directory)
        self._name_from_env = context.environment.get("BUILDX_BUILDER", "")

    @property
    def current(self) -> str:
        """Return the selected builder's name, or "default" if that builder does not exist.

        BUILDX_BUILDER overrides the saved selection.
        """
        name = self._name_from_env or str(_read_json(self._directory / "current").get("Name") or "")
        return name if name in self.list_all() else DEFAULT_BUILDER

    def list_all(self) -> dict[str, str]:
        """Return the requested driver of each builder by name, starting with "default"."""
        drivers = {DEFAULT_BUILDER: DEFAULT_DRIVER}
        instances = self._directory / "instances"
        for name in sorted(os.listdir(instances) if instances.is_dir() else ()):
            drivers[name] = str(_read_json(instances / name).get("Driver") or DEFAULT_DRIVER)
        return drivers

    def check_exists(self, name: str) -> None:
        """Raise NotFound unless the builder exists; "" means the current one."""
        if name and name not in self.list_all():
            raise NotFound(f'ERROR: no builder "{name}" found')

    def create(self, name: str, driver: str, address: str) -> None:
        """Write or overwrite a builder's file. Raises InvalidArgument for an invalid name."""
        if not _NAME_PATTERN.fullmatch(name):
            raise InvalidArgument(f"ERROR: invalid builder name {name}")
        node = {"Name": f"{name}0", "Endpoint": address, "Platforms": None, "Flags": None}
        values = {"Name": name, "Driver": driver, "Nodes": [node], "Dynamic": False}
        self._write(self._directory / "instances" / name, values)

    def use(self, name: str, address: str) -> None:
        """Save the builder as the current one for the engine at `address`. Raises NotFound."""
        self.check_exists(name)
        stored_name = "" if name == DEFAULT_BUILDER else name
        self._write(
            self._directory / "current", {"Key": address, "Name": stored_name, "Global": False}
        )

    def remove(self, name: str) -> None:
        """Delete a builder's file. Raises NotFound, or InvalidArgument for the default builder."""
        self.check_exists(name)
        if name == DEFAULT_BUILDER:
            raise InvalidArgument("ERROR: the default builder can't be removed")
        (self._directory / "instances" / name).unlink()

    def _write(self, path: Path, values: dict[str, Any]) -> None:
        """Write a JSON file atomically, creating its directory with mode 0700."""
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_atomic(path, encode(values).encode())


def _read_json(path: Path) -> dict[str, Any]:
    """Return a JSON file's object, or {} if it is missing or unreadable."""
    try:
        document = decode(path.read_bytes())
    except (OSError, NotJson):
        return {}
    return document if isinstance(document, dict) else {}
