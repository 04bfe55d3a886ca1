"""`stack history` and `stack rollback`, for stacks that were deployed with `--atomic`."""

from __future__ import annotations

from contextlib import suppress

from sampan.cli.command import Command
from sampan.cli.commands.compose.releases.history import HISTORY_FORMAT_FLAG, print_history
from sampan.cli.commands.compose.releases.rollback import discard_with_consent
from sampan.cli.commands.stacks.context import StackContext
from sampan.cli.context import Context
from sampan.client.exchange import quote
from sampan.compose.api import Json
from sampan.compose.apply.changes import PlanOutdated, make_change_id
from sampan.compose.plan.restrictions import list_weakened_labels
from sampan.errors import Conflict, NotFound, Unsupported
from sampan.lib.text.flags import Flag, Flags
from sampan.wire.extensions.features import STACK_RELEASES

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.wire.projects.records import (
        RunningChangeViewJson,
        StackRollbackRequestJson,
        StackViewJson,
    )


def _get_stack(context: StackContext) -> StackViewJson:
    """Return the stack's state. Raises NotFound unless the stack is atomic."""
    context.api.client.require(STACK_RELEASES, context.cli.command_name)
    stack = context.make_changes().find_stack()
    if stack is None:
        raise NotFound(
            f"stack {context.name} has no history",
            hint="only `sampan stack deploy --atomic` records releases; "
            "`sampan stack ls` lists the stacks",
        )
    return stack


def run_stack_history(cli: Context, flags: Flags, args: list[str]) -> None:
    context = StackContext(cli, flags, args[0])
    stack = _get_stack(context)
    print_history(context, context.make_changes().list_releases(), flags.get_text("format"), [])
    if stack["Problem"]:
        context.warn(stack["Problem"])


def run_stack_rollback(cli: Context, flags: Flags, args: list[str]) -> None:
    """Return to an earlier release. A running deploy is cancelled first."""
    if flags.get_bool("with-data"):
        raise Unsupported(
            "--with-data isn't supported: a stack takes no snapshots",
            hint="roll back without it, and restore the data from a backup of the volume's node",
        )
    context = StackContext(cli, flags, args[0])
    request: StackRollbackRequestJson = {"To": flags.get_int("to") if flags.is_set("to") else None}
    running = _get_stack(context)["Running"]
    if not (running and _resolve_running_change(context, running, request)):
        _roll_back(context, request)


def _roll_back(context: StackContext, request: StackRollbackRequestJson) -> None:
    changes = context.make_changes()
    preview = changes.preview_rollback(request)
    context.println(preview["Summary"])
    if not (change := preview["Undelivered"]):
        for warning in preview["Warnings"]:
            context.warn(warning)
        for spec in preview["Specs"].values():
            _warn_of_lost_restrictions(context, spec)
        change = make_change_id()
        with context.open_display("Rolling back") as display:
            context.make_changes(display).roll_back(
                {**request, "Id": change, "Last": preview["Last"]}
            )
    changes.finish(change)


def _resolve_running_change(
    context: StackContext, running: RunningChangeViewJson, request: StackRollbackRequestJson
) -> bool:
    """End, cancel, join or await the running change; return whether nothing is left to do.

    Sets `request["Cancelled"]`. Raises Conflict if a queued deploy follows the cancelled change,
    or if an ended rollback leaves the stack between two releases.
    """
    is_rollback = running["Command"] == "rollback"
    is_now = context.flags.get_bool("now")
    cancelled = 0
    if is_now:
        cancelled = discard_with_consent(
            context, context.make_changes(), is_confirmed=context.flags.get_bool("yes")
        )["Number"]
    with context.open_display("Waiting") as display:
        changes = context.make_changes(display)
        if not is_now and not is_rollback:
            changes.cancel(running["Id"], for_rollback=True)
            cancelled = running["Number"]
        elif not is_now and request["To"] is None:
            with suppress(PlanOutdated):
                changes.join(running["Id"])
                changes.finish(running["Id"])
                return True
        changes.await_idle(discarded=cancelled if is_now else 0)
    request["Cancelled"] = cancelled
    if is_now and cancelled:
        context.println(f"Change {cancelled} was ended")
    if not cancelled or request["To"] is not None:
        return False
    if cancelled < changes.last_number:
        raise Conflict(
            f"change {cancelled} has ended, and change {changes.last_number} has followed it, "
            "so nothing was rolled back",
            hint=f"`sampan stack history {context.name}` shows the result",
        )
    if is_rollback and (stack := _get_stack(context))["Problem"]:
        raise Conflict(stack["Problem"], hint=stack["Fix"])
    return is_rollback


def _warn_of_lost_restrictions(context: StackContext, previous: Json) -> None:
    service = context.api.client.find(f"/services/{quote(previous['Name'])}")
    if service is None:
        return
    current = service["Spec"]
    warnings = list_weakened_labels(_merge_labels(current), _merge_labels(previous))
    reopened = _list_published_ports(previous) - _list_published_ports(current)
    warnings += [f"port {port} is published again" for port in sorted(reopened)]
    for warning in warnings:
        context.warn(f"{previous['Name']} loses an access restriction: {warning}")


def _merge_labels(spec: Json) -> dict[str, str]:
    return {**(spec["TaskTemplate"]["ContainerSpec"].get("Labels") or {}), **spec["Labels"]}


def _list_published_ports(spec: Json) -> set[int]:
    return {port["TargetPort"] for port in (spec.get("EndpointSpec") or {}).get("Ports") or ()}


HISTORY = Command(run_stack_history, "[OPTIONS] STACK", flags=(HISTORY_FORMAT_FLAG,))
ROLLBACK = Command(
    run_stack_rollback,
    "[OPTIONS] STACK",
    flags=(
        Flag("--now", "End a running change at once: stop its migrations and unready tasks"),
        Flag("--to int", "Return to this release from `stack history` instead of the previous one"),
        Flag("--with-data", "Not supported: a stack takes no snapshots", hidden=True),
        Flag("-y, --yes", "With --now, don't ask before interrupting a migration"),
    ),
)
