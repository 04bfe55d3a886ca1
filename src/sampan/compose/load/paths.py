"""Paths in a Compose file: relative ones start at the project's (or included file's) directory."""

import os.path
from collections.abc import Callable
from pathlib import Path as FilePath
from typing import Any

from sampan.compose.load.errors import BadKey, KeyPath
from sampan.compose.load.rules import PathRules

_REMOTE_PREFIXES = ("https://", "http://", "git://", "ssh://", "github.com/", "git@")
_DRIVE_PREFIX_LENGTH = 3  # C:\


class PathResolver:
    """A resolver of a canonical tree's paths against `base`, in place; `~` means `home`."""

    def __init__(self, base: str, home: str) -> None:
        self._base = base
        self._home = home

    def resolve(self, tree: Any) -> None:
        """Resolve the tree's paths in place. Raises BadKey for a bind mount without a source."""
        for step, parent, key, path in _PATH_RULES.walk(tree):
            parent[key] = step(self, parent[key], path)

    def resolve_path(self, value: Any, path: KeyPath) -> Any:
        """Return a path with `~` expanded, resolved against the base.

        An absolute or empty path, and a value that is not a string, are returned unchanged.
        """
        if not isinstance(value, str) or not value:
            return value
        if value.startswith("~") and self._home:
            value = os.path.normpath(f"{self._home}/{value[1:]}")
        return value if value.startswith("/") else os.path.normpath(f"{self._base}/{value}")

    def resolve_unless_windows(self, value: Any, path: KeyPath) -> Any:
        """Resolve a path unless it is a Windows path; "" means the base."""
        is_windows = isinstance(value, str) and (
            value.startswith("\\\\")
            or (len(value) >= _DRIVE_PREFIX_LENGTH and value[1:3] in (":\\", ":/"))
        )
        if value == "":
            return self._base
        return value if is_windows else self.resolve_path(value, path)

    def resolve_context(self, value: Any, path: KeyPath) -> Any:
        """Resolve a build context unless it is a URL or a service."""
        if (
            not isinstance(value, str)
            or "://" in value
            or value.startswith(("service:", *_REMOTE_PREFIXES))
        ):
            return value
        return self.resolve_path(value, path)

    def resolve_watch_path(self, value: Any, path: KeyPath) -> Any:
        """Resolve a watched path and its first symbolic link, since events come from the target."""
        value = self.resolve_path(value, path)
        if not isinstance(value, str):
            return value
        parts = FilePath(value).parts
        for length in range(1, len(parts) + 1):
            prefix = os.path.join(*parts[:length])  # noqa: PTH118 - must not be normalized
            if os.path.islink(prefix):  # noqa: PTH114 - as above
                return value.replace(prefix, os.path.realpath(prefix), 1)
        return value

    def resolve_mount(self, value: Any, path: KeyPath) -> Any:
        """Resolve the source of a bind mount. Raises BadKey if it has none."""
        if not isinstance(value, dict) or value.get("type") != "bind":
            return value
        if "source" not in value:
            problem = 'invalid mount config for type "bind": field Source must not be empty'
            raise BadKey(path, problem, omit_path=True)
        value["source"] = self.resolve_unless_windows(value["source"], path)
        return value

    def resolve_driver_options(self, value: Any, path: KeyPath) -> Any:
        """Resolve the `device` of a local volume that is a bind mount."""
        if isinstance(value, dict) and value.get("driver") == "local":
            options = value.get("driver_opts")
            if isinstance(options, dict) and options.get("o") == "bind" and "device" in options:
                options["device"] = self.resolve_unless_windows(options["device"], path)
        return value


_PATH_RULES: PathRules[Callable[[PathResolver, Any, KeyPath], Any]] = PathRules(
    {
        "services.*.build.context": PathResolver.resolve_context,
        "services.*.build.additional_contexts.*": PathResolver.resolve_context,
        "services.*.build.ssh.*": PathResolver.resolve_unless_windows,
        "services.*.env_file.*.path": PathResolver.resolve_path,
        "services.*.label_file.*": PathResolver.resolve_path,
        "services.*.extends.file": PathResolver.resolve_path,
        "services.*.develop.watch.*.path": PathResolver.resolve_watch_path,
        "services.*.volumes.*": PathResolver.resolve_mount,
        "configs.*.file": PathResolver.resolve_unless_windows,
        "secrets.*.file": PathResolver.resolve_unless_windows,
        "volumes.*": PathResolver.resolve_driver_options,
    }
)
