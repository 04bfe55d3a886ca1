"""`history` and `rollback`: the last changes of a project, and the way back."""

import re
from collections.abc import Sequence

from sampan.cli.command import Exit
from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.main import CHANGES_STATUS, Verb
from sampan.cli.flags import Flag, Flags
from sampan.cli.human import format_age, shorten_id
from sampan.cli.output import align
from sampan.compose.api import Json
from sampan.compose.apply.rolling import plan_pauses, record_change, replace_container
from sampan.compose.apply.volume_rollback import choose_snapshots, roll_volumes_back
from sampan.compose.model.labels import NUMBER, SERVICE
from sampan.compose.plan.observe import ObservedContainer, list_containers


def _group_by_service(change: Json) -> dict[str, Json]:
    """Return one replaced container for each service of a change, with the change's `Time`."""
    replaced = [{**one, "Time": change["Time"]} for one in change["Replaced"]]
    return {one["Config"]["Labels"][SERVICE]: one for one in replaced}


def _describe_image(former: Json) -> str:
    return f"{former['Config']['Image']} ({shorten_id(former['Images'][0])})"


def run_compose_history(context: ComposeContext, _flags: Flags, names: list[str]) -> None:
    rows = [["CHANGE", "CREATED", "COMMAND", "SERVICES", "PREVIOUS IMAGES"]]
    for change in reversed(context.api.list_changes(context.project_name())):
        found = {k: v for k, v in _group_by_service(change).items() if not names or k in names}
        if found:
            head = [str(change["Number"]), format_age(change["Time"]), change["Command"]]
            rows.append([*head, ", ".join(found), ", ".join(map(_describe_image, found.values()))])
    context.cli.out(align(rows))


def _choose_versions(changes: list[Json], names: list[str]) -> dict[str, Json]:
    """Return each named service's version before its last change; by default the last change's."""
    if not changes:
        raise Exit(1, "nothing to roll back: the project's history is empty")
    if not names:
        return _group_by_service(changes[-1])
    last = {name: one for change in changes for name, one in _group_by_service(change).items()}
    if unknown := [name for name in names if name not in last]:
        raise Exit(1, f"nothing to roll back: no change of service {unknown[0]} is in the history")
    return {name: last[name] for name in names}


def _make_request(former: Json, container: ObservedContainer, present: Json) -> Json:
    """Fit a former container's request to the replica that it replaces, with the `present` host
    settings: number, name, anonymous volumes and the containers that it shares with stay.
    """
    config = former["Config"]
    host = dict(config["HostConfig"])
    for key in ("NetworkMode", "IpcMode", "PidMode"):
        if host[key].startswith("container:") and present[key].startswith("container:"):
            host[key] = present[key]
    if host.get("VolumesFrom") and present.get("VolumesFrom"):
        host["VolumesFrom"] = present["VolumesFrom"]
    host["Mounts"] = [
        {**one, "Source": ""} if re.fullmatch("[0-9a-f]{64}", one.get("Source", "")) else one
        for one in host.get("Mounts") or ()
    ]
    endpoints = {}
    for network, endpoint in (config["NetworkingConfig"]["EndpointsConfig"] or {}).items():
        aliases = endpoint.get("Aliases") or ()
        aliases = [container.name if one == former["Name"] else one for one in aliases]
        endpoints[network] = {**endpoint, "Aliases": aliases}
    changes = {
        "Labels": {**config["Labels"], NUMBER: str(container.number)},
        "HostConfig": host,
        "NetworkingConfig": {"EndpointsConfig": endpoints},
    }
    return {"Config": {**config, **changes}, "ImageId": former["Images"][0]}


def _list_replaced_before_kill(
    changes: list[Json], present: Sequence[ObservedContainer]
) -> set[str]:
    """Return the containers that the last change replaced, if it is an unfinished rollback."""
    if len(changes) < 2 or changes[-1]["Command"] != "rollback":
        return set()
    names = {one["Name"] for one in changes[-1]["Replaced"]}
    return names if any(one.name in names and one.state == "created" for one in present) else set()


def run_compose_rollback(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    api, name, project = context.api, context.project_name(), context.project_if_any()
    changes, present = api.list_changes(name), list_containers(api, name)
    done = _list_replaced_before_kill(changes, present) if flags.on("with-data") else set()
    versions = _choose_versions(changes[:-1] if done else changes, names)
    chosen = [one for service in versions for one in present if one.service == service]
    if missing := sorted(versions.keys() - {one.service for one in chosen}):
        raise Exit(1, f"nothing to roll back: service {missing[0]} has no container")
    snapshots = {}
    if flags.on("with-data") and not done:
        snapshots = choose_snapshots(api, {one.id: versions[one.service]["Time"] for one in chosen})
    if context.dry_run:
        for volume, snapshot in snapshots.items():
            context.say(f"restore {volume}: back to the snapshot {snapshot}")
        for one in chosen:
            context.say(f"replace {one.name}: back to {_describe_image(versions[one.service])}")
        return CHANGES_STATUS
    if snapshots:
        roll_volumes_back(api, snapshots, [one.id for one in chosen if one.alive])
    starts = []
    with (
        context.display("Rolling back") as display,
        record_change(api, name, "rollback", [one.id for one in chosen if one.name not in done]),
    ):
        for one in chosen:
            service = project and project.all_services().get(one.service)
            pauses = plan_pauses(api, project, service) if project and service else {}
            new = one.id
            if one.name not in done:
                host = api.inspect_container(one.id)["HostConfig"]
                request = _make_request(versions[one.service], one, host)
                new = replace_container(api, display, one.name, request, pauses)
            if snapshots or not one.alive:  # it may be the very version that didn't stay up
                starts.append((new, pauses.get("started")))
        for new, on_started in starts:  # last, so that a killed rollback can be told by them
            api.start_container(new)
            if on_started:
                on_started(new)
    return 0


HISTORY = Verb(run_compose_history, "[SERVICE...]")
_WITH_DATA = Flag("--with-data", "Also return volumes to their snapshots")
ROLLBACK = Verb(run_compose_rollback, flags=(_WITH_DATA,))
