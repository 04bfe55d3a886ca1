"""Describe a container's previous version, and check that the host still has its files."""

from collections.abc import Collection, Mapping

from sampan.compose.api import EngineApi, Json
from sampan.compose.model.labels import SERVICE
from sampan.errors import Conflict
from sampan.lib.ids import shorten_id


def check_bind_sources(
    api: EngineApi,
    previous: Mapping[str, Json],
    inspected: Mapping[str, Json],
    migrations: Collection[str],
) -> list[str]:
    """Raise Conflict if a previous container would get an empty directory in place of its files.

    `previous` and `inspected` are by container name. Return the other missing paths: those of
    migrations, and directories that may have been caches.
    """
    lost: set[str] = set()
    missing: set[str] = set()
    for name, replaced in previous.items():
        if not (binds := replaced.get("Binds")):
            continue
        mounts = inspected.get(name, {}).get("Mounts") or ()
        current_binds = {
            mount["Destination"]: mount["Source"] for mount in mounts if mount["Type"] == "bind"
        }
        if file_report := api.describe_files([*binds.values(), *current_binds.values()], ()):
            missing.update(path for path in binds.values() if path in file_report["Missing"])
            if replaced["Config"]["Labels"][SERVICE] not in migrations:
                lost |= _list_lost_sources(replaced, current_binds, file_report)
    if lost:
        raise Conflict(
            f"nothing was rolled back: the host no longer has {', '.join(sorted(lost))}, "
            "which the previous version mounts",
            hint="restore the missing files from git or a backup, then retry the rollback",
        )
    return sorted(missing)


def _list_lost_sources(
    previous: Json, current_binds: Mapping[str, str], file_report: Json
) -> set[str]:
    """Return the previous container's missing files and moved directories, per `file_report`.

    `current_binds` has the sources of its successor's bind mounts, by target.
    """
    lost = {path for path in previous["MountedFiles"] if path in file_report["Absent"]}
    for target, source in previous["Binds"].items():
        has_content = target in current_binds and current_binds[target] not in file_report["Absent"]
        if has_content and source in file_report["Missing"]:
            lost.add(source)
    return lost


def format_image(previous: Json) -> str:
    """Return a previous version's image as `NAME (SHORT_ID)`."""
    return f"{previous['Config']['Image']} ({shorten_id(previous['Images'][0].rpartition(':')[2])})"
