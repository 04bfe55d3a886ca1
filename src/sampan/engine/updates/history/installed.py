"""Compare a project's containers with the versions that its history has recorded. Pure."""

from collections.abc import Iterable, Mapping, Sequence

from sampan.engine.containers.record import Container
from sampan.engine.updates.history.changes import drop_reverted, list_touched
from sampan.engine.updates.outcomes import make_version_key
from sampan.engine.updates.project import get_service, list_awaited
from sampan.wire.projects.replacement import ProjectChange

InstalledVersions = Mapping[str, list[str]]  # as `ProjectChange.Installed`


def map_installed(members: Iterable[Container]) -> dict[str, list[str]]:
    """Return the version key of each replica, by service."""
    installed: dict[str, list[str]] = {}
    for member in members:
        installed.setdefault(get_service(member), []).append(make_version_key(member))
    return installed


def map_expected(
    entries: Sequence[ProjectChange], members: Sequence[Container]
) -> dict[str, list[str]]:
    """Return the versions that would be installed if only recorded changes had happened.

    A service that was changed after the last record of its version is assumed to be as expected.
    """
    actual = map_installed(members)
    changed: set[str] = set()
    for entry in reversed(drop_reverted(entries)):
        if entry.Installed is not None:
            recorded = {name: keys for name, keys in entry.Installed.items() if name not in changed}
            return recorded | {name: keys for name, keys in actual.items() if name in changed}
        changed |= list_touched(entry) | set(entry.Created)
    return actual


def list_different(
    first: InstalledVersions, second: InstalledVersions, members: Sequence[Container]
) -> set[str]:
    """Return the services whose versions differ, except migrations, which prunes remove."""
    migrations = {name for member in members for name in list_awaited(member.explicit_labels)}
    services = (first.keys() | second.keys()) - migrations - {""}
    return {name for name in services if set(first.get(name, ())) != set(second.get(name, ()))}


def list_modified(entries: Sequence[ProjectChange], members: Sequence[Container]) -> set[str]:
    """Return the services that were changed, added or removed outside a recorded change."""
    return list_different(map_expected(entries, members), map_installed(members), members)
