"""Roll a project back from the client, for released engines that don't store changes."""

import re
from collections.abc import Collection, Mapping, Sequence

from sampan.compose.api import EngineApi, Json
from sampan.compose.apply.conditions import COMPLETED
from sampan.compose.apply.progress import Progress, StepReporter, name_container
from sampan.compose.apply.rolling import (
    Pauses,
    await_ready,
    plan_pauses,
    record_change,
    replace_container,
)
from sampan.compose.model.labels import DEPENDENCIES, NUMBER, SERVICE, parse_dependencies
from sampan.compose.model.model import Project
from sampan.compose.model.updates import SHARE
from sampan.compose.plan.observe import ObservedContainer, check_migrations_ended, list_containers
from sampan.errors import Conflict, NotFound, SampanError
from sampan.lib.labels import UPDATE_SETTING, read_labels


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
        present = list_containers(api, name)
        changes = [change for change in changes if _list_services(change, with_data=with_data)]
        self.migrations = _list_one_shots(changes, present)
        lasting = [container for container in present if container.service not in self.migrations]
        self._done = _list_replaced_before_kill(changes, lasting) if with_data else set()
        self._has_data = with_data and not self._done
        finished = changes[:-1] if self._done else changes
        self._changes = _choose(finished, names, with_data=with_data)
        undone = _map_undone(changes, self._changes) if self._has_data else {}
        self._changes |= undone
        self.versions = {
            service: former
            for service, change in self._changes.items()
            if service not in undone and (former := group_by_service(change).get(service))
        }
        self.left_ahead: set[str] = set()
        self._started: dict[str, str] = {}  # each container's last start before the data restore
        if with_data and not undone:
            self._follow_migrations(finished, lasting)
        self._chosen = [
            container
            for change in self._changes
            for container in present
            if container.service == change
        ]
        self.replaced = [
            container for container in self._chosen if container.service in self.versions
        ]
        if missing := sorted(
            self._changes.keys() - {container.service for container in self._chosen}
        ):
            create = f"sampan compose -p {name} create --no-recreate {' '.join(missing)}"
            raise NotFound(
                f"nothing was rolled back: service {missing[0]} has no container",
                hint=f"run `{create}` in the project directory, then retry the rollback",
            )
        check_migrations_ended(present, self.migrations)
        for service, former in self.versions.items():
            if not all(map(api.find_image, former["Images"])):
                raise NotFound(f"the previous image of service {service} has been removed")

    def _follow_migrations(self, changes: list[Json], lasting: Sequence[ObservedContainer]) -> None:
        """Also roll back the services that depend on a migration whose data is being reverted.

        The failed attempts just before a change are included, as they may have updated services.
        """
        for change in list(self._changes.values()):
            formers: dict[str, Json] = {}
            for attempt in reversed(_list_attempts(changes, change)):  # the earliest attempt wins
                formers |= group_by_service(attempt)
            migrations = self.migrations & formers.keys()
            later = [other for other in changes if other["Number"] > change["Number"]]
            moved_on = {service for other in later for service in group_by_service(other)}
            tied = {
                member.service for member in lasting if migrations & _list_awaited(member.labels)
            }
            tied |= migrations & self.versions.keys()
            for service in moved_on & formers.keys():  # `up --no-deps` drops its current label
                awaited = _list_awaited(formers[service]["Config"]["Labels"])
                if service in tied or migrations & awaited:
                    self.left_ahead.add(service)
            for service in sorted((tied & formers.keys()) - moved_on):
                self._changes.setdefault(service, change)
                self.versions[service] = formers[service]

    def return_data(self, *, dry_run: bool) -> Json:
        """Restore the data from snapshots and return the engine's DataRollbackResult.

        Does nothing if the rollback restores no data. Records the containers' start times, so that
        `restore_containers` can detect a restart in between.
        """
        numbers = {
            container.id: self._changes[container.service]["Number"] for container in self._chosen
        }
        body = {
            "Changes": numbers,
            "Replaced": [container.id for container in self.replaced],
            "DryRun": dry_run,
        }
        if not self._has_data:
            return {"Snapshots": {}}
        for container in self.replaced:
            state = self._api.inspect_container(container.id)["State"]
            self._started[container.id] = state["StartedAt"]
        return self._api.return_data(self._name, body)

    def replace(self, project: Project | None, progress: Progress) -> None:
        """Restore the previous containers and record the change; hooks come from `project`.

        Raises Conflict if a container does not become ready, or if another command started the
        newer version after the data restore began.
        """
        api = self._api
        starts: dict[str, Pauses] = {}
        run_again = []
        going = [container.id for container in self.replaced if container.name not in self._done]
        with record_change(api, self._name, "rollback", going):
            stopped = [container.id for container in self.replaced if self._stops_first(container)]
            for identifier in stopped:
                api.stop_container(identifier)
            # One-shots come last: they always remain `created`, so they can't mark an interruption.
            in_order = sorted(self.replaced, key=lambda going: going.service in self.migrations)
            for container in in_order:
                service = project and project.all_services().get(container.service)
                pauses = plan_pauses(api, project, service) if project and service else {}
                if container.id in going:
                    if self._has_run_again(container):
                        run_again.append(container.name)
                    self._put_former(container, pauses, progress)
                if container.service in self.migrations:
                    reporter = StepReporter(progress, name_container(container.name))
                    reporter.warning("Not run:", "the next `start` runs this previous version")
                # A stopped container may be the crashed version that is being rolled back.
                elif self._has_data or container.id in stopped or not container.alive:
                    starts[container.name] = pauses
            # Start them last: unstarted containers are the sign of an interrupted rollback.
            self._start_all(starts, progress)
        if run_again:
            raise Conflict(
                f"rolled back, but another command has started {', '.join(run_again)} meanwhile: "
                "the newer version may have changed the restored data",
                hint="run the same rollback again, which then restores only the data",
            )

    def _has_run_again(self, container: ObservedContainer) -> bool:
        """Return whether a client has started a container since the data restore began."""
        if container.id not in self._started:
            return False
        inspected = self._api.inspect_container(container.id)
        state = inspected["State"]
        is_by_policy = inspected["RestartCount"] and not state["Running"]  # before it was stopped
        return state["StartedAt"] != self._started[container.id] and not is_by_policy

    def _put_former(self, container: ObservedContainer, pauses: Pauses, progress: Progress) -> None:
        """Replace a container with its previous version."""
        host = self._api.inspect_container(container.id)["HostConfig"]
        request = _make_request(self.versions[container.service], container, host)
        if request["Files"]:
            pauses = {stage: pauses[stage] for stage in pauses.keys() - {"created"}}
        replace_container(self._api, progress, container.name, request, pauses)

    def _start_all(self, starts: Mapping[str, Pauses], progress: Progress) -> None:
        """Start the containers of these names. Raises Conflict, which names all that are down."""
        failures = {}
        for name, pauses in starts.items():
            try:
                self._api.start_container(name)
                if on_started := pauses.get("started"):
                    on_started(name)
                await_ready(self._api, progress, name)  # the next may depend on it
            except SampanError as error:
                failures[name] = error.message
        if failures:
            summary = f"rolled back, but DOWN or not ready: {', '.join(failures)}"
            raise Conflict("\n".join([summary, *failures.values()]))

    def _stops_first(self, container: ObservedContainer) -> bool:
        if container.service in self.migrations:
            return container.alive  # or the engine would start its successor
        return self._shares_with_replica(container)

    def _shares_with_replica(self, container: ObservedContainer) -> bool:
        """Return whether a rolling update would let two versions write to the same volume."""
        labels = self.versions[container.service]["Config"]["Labels"]
        if read_labels(labels).get(UPDATE_SETTING + SHARE) == "true":
            return False
        written = [
            mount["Source"]
            for other in self.replaced
            if other.service == container.service
            for mount in self._api.inspect_container(other.id)["Mounts"] or ()
            if mount["RW"] and mount["Source"] and not mount["Source"].endswith(".sock")
        ]
        return len(set(written)) < len(written)


def check_sources(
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
    for name, former in previous.items():
        if not (binds := former.get("Binds")):
            continue
        mounts = inspected.get(name, {}).get("Mounts") or ()
        present = {
            mount["Destination"]: mount["Source"] for mount in mounts if mount["Type"] == "bind"
        }
        if facts := api.describe_files([*binds.values(), *present.values()], ()):
            missing.update(path for path in binds.values() if path in facts["Missing"])
            if former["Config"]["Labels"][SERVICE] not in migrations:
                lost |= _list_lost_sources(former, present, facts)
    if lost:
        raise Conflict(
            f"nothing was rolled back: the host no longer has {', '.join(sorted(lost))}, "
            "which the previous version mounts",
            hint="restore the missing files from git or a backup, then retry the rollback",
        )
    return sorted(missing)


def _list_lost_sources(former: Json, present: Mapping[str, str], facts: Json) -> set[str]:
    """Return the previous container's missing files and moved directories, per `file_report`.

    `current_binds` has the sources of its successor's bind mounts, by target.
    """
    lost = {path for path in former["MountedFiles"] if path in facts["Absent"]}
    for target, source in former["Binds"].items():
        has_content = target in present and present[target] not in facts["Absent"]
        if has_content and source in facts["Missing"]:
            lost.add(source)
    return lost


def _list_one_shots(changes: list[Json], present: Sequence[ObservedContainer]) -> set[str]:
    """Return the services whose completion another awaits, now or before the last change."""
    labels = [container.labels for container in present]
    for change in changes[-1:]:
        labels += [former["Config"]["Labels"] for former in change["Replaced"]]
    return {service for own in labels for service in _list_awaited(own)}


def _list_awaited(labels: Mapping[str, str]) -> set[str]:
    """Return the services that must complete before a container with these labels starts."""
    needs = parse_dependencies(labels.get(DEPENDENCIES, ""))
    return {service for service, (condition, _) in needs.items() if condition == COMPLETED}


def _list_attempts(changes: list[Json], change: Json) -> list[Json]:
    """Return the failed attempts that a change retried, followed by the change itself."""
    first = last = changes.index(change)
    while first and changes[first].get("IsRetry"):
        first -= 1
    return changes[first : last + 1]


def _list_services(change: Json, *, with_data: bool) -> list[str]:
    """Return the services for which there is something to undo in a change."""
    failed = (failure["Service"] for failure in change.get("Failed") or () if failure["LeftTraces"])
    return [*group_by_service(change), *(failed if with_data else ())]


def _choose(changes: list[Json], names: list[str], *, with_data: bool) -> dict[str, Json]:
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


def _map_undone(changes: list[Json], chosen: dict[str, Json]) -> dict[str, Json]:
    """Return, for each service whose chosen change is a rollback, the change that it has undone."""
    undone = {}
    for service, last in chosen.items():
        own = [change for change in changes if service in group_by_service(change)]
        updates = [change for change in own if change["Command"] != "rollback"]
        if updates and last is own[-1]:
            rollbacks = len(own) - 1 - own.index(updates[-1])
            if rollbacks % 2:  # a second rollback undoes the first
                undone[service] = updates[-1]
    return undone


def _make_request(former: Json, container: ObservedContainer, present: Json) -> Json:
    """Adapt the previous container's create request to the replica that it replaces.

    The replica keeps its number, name, anonymous volumes and references to other containers.
    `current_host_config` is the replica's HostConfig.
    """
    config = former["Config"]
    host = dict(config["HostConfig"])
    for key in ("NetworkMode", "IpcMode", "PidMode"):
        if host[key].startswith("container:") and present[key].startswith("container:"):
            host[key] = present[key]
    if host.get("VolumesFrom") and present.get("VolumesFrom"):
        host["VolumesFrom"] = present["VolumesFrom"]
    host["Mounts"] = [
        {**mount, "Source": ""} if re.fullmatch("[0-9a-f]{64}", mount.get("Source", "")) else mount
        for mount in host.get("Mounts") or ()
    ]
    endpoints = {}
    for network, endpoint in (config["NetworkingConfig"]["EndpointsConfig"] or {}).items():
        aliases = endpoint.get("Aliases") or ()
        aliases = [container.name if alias == former["Name"] else alias for alias in aliases]
        endpoints[network] = {**endpoint, "Aliases": aliases}
    changes = {
        "Labels": {**config["Labels"], NUMBER: str(container.number)},
        "HostConfig": host,
        "NetworkingConfig": {"EndpointsConfig": endpoints},
    }
    return {
        "Config": {**config, **changes},
        "ImageId": former["Images"][0],
        "Files": former.get("Files") or [],
    }


def _list_replaced_before_kill(
    changes: list[Json], present: Sequence[ObservedContainer]
) -> set[str]:
    """Return the containers that the last change replaced, if it is an unfinished rollback."""
    if len(changes) < 2 or changes[-1]["Command"] != "rollback":
        return set()
    names = {replacement["Name"] for replacement in changes[-1]["Replaced"]}
    return (
        names
        if any(container.name in names and container.state == "created" for container in present)
        else set()
    )
