"""Return the volumes of a project's containers to the snapshots from before a change."""

from collections.abc import Mapping
from contextlib import ExitStack

from sampan.compose.api import EngineApi, Json
from sampan.errors import Conflict, NotFound
from sampan.lib.go.gotime import NANOS, parse_ns

ANONYMOUS = "com.docker.volume.anonymous"
BEFORE_ROLLBACK = "before-rollback"  # the engine's own snapshot of the content that it replaces


def choose_snapshots(api: EngineApi, changed_s: Mapping[str, int]) -> dict[str, str]:
    """Return, for each volume that the containers write to, its last snapshot before their change.

    `changed_s` has the time of the change for each container's id. Raises NotFound for a named
    volume without such a snapshot, and Conflict for one that another running container uses.
    """
    chosen: dict[str, str] = {}
    for container, time_s in changed_s.items():
        for name in _list_volumes(api.inspect_container(container), writable=True):
            earlier = [
                one["Name"]
                for one in api.list_snapshots(name)
                if one["Name"] != BEFORE_ROLLBACK and parse_ns(one["CreatedAt"]) // NANOS <= time_s
            ]
            if earlier:
                chosen[name] = earlier[-1]
            elif ANONYMOUS not in ((api.find_volume(name) or {}).get("Labels") or {}):
                raise NotFound(f"volume {name} has no snapshot from before the change")
    for other in api.list_containers((), all_states=False):
        if other["Id"] not in changed_s and (shared := chosen.keys() & _list_volumes(other)):
            raise Conflict(f"volume {min(shared)} is also used by {other['Names'][0][1:]}: stop it")
    return chosen


def roll_volumes_back(api: EngineApi, snapshots: Mapping[str, str], running: list[str]) -> None:
    """Stop the containers and restore all snapshots; undo both if one can't be restored."""
    with ExitStack() as undo:
        for container in running:
            api.stop_container(container)
            undo.callback(api.start_container, container)
        for name, snapshot in snapshots.items():
            api.roll_volume_back(name, snapshot)
            undo.callback(api.roll_volume_back, name, BEFORE_ROLLBACK)
        undo.pop_all()


def _list_volumes(container: Json, *, writable: bool = False) -> list[str]:
    mounts = [one for one in container["Mounts"] or () if one["Type"] == "volume"]
    return [one["Name"] for one in mounts if one["RW"] or not writable]
