"""Stop, start and remove an engine's containers through its API."""

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from sampan.client.api import Client
from sampan.client.errors import EngineError
from sampan.takeover.bodies import Json, get_container_name
from sampan.takeover.inventory import ignore_statuses

_MAX_PARALLEL_STOPS = 32  # each stop waits for its container's stop timeout


def stop_containers(client: Client, containers: Sequence[Json]) -> None:
    """Stop the containers in parallel, each with its own signal and timeout.

    Unpauses them first, and ignores those that have exited or are gone. Raises EngineError.
    """

    def stop(container: Json) -> None:
        path = f"/containers/{container['Id']}"
        with ignore_statuses(304, 404):  # it has already exited, or is gone
            if container["State"].get("Paused"):
                client.post(f"{path}/unpause")
            client.post(f"{path}/stop")

    with ThreadPoolExecutor(_MAX_PARALLEL_STOPS) as pool:
        list(pool.map(stop, containers))


def carry_over_state(container: Json, before: Json) -> None:
    """Mark `container` as running or paused if it was so `before` an earlier run stopped it."""
    state = container["State"]
    earlier = before["State"]
    if earlier.get("Running") and not state.get("Running"):
        state.update(Running=True, Paused=earlier.get("Paused", False))


def start_containers(
    client: Client, containers: Sequence[Json], report: Callable[[str], None]
) -> int:
    """Start the containers in order, and pause those that were paused.

    Skips a step that is already done, and containers that are gone. Passes each EngineError's
    message to `report`, and returns the number of failures.
    """
    failures = 0
    for container in containers:
        path = f"/containers/{container['Id']}"
        try:
            state = client.get(f"{path}/json")["State"]
            if not state["Running"]:
                client.post(f"{path}/start")
            if container["State"].get("Paused") and not state.get("Paused"):
                client.post(f"{path}/pause")
        except EngineError as error:
            if error.status != 404:  # with --rm it's gone when it has exited
                failures += 1
                report(f"container {get_container_name(container)}: {error.detail}")
    return failures


def remove_container(client: Client, container_id: str) -> None:
    """Remove the container by force if it exists; its volumes are retained."""
    with ignore_statuses(404):
        client.delete(f"/containers/{container_id}", [("force", "1")])


def disable_restart(client: Client, container_id: str) -> None:
    """Set the container's restart policy to "no"."""
    policy = {"RestartPolicy": {"Name": "no"}}
    client.post(f"/containers/{container_id}/update", body=policy)
