"""`rollback`: roll a project back to an earlier release.

The engine selects the release and executes the rollback. With an older engine, the client does
both.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping
from contextlib import suppress

from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.display import StepDisplay
from sampan.cli.commands.compose.jobs import ProjectJobs
from sampan.cli.commands.compose.main import CHANGES_STATUS, ComposeSubcommand
from sampan.cli.commands.compose.releases.identity import identify_project
from sampan.compose.api import Json
from sampan.compose.apply.changes import BaseChanges, PlanOutdated, ProjectChanges, make_change_id
from sampan.compose.apply.target import translate_files, translate_hooks
from sampan.compose.model.model import Project
from sampan.compose.plan.observe import list_containers
from sampan.compose.plan.previous_versions import check_bind_sources, format_image
from sampan.compose.plan.restrictions import list_reopened_ports, list_weakened_labels
from sampan.errors import Conflict, InvalidArgument, SampanError
from sampan.lib.ids import describe_volume
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.units import format_human_duration
from sampan.wire.extensions.features import CHANGE_CONTROL, PROJECT_CHANGES

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.wire.projects.records import (
        DataRollbackResultJson,
        DiscardResultJson,
        RollbackRequestJson,
        RunningChangeViewJson,
    )


def run_compose_rollback(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    """Roll back the project or the named services. --with-data also restores their data.

    A running deploy of these services is cancelled first. Prints a summary, and warns about missing
    files and lost access restrictions. A dry run prints the steps and returns 2. If the rollback is
    already running, or finished after its client disconnected, no new one is started.
    """
    _check_flags(context, flags)
    name, project = identify_project(context)
    changes = ProjectChanges(context.api, name, StepDisplay(), context.warn)
    if not changes.refresh_head():
        return _roll_back_from_client(context, flags, names, name, project)
    request = _make_request(project, flags, names)
    if flags.get_bool("now") and not context.dry_run:
        if _end_running_change(context, name, request, is_confirmed=flags.get_bool("yes")):
            return 0
    elif (
        changes.running
        and not context.dry_run
        and _resolve_running_change(context, name, changes.running, request)
    ):
        return 0
    preview = changes.preview_rollback(request)
    context.println(preview["Summary"])
    if request.get("Cancelled") and preview.get("IsNoop"):
        return 0
    if not (change := preview["Undelivered"]):
        _check_previous(context, name, preview["Previous"], preview["Migrations"])
        _print_data_restores(context, preview["Data"])
        _offer_latest_snapshot(context, preview["Data"], name, names)
        for warning in preview["Warnings"]:
            context.warn(warning)
        if context.dry_run:
            return _print_dry_run(
                context, preview["Previous"], preview["Removals"], preview["Jobs"]
            )
        change = make_change_id()
        with context.open_display("Rolling back") as display:
            ProjectChanges(context.api, name, display, context.warn).roll_back(
                {**request, "Id": change, "Last": preview["Last"]}
            )
    if not context.dry_run:
        changes.finish(change)
    return 0


def _check_flags(context: ComposeContext, flags: Flags) -> None:
    """Raise an error for flags that conflict, or that the engine doesn't support."""
    if flags.get_bool("latest-snapshot") and (
        flags.is_set("to") or not flags.get_bool("with-data")
    ):
        raise InvalidArgument("--latest-snapshot needs --with-data, and can't be used with --to")
    if flags.is_set("to"):
        context.api.client.require(PROJECT_CHANGES, "rollback --to")
    for flag in ("now", "latest-snapshot"):
        if flags.get_bool(flag):
            context.api.client.require(CHANGE_CONTROL, f"rollback --{flag}")


def _make_request(project: Project | None, flags: Flags, names: list[str]) -> RollbackRequestJson:
    """Build the rollback request, with each service's hooks and files from the Compose files.

    Without a project, `Hooks` and `Archives` are empty. A service whose files cannot be read gets
    no archive.
    """
    hooks = {}
    archives = {}
    if project:
        for name, service in project.get_all_services().items():
            hooks[name] = translate_hooks(service)
        for name, service in project.services.items():  # the project has only their files
            with suppress(SampanError):  # only the history of Sampan 0.1 needs the current files
                archives[name] = translate_files(project, service)
    return {
        "Services": names,
        "To": flags.get_int("to") if flags.is_set("to") else None,
        "WithData": flags.get_bool("with-data"),
        "LatestSnapshot": flags.get_bool("latest-snapshot"),
        "Hooks": hooks,
        "Archives": archives,
    }


def _resolve_running_change(
    context: ComposeContext, name: str, running: RunningChangeViewJson, request: RollbackRequestJson
) -> bool:
    """Cancel, join or wait for the running change, and return whether the rollback is complete.

    A rollback that covers the request is joined. A deploy of the same services is cancelled, and
    its number is stored in `request["Cancelled"]`.
    """
    services = set(request["Services"])
    with context.open_display("Waiting") as display:
        changes = ProjectChanges(context.api, name, display, context.warn)
        if running["Command"] == "rollback":
            is_same = request["To"] is None and not request["WithData"]
            if is_same and services <= set(running["Services"]):
                with suppress(PlanOutdated):
                    changes.join(running["Id"])
                    changes.finish(running["Id"])
                    return True
        elif not services or services & set(running["Services"]):
            changes.cancel(running["Id"], for_rollback=True)
            request["Cancelled"] = running["Number"]
        _await_cancellation(changes, request)
    return False


def _end_running_change(
    context: ComposeContext, name: str, request: RollbackRequestJson, *, is_confirmed: bool
) -> bool:
    """End the running change at once, and return whether nothing is left to roll back.

    Sets `request["Cancelled"]`, and drops the hooks that hung. A rollback is only ended, unless it
    hung in a hook: a second attempt would hang in the same way. Raises Conflict without consent,
    and if the ended rollback leaves the project between two releases.
    """
    changes = ProjectChanges(context.api, name, StepDisplay(), context.warn)
    changes.refresh_head()
    is_rollback = changes.running is not None and changes.running["Command"] == "rollback"
    result = discard_with_consent(context, changes, is_confirmed=is_confirmed)
    if not result["Number"]:
        return False
    request["Cancelled"] = result["Number"]
    for service in result["HookServices"]:
        request["Hooks"].pop(service, None)
    with context.open_display("Waiting") as display:
        _await_cancellation(
            ProjectChanges(context.api, name, display, context.warn), request, is_discarded=True
        )
    context.println(f"Change {result['Number']} was ended")
    if not is_rollback or result["HookServices"]:
        return False
    if not any(release["IsActive"] for release in changes.list_releases()):
        raise Conflict(
            f"{name} is between two releases",
            hint="repeat the rollback, or deploy with `sampan compose up -d`",
        )
    return True


def discard_with_consent(
    context: ComposeContext, changes: BaseChanges, *, is_confirmed: bool
) -> DiscardResultJson:
    """End the running change. Raises Conflict if the user won't have a migration interrupted."""
    result = changes.discard(force=is_confirmed)
    if result["Migrating"]:
        warning = (
            f"{', '.join(result['Migrating'])} may be migrating data, and would be killed halfway"
        )
        if not (os.isatty(0) and context.cli.confirm(f"WARNING! {warning}.")):
            raise Conflict(f"nothing was changed: {warning}", hint="to accept that, add --yes")
        result = changes.discard(force=True)
    return result


def _await_cancellation(
    changes: ProjectChanges, request: RollbackRequestJson, *, is_discarded: bool = False
) -> None:
    """Wait until no change runs. Raises Conflict if another one has followed the cancelled one.

    That may be a queued `up` with the fix, which the user has not asked to roll back.
    """
    cancelled = request.get("Cancelled", 0)
    changes.await_idle(discarded=cancelled if is_discarded else 0)
    if 0 < cancelled < changes.last_number and request["To"] is None and not request["Services"]:
        raise Conflict(
            f"change {cancelled} has ended, and change {changes.last_number} has followed it, "
            "so nothing was rolled back",
            hint="`sampan compose history` shows the result",
        )


def _check_previous(
    context: ComposeContext, project: str, previous: Mapping[str, Json], migrations: Collection[str]
) -> None:
    """Warn about missing files and lost access restrictions.

    Raises as `check_bind_sources` does.
    """
    existing = {container.name for container in list_containers(context.api, project)}
    inspected = {name: context.api.inspect_container(name) for name in previous if name in existing}
    for path in check_bind_sources(context.api, previous, inspected, migrations):
        context.warn(f"the host no longer has {path}, which the previous version mounts")
    for name, current in inspected.items():
        previous_config = previous[name]["Config"]
        warnings = list_weakened_labels(current["Config"]["Labels"], previous_config["Labels"])
        warnings += list_reopened_ports(
            current["HostConfig"].get("PortBindings") or {},
            previous_config["HostConfig"].get("PortBindings") or {},
        )
        for warning in warnings:
            context.warn(f"{name} loses an access restriction: {warning}")


def _print_data_restores(context: ComposeContext, result: DataRollbackResultJson) -> None:
    """Print the snapshot to restore for each volume, and warn about volumes that are skipped.

    Also prints the age of the oldest snapshot.
    """
    for source, snapshot in result["Snapshots"].items():
        name = result.get("Titles", {}).get(source) or describe_volume(source)
        if snapshot:
            context.println(f"restore {name}: back to the snapshot {snapshot}")
        elif source in result.get("Unrelated", ()):
            reason = "neither the rolled-back services nor those in their depends_on write to it"
            context.warn(f"{name} is not restored: {reason}")
        else:
            reason = "it has no snapshot from before the change, or was already restored"
            context.warn(f"{name} is not restored: {reason}")
    if ages := result.get("Ages"):
        age = format_human_duration(max(ages.values())).lower()
        context.println(
            f"The oldest of these snapshots was taken {age} ago. Later writes are reverted."
        )


def _offer_latest_snapshot(
    context: ComposeContext, result: DataRollbackResultJson, project: str, services: list[str]
) -> None:
    """If the data returns to before a failed attempt, print the command for the later state."""
    if (age_s := result.get("LatestAge")) is not None:
        age = format_human_duration(age_s).lower()
        command = [f"sampan compose -p {project} rollback --with-data --latest-snapshot", *services]
        context.println(
            "That was before an earlier, failed attempt. For the state from before the last "
            f"deploy, {age} ago, run: {' '.join(command)}"
        )


def _print_dry_run(
    context: ComposeContext,
    previous: Mapping[str, Json],
    removals: Collection[str] = (),
    jobs: Collection[str] = (),
) -> int:
    """Print the containers to replace or remove and the jobs to revert; always return 2."""
    for name, version in previous.items():
        context.println(f"replace {name}: back to {format_image(version)}")
    for name in removals:
        context.println(f"remove {name}: it is not part of that release")
    for name in jobs:
        context.println(f"revert job {name}")
    return CHANGES_STATUS


def _roll_back_from_client(
    context: ComposeContext, flags: Flags, names: list[str], name: str, project: Project | None
) -> int:
    """Execute the rollback from the client, for engines that do not store project changes.

    Restores data before containers, then warns about jobs that run another image version. A dry run
    prints the steps and returns 2.
    """
    from sampan.compose.fallback.rollback import Rollback

    rollback = Rollback(context.api, name, names, with_data=flags.get_bool("with-data"))
    previous = {
        container.name: rollback.versions[container.service] for container in rollback.replaced
    }
    _check_previous(context, name, previous, rollback.migrations)
    _print_data_restores(context, rollback.restore_data(dry_run=context.dry_run))
    reason = (
        "it was changed again after the migration, and may be incompatible with the restored data"
    )
    for service in sorted(rollback.not_rolled_back - rollback.versions.keys()):
        context.warn(f"{service} is not rolled back: {reason}")
    if context.dry_run:
        return _print_dry_run(context, previous)
    with context.open_display("Rolling back") as display:
        rollback.restore_containers(project, display)
    rolled_back_images = {
        container.image
        for container in rollback.replaced
        if container.image != previous[container.name]["Images"][0]
    }
    ProjectJobs(context, name).warn_of_other_versions(rolled_back_images)
    return 0


ROLLBACK = ComposeSubcommand(
    run_compose_rollback,
    flags=(
        Flag("--latest-snapshot", "With --with-data, ignore the snapshots of failed attempts"),
        Flag("--now", "End a running change at once: kill its hooks and unready containers"),
        Flag(
            "--to int", "Return to this release from `compose history` instead of the previous one"
        ),
        Flag("--with-data", "Also restore the data of the services and their dependencies"),
        Flag("-y, --yes", "With --now, don't ask before interrupting a migration"),
    ),
)
