"""Keeps the daemon on the release that it started with, even if an upgrade replaces its files.

The daemon imports many modules on first use. At startup it stores their compressed source, which
takes far less memory than importing them. If a module's file has changed when the module is needed,
the stored source is imported instead. Subprocesses run entirely from the new files.
"""

import sys
import zlib
from contextlib import suppress
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from pathlib import Path
from types import CodeType

from sampan.errors import Unavailable
from sampan.lib import build_info

# The subpackages that only other programs import.
OTHER_PROGRAMS = frozenset({"backup", "backup_worker", "cli", "dashboard", "hub", "takeover"})
UPGRADE_NOTICE = "Sampan was upgraded after this engine started: restart the engine"


class DaemonUpgraded(Unavailable):
    def __init__(self) -> None:
        super().__init__(UPGRADE_NOTICE)


class PinnedModules:
    """A finder for `sys.meta_path`."""

    def __init__(self, package: Path = Path(__file__).parents[1]) -> None:
        self._package = package
        self._install_stamp = build_info.read_install_stamp(package)
        self._sources: dict[str, tuple[Path, bytes]] = {}

    def is_upgraded(self) -> bool:
        return build_info.read_install_stamp(self._package) != self._install_stamp

    def pin(self) -> None:
        """Store the modules that are not imported yet, and install the finder. Blocks.

        Raises DaemonUpgraded if the files were replaced since this object was created.
        """
        for subpackage in self._package.iterdir():
            if subpackage.name in OTHER_PROGRAMS:
                continue
            for path in subpackage.rglob("*.py"):
                name = ".".join(path.parts[len(self._package.parts) - 1 :])
                name = name.removesuffix(".py").removesuffix(".__init__")
                if name not in sys.modules:
                    self._sources[name] = (path, zlib.compress(path.read_bytes(), 1))
        if self.is_upgraded():
            raise DaemonUpgraded
        sys.meta_path.insert(0, self)

    def find_spec(self, name: str, _path: object, _target: object = None) -> ModuleSpec | None:
        """Return the spec of a stored module whose file has changed, or else None.

        After an upgrade, raises DaemonUpgraded for a module of the package that is not stored.
        """
        if name not in self._sources:
            if name.startswith(f"{self._package.name}.") and self.is_upgraded():
                raise DaemonUpgraded
            return None
        path, compressed = self._sources[name]
        source = zlib.decompress(compressed)
        with suppress(FileNotFoundError):
            if path.read_bytes() == source and not self.is_upgraded():
                return None  # Python's own finder uses the cached bytecode
        return spec_from_file_location(name, path, loader=_StoredLoader(name, path, source))


class _StoredLoader(SourceFileLoader):
    def __init__(self, name: str, path: Path, source: bytes) -> None:
        super().__init__(name, str(path))
        self._source = source

    def get_code(self, _name: str) -> CodeType:
        return self.source_to_code(self._source, self.path)
