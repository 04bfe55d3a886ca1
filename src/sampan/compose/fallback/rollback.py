"""Roll a project back from the client, for released engines that don't store changes."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import cast

from sampan.compose.api import EngineApi, Json
from sampan.compose.apply.conditions import COMPLETED
from sampan.compose.apply.progress import Progress, StepReporter, format_container_subject
from sampan.compose.apply.readiness import await_ready
from sampan.compose.fallback.rolling import (
    StageCallbacks,
    make_stage_callbacks,
    record_change,
    replace_container,
)
from sampan.compose.model.labels import DEPENDENCIES, NUMBER, SERVICE, parse_dependencies
from sampan.compose.model.model import Project
from sampan.compose.model.updates import SHARE_VOLUMES
from sampan.compose.plan.observe import (
    ObservedContainer,
    check_migrations_finished,
    list_containers,
)
from sampan.errors import Conflict, NotFound, SampanError
from sampan.wire.extensions.labels import UPDATE_SETTING, read_labels

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.wire.projects.records import DataRollbackResultJson


def group_by_service(change: Json) -> dict[str, Json]:
    """Return one replaced container for each service of a change."""
    return {
        replacement["Config"]["Labels"][SERVICE]: replacement for replacement in change["Replaced"]
    }


class Rollback:
    """A rollback of the services in `names`, by default those of the last change.

    The constructor raises NotFound if a history entry, container or previous image is missing.

    `versions` holds the previous container of each replaced service. After a failed update or a
    rollback, the old container is already running, and `with_data` restores only the data. A
    service whose completion others await, such as a migration, gets its previous container but is
    not run. `not_rolled_back` lists services that keep their version although the data is restored
    to its state before their migration.
    """

    def __init__(self, api: EngineApi, name: str, names: list[str], *, with_data: bool) -> None:
        self._api = api
        self._name = name
        changes = api.list_changes(name)
        containers = list_containers(api, name)
        changes = [change for change in changes if _list_services(change, with_data=with_data)]
        self.migrations = _list_one_shots(changes, containers)
        long_running = [
            container for container in containers if container.service not in self.migrations
        ]
        self._already_replaced = (
            _list_interrupted_replacements(changes, long_running) if with_data else set()
        )
        self._restores_data = with_data and not self._already_replaced
        finished = changes[:-1] if self._already_replaced else changes
        self._changes = _select_changes(finished, names, with_data=with_data)
        undone = _map_undone(changes, self._changes) if self._restores_data else {}
        self._changes |= undone
        self.versions = {
            service: previous
            for service, change in self._changes.items()
            if service not in undone and (previous := group_by_service(change).get(service))
        }
        self.not_rolled_back: set[str] = set()
        self._started_at: dict[str, str] = {}  # each container's last start before the data restore
        if with_data and not undone:
            self._include_migration_dependents(finished, long_running)
        self._selected = [
            container
            for change in self._changes
            for container in containers
            if container.service == change
        ]
        self.replaced = [
            container for container in self._selected if container.service in self.versions
        ]
        if missing := sorted(
            self._changes.keys() - {container.service for container in self._selected}
        ):
            create = f"sampan compose -p {name} create --no-recreate {' '.join(missing)}"
            raise NotFound(
                f"nothing was rolled back: service {missing[0]} has no container",
                hint=f"run `{create}` in the project directory, then retry the rollback",
            )
        check_migrations_finished(containers, self.migrations)
        for service, previous in self.versions.items():
            if not all(map(api.find_image, previous["Images"])):
                raise NotFound(f"the previous image of service {service} has been removed")

    def _include_migration_dependents(
        self, changes: list[Json], long_running: Sequence[ObservedContainer]
    ) -> None:
        """Also roll back the services that depend on a migration whose data is being reverted.

        The failed attempts just before a change are included, as they may have updated services.
        """
        for change in list(self._changes.values()):
            previous_by_service: dict[str, Json] = {}
            for attempt in reversed(_list_attempts(changes, change)):  # the earliest attempt wins
                previous_by_service |= group_by_service(attempt)
            migrations = self.migrations & previous_by_service.keys()
            later = [other for other in changes if other["Number"] > change["Number"]]
            updated_later = {service for other in later for service in group_by_service(other)}
            dependents = {
                member.service
                for member in long_running
                if migrations & _list_awaited(member.labels)
            }
            dependents |= migrations & self.versions.keys()
            # `up --no-deps` drops its current label.
            for service in updated_later & previous_by_service.keys():
                awaited = _list_awaited(previous_by_service[service]["Config"]["Labels"])
                if service in dependents or migrations & awaited:
                    self.not_rolled_back.add(service)
            for service in sorted((dependents & previous_by_service.keys()) - updated_later):
                self._changes.setdefault(service, change)
                self.versions[service] = previous_by_service[service]

    def restore_data(self, *, dry_run: bool) -> DataRollbackResultJson:
        """Restore the data from snapshots and return the engine's DataRollbackResult.

        Returns `{"Snapshots": {}}` if the rollback restores no data. Records the containers' start
        times, so that `restore_containers` can detect a restart in between.
        """
        numbers = {
            container.id: self._changes[container.service]["Number"] for container in self._selected
        }
        body = {
            "Changes": numbers,
            "Replaced": [container.id for container in self.replaced],
            "DryRun": dry_run,
        }
        if not self._restores_data:
            return {"Snapshots": {}}
        for container in self.replaced:
            state = self._api.inspect_container(container.id)["State"]
            self._started_at[container.id] = state["StartedAt"]
        return cast("DataRollbackResultJson", self._api.restore_data(self._name, body))

    def restore_containers(self, project: Project | None, progress: Progress) -> None:
        """Restore the previous containers, start them and record the change.

        Hooks come from `project`. Migrations are restored but not run, with a warning. Raises
        Conflict if a container does not become ready, or if another command started the newer
        version after the data restore began.
        """
        api = self._api
        starts: dict[str, StageCallbacks] = {}
        restarted = []
        pending_ids = [
            container.id
            for container in self.replaced
            if container.name not in self._already_replaced
        ]
        with record_change(api, self._name, "rollback", pending_ids):
            stopped = [
                container.id for container in self.replaced if self._must_stop_first(container)
            ]
            for identifier in stopped:
                api.stop_container(identifier)
            # One-shots come last: they always remain `created`, so they can't mark an interruption.
            in_order = sorted(
                self.replaced, key=lambda pending_ids: pending_ids.service in self.migrations
            )
            for container in in_order:
                service = project and project.get_all_services().get(container.service)
                callbacks = (
                    make_stage_callbacks(api, project, service) if project and service else {}
                )
                if container.id in pending_ids:
                    if self._was_restarted(container):
                        restarted.append(container.name)
                    self._restore_previous(container, callbacks, progress)
                if container.service in self.migrations:
                    reporter = StepReporter(progress, format_container_subject(container.name))
                    reporter.warning("Not run:", "the next `start` runs this previous version")
                # A stopped container may be the crashed version that is being rolled back.
                elif self._restores_data or container.id in stopped or not container.is_alive:
                    starts[container.name] = callbacks
            # Start them last: unstarted containers are the sign of an interrupted rollback.
            self._start_all(starts, progress)
        if restarted:
            raise Conflict(
                f"rolled back, but another command has started {', '.join(restarted)} meanwhile: "
                "the newer version may have changed the restored data",
                hint="run the same rollback again, which then restores only the data",
            )

    def _was_restarted(self, container: ObservedContainer) -> bool:
        """Return whether a client has started a container since the data restore began."""
        if container.id not in self._started_at:
            return False
        inspected = self._api.inspect_container(container.id)
        state = inspected["State"]
        is_by_policy = inspected["RestartCount"] and not state["Running"]  # before it was stopped
        return state["StartedAt"] != self._started_at[container.id] and not is_by_policy

    def _restore_previous(
        self, container: ObservedContainer, callbacks: StageCallbacks, progress: Progress
    ) -> None:
        """Replace a container with its previous version; stored files override current ones."""
        host = self._api.inspect_container(container.id)["HostConfig"]
        request = _make_request(self.versions[container.service], container, host)
        if request["Files"]:
            callbacks = {stage: callbacks[stage] for stage in callbacks.keys() - {"created"}}
        replace_container(self._api, progress, container.name, request, callbacks)

    def _start_all(self, starts: Mapping[str, StageCallbacks], progress: Progress) -> None:
        """Start the named containers in turn, running their hooks and awaiting readiness.

        Continues after a failure, and finally raises Conflict, which names all that failed.
        """
        failures = {}
        for name, callbacks in starts.items():
            try:
                self._api.start_container(name)
                if on_started := callbacks.get("started"):
                    on_started(name)
                await_ready(self._api, progress, name)  # the next may depend on it
            except SampanError as error:
                failures[name] = error.message
        if failures:
            summary = f"rolled back, but DOWN or not ready: {', '.join(failures)}"
            raise Conflict("\n".join([summary, *failures.values()]))

    def _must_stop_first(self, container: ObservedContainer) -> bool:
        """Return whether the container is a live migration, or shares a mount with a replica.

        For a migration, only liveness counts; otherwise see `_shares_with_replica`.
        """
        if container.service in self.migrations:
            return container.is_alive  # or the engine would start its successor
        return self._shares_with_replica(container)

    def _shares_with_replica(self, container: ObservedContainer) -> bool:
        """Return whether a rolling update would let two versions write to the same volume.

        Sockets don't count. Returns False if the previous version has `share-volumes` enabled.
        """
        labels = self.versions[container.service]["Config"]["Labels"]
        if read_labels(labels).get(UPDATE_SETTING + SHARE_VOLUMES) == "true":
            return False
        written = [
            mount["Source"]
            for other in self.replaced
            if other.service == container.service
            for mount in self._api.inspect_container(other.id)["Mounts"] or ()
            if mount["RW"] and mount["Source"] and not mount["Source"].endswith(".sock")
        ]
        return len(set(written)) < len(written)


def _list_one_shots(changes: list[Json], containers: Sequence[ObservedContainer]) -> set[str]:
    """Return the services whose completion another awaits, now or before the last change."""
    label_sets = [container.labels for container in containers]
    for change in changes[-1:]:
        label_sets += [previous["Config"]["Labels"] for previous in change["Replaced"]]
    return {
        service for container_labels in label_sets for service in _list_awaited(container_labels)
    }


def _list_awaited(labels: Mapping[str, str]) -> set[str]:
    """Return the services that must complete before a container with these labels starts."""
    dependencies = parse_dependencies(labels.get(DEPENDENCIES, ""))
    return {service for service, (condition, _) in dependencies.items() if condition == COMPLETED}


def _list_attempts(changes: list[Json], change: Json) -> list[Json]:
    """Return the failed attempts that a change retried, followed by the change itself."""
    first = last = changes.index(change)
    while first and changes[first].get("IsRetry"):
        first -= 1
    return changes[first : last + 1]


def _list_services(change: Json, *, with_data: bool) -> list[str]:
    """Return a change's replaced services; `with_data` adds failures that may have written data."""
    failed = (failure["Service"] for failure in change.get("Failed") or () if failure["LeftTraces"])
    return [*group_by_service(change), *(failed if with_data else ())]


def _select_changes(changes: list[Json], names: list[str], *, with_data: bool) -> dict[str, Json]:
    """Return the last change of each named service. Raises NotFound if there is none.

    `names` defaults to the services of the most recent change.
    """
    if not changes:
        raise NotFound("nothing to roll back: the project's history is empty")
    last = {
        name: change for change in changes for name in _list_services(change, with_data=with_data)
    }
    if unknown := [name for name in names if name not in last]:
        raise NotFound(f"nothing to roll back: no change of service {unknown[0]} is in the history")
    return {name: last[name] for name in names or _list_services(changes[-1], with_data=with_data)}


def _map_undone(changes: list[Json], selected: dict[str, Json]) -> dict[str, Json]:
    """Return, for each service whose chosen change is a rollback, the change that it has undone."""
    undone = {}
    for service, last in selected.items():
        service_changes = [change for change in changes if service in group_by_service(change)]
        updates = [change for change in service_changes if change["Command"] != "rollback"]
        if updates and last is service_changes[-1]:
            rollbacks = len(service_changes) - 1 - service_changes.index(updates[-1])
            if rollbacks % 2:  # a second rollback undoes the first
                undone[service] = updates[-1]
    return undone


def _make_request(previous: Json, container: ObservedContainer, current_host_config: Json) -> Json:
    """Return a replace request that adapts the previous container to this replica.

    It has `Config`, `ImageId` and `Files`. The replica keeps its number, name, anonymous volumes
    and references to other containers. `current_host_config` is the replica's HostConfig.
    """
    config = previous["Config"]
    host = dict(config["HostConfig"])
    for key in ("NetworkMode", "IpcMode", "PidMode"):
        if host[key].startswith("container:") and current_host_config[key].startswith("container:"):
            host[key] = current_host_config[key]
    if host.get("VolumesFrom") and current_host_config.get("VolumesFrom"):
        host["VolumesFrom"] = current_host_config["VolumesFrom"]
    host["Mounts"] = [
        {**mount, "Source": ""} if re.fullmatch("[0-9a-f]{64}", mount.get("Source", "")) else mount
        for mount in host.get("Mounts") or ()
    ]
    endpoints = {}
    for network, endpoint in (config["NetworkingConfig"]["EndpointsConfig"] or {}).items():
        aliases = endpoint.get("Aliases") or ()
        aliases = [container.name if alias == previous["Name"] else alias for alias in aliases]
        endpoints[network] = {**endpoint, "Aliases": aliases}
    changes = {
        "Labels": {**config["Labels"], NUMBER: str(container.number)},
        "HostConfig": host,
        "NetworkingConfig": {"EndpointsConfig": endpoints},
    }
    return {
        "Config": {**config, **changes},
        "ImageId": previous["Images"][0],
        "Files": previous.get("Files") or [],
    }


def _list_interrupted_replacements(
    changes: list[Json], containers: Sequence[ObservedContainer]
) -> set[str]:
    """Return the names that the last change replaced, if it is an unfinished rollback.

    A rollback is unfinished if one of these containers is still in state `created`.
    """
    if len(changes) < 2 or changes[-1]["Command"] != "rollback":
        return set()
    names = {replacement["Name"] for replacement in changes[-1]["Replaced"]}
    return (
        names
        if any(container.name in names and container.state == "created" for container in containers)
        else set()
    )
