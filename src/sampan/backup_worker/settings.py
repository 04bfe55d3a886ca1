"""Validate the backup settings that a user provides, and merge them with the stored ones."""

import os
from collections.abc import Mapping
from pathlib import Path

import msgspec
from msgspec.structs import asdict, replace

from sampan.backup_worker.retention import KEEP_ALL, parse_keep
from sampan.engine.backups.model import BackupSettings
from sampan.engine.backups.patterns import is_pattern
from sampan.engine.backups.sources import KERNEL_TREES, EngineData, is_within, list_sources
from sampan.errors import InvalidArgument
from sampan.lib.cron import parse_schedule
from sampan.wire.extensions.label_values import normalize_duration


def merge_settings(stored: BackupSettings, overrides: Mapping[str, object]) -> BackupSettings:
    """Return the stored settings with the `overrides` applied and durations normalized.

    Paths are added to `include` and `exclude`; adding a path to one removes it from the other.
    Including a volume or a pattern only undoes its exclusion. Raises InvalidArgument for an invalid
    value, or an included path that is `/`, a kernel file system or below an excluded path.
    """
    try:
        merged = msgspec.convert(asdict(stored) | dict(overrides), BackupSettings)
        durations = {
            "max_pause": normalize_duration(merged.max_pause),
            "max_dump": normalize_duration(merged.max_dump),
        }
    except ValueError as error:
        raise InvalidArgument(f"invalid backup settings: {error}") from error
    if merged.webhook and not merged.webhook.startswith(("http://", "https://")):
        raise InvalidArgument("the webhook must be an http or https address")
    if merged.schedule != "off":
        parse_schedule(merged.schedule, merged.timezone)
    if merged.keep.strip().lower() == KEEP_ALL:
        merged = replace(merged, keep=KEEP_ALL)
    else:
        parse_keep(merged.keep)
    included = set(merged.include if "include" in overrides else ())
    excluded = set(merged.exclude if "exclude" in overrides else ())
    exclude = sorted(set(stored.exclude) - included | excluded)
    for pattern in [name for name in included if is_pattern(name) and not os.path.lexists(name)]:
        if pattern not in stored.exclude:
            raise InvalidArgument(
                f"{pattern} can't be included", hint="specify a file or directory"
            )
        included.remove(pattern)  # including a pattern only undoes its exclusion
    for path in included:
        if path == "/" or is_within(path, KERNEL_TREES):
            raise InvalidArgument(
                f"{path} can't be saved", hint="include the directories that contain data"
            )
        if excluded_parents := [
            excluded_path for excluded_path in exclude if is_within(path, [excluded_path])
        ]:
            raise InvalidArgument(f"{path} can't be included: {excluded_parents[0]} is excluded")
    include = sorted(path for path in set(stored.include) - excluded | included if path[:1] == "/")
    return replace(merged, **durations, include=include, exclude=exclude)


def check_paths(
    settings: BackupSettings, overrides: Mapping[str, object], engine: EngineData
) -> None:
    """Raise InvalidArgument for an unknown volume or a missing included path.

    Also raises it for a new repository in a directory that contains the data root or a backup
    source.
    """
    requested = msgspec.convert(overrides, BackupSettings)
    volumes = {volume.Name for volume in engine.volumes}
    for name in {*requested.include, *requested.exclude} - volumes:
        if is_pattern(name):
            continue
        if not name.startswith("/"):
            hint = f"for a directory, write ./{name}"
            if name in requested.exclude:
                hint += f"; for every path with that name, '**/{name}'"
            raise InvalidArgument(f"no such volume: {name}", hint=hint)
        if name in requested.include and not os.path.lexists(name):
            raise InvalidArgument(f"{name} doesn't exist on the engine's machine")
    directory = (
        os.path.realpath(requested.repository) if requested.repository.startswith("/") else ""
    )
    if directory and not Path(directory, "keys").is_dir():
        sources = list_sources(engine, replace(settings, repository=""))
        paths = [
            source.path for source in sources if not source.skip_reason and source.path != directory
        ]
        for path in [os.path.realpath(engine.data_root), *paths]:
            if is_within(path, [directory]):
                hint = f"give it its own directory, such as {Path(directory, 'sampan-backups')}"
                raise InvalidArgument(
                    f"the repository can't be in a directory that contains the data in {path}",
                    hint=hint,
                )
