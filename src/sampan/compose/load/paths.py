"""Paths in a Compose file: relative ones start at the project's (or included file's) directory."""

import os.path
from collections.abc import Callable
from pathlib import Path as FilePath
from typing import Any

from sampan.compose.load.failures import BadKey, Path
from sampan.compose.load.rules import PathRules

_REMOTE = ("https://", "http://", "git://", "ssh://", "github.com/", "git@")
_WINDOWS = 3  # C:\


class PathResolver:
    """A resolver of a canonical tree's paths against `base`, in place; `~` means `home`."""

    def __init__(self, base: str, home: str) -> None:
        self._base = base
        self._home = home

    def resolve(self, tree: Any) -> None:
        """Resolve the tree's paths in place. Raises BadKey for a bind mount without a source."""
        for step, parent, key, path in _PLACES.walk(tree):
            parent[key] = step(self, parent[key], path)

    def absolute(self, value: Any, path: Path) -> Any:
        """Return a path with `~` expanded, resolved against the base."""
        if not isinstance(value, str) or not value:
            return value
        if value.startswith("~") and self._home:
            value = os.path.normpath(f"{self._home}/{value[1:]}")
        return value if value.startswith("/") else os.path.normpath(f"{self._base}/{value}")

    def maybe_windows(self, value: Any, path: Path) -> Any:
        """Resolve a path unless it is a Windows path; "" means the base."""
        windows = isinstance(value, str) and (
            value.startswith("\\\\") or (len(value) >= _WINDOWS and value[1:3] in (":\\", ":/"))
        )
        if value == "":
            return self._base
        return value if windows else self.absolute(value, path)

    def context(self, value: Any, path: Path) -> Any:
        """Resolve a build context unless it is a URL or a service."""
        if not isinstance(value, str) or "://" in value or value.startswith(("service:", *_REMOTE)):
            return value
        return self.absolute(value, path)

    def watched(self, value: Any, path: Path) -> Any:
        """Resolve a watched path and its first symbolic link, since events come from the target."""
        value = self.absolute(value, path)
        if not isinstance(value, str):
            return value
        parts = FilePath(value).parts
        for length in range(1, len(parts) + 1):
            place = os.path.join(*parts[:length])  # noqa: PTH118 - must not be normalized
            if os.path.islink(place):  # noqa: PTH114 - as above
                return value.replace(place, os.path.realpath(place), 1)
        return value

    def mount(self, value: Any, path: Path) -> Any:
        """Resolve the source of a bind mount. Raises BadKey if it has none."""
        if not isinstance(value, dict) or value.get("type") != "bind":
            return value
        if "source" not in value:
            problem = 'invalid mount config for type "bind": field Source must not be empty'
            raise BadKey(path, problem, whole=True)
        value["source"] = self.maybe_windows(value["source"], path)
        return value

    def driver_options(self, value: Any, path: Path) -> Any:
        """Resolve the `device` of a local volume that is a bind mount."""
        if isinstance(value, dict) and value.get("driver") == "local":
            options = value.get("driver_opts")
            if isinstance(options, dict) and options.get("o") == "bind" and "device" in options:
                options["device"] = self.maybe_windows(options["device"], path)
        return value


_PLACES: PathRules[Callable[[PathResolver, Any, Path], Any]] = PathRules(
    {
        "services.*.build.context": PathResolver.context,
        "services.*.build.additional_contexts.*": PathResolver.context,
        "services.*.build.ssh.*": PathResolver.maybe_windows,
        "services.*.env_file.*.path": PathResolver.absolute,
        "services.*.label_file.*": PathResolver.absolute,
        "services.*.extends.file": PathResolver.absolute,
        "services.*.develop.watch.*.path": PathResolver.watched,
        "services.*.volumes.*": PathResolver.mount,
        "configs.*.file": PathResolver.maybe_windows,
        "secrets.*.file": PathResolver.maybe_windows,
        "volumes.*": PathResolver.driver_options,
    }
)
