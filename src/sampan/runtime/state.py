"""Container states and their transitions. Pure.

    created --start--> running <--pause/unpause--> paused
       |                |  ^                         |
       |               end  '--start--.             end
       |                v             |              |
       |             exited <---------+--------------'
       |                |    end, policy: restarting --start--> running
       '----remove------+--> removing --fail--> dead --remove--> removing

The state is never stored: `derive_state` computes it from the record. Each operation checks its own
transition (engine/containers/run: start.py, stop.py, pause.py, remove.py).
"""

from enum import StrEnum


class ContainerState(StrEnum):
    CREATED = "created"
    RUNNING = "running"
    PAUSED = "paused"
    RESTARTING = "restarting"
    EXITED = "exited"
    REMOVING = "removing"
    DEAD = "dead"


def derive_state(
    *,
    pid: int,
    started_ns: int,
    paused: bool,
    restarting: bool,
    removing: bool,
    dead: bool,
) -> ContainerState:
    """Return a container's state from the fields of its record.

    `dead`, `removing` and `restarting` take precedence over a running process, in that order.
    """
    if dead:
        return ContainerState.DEAD
    if removing:
        return ContainerState.REMOVING
    if restarting:
        return ContainerState.RESTARTING
    if pid:
        return ContainerState.PAUSED if paused else ContainerState.RUNNING
    return ContainerState.EXITED if started_ns else ContainerState.CREATED
