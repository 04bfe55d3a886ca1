"""`history` and `rollback`: the last changes of a project, and the way back."""

from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.main import CHANGES_STATUS, Verb
from sampan.cli.human import format_age, shorten_id
from sampan.cli.output import align
from sampan.compose.api import Json
from sampan.compose.apply.rollback import Rollback, group_by_service
from sampan.lib.text.flags import Flag, Flags


def _describe_image(former: Json) -> str:
    return f"{former['Config']['Image']} ({shorten_id(former['Images'][0])})"


def run_compose_history(context: ComposeContext, _flags: Flags, names: list[str]) -> None:
    rows = [["CHANGE", "CREATED", "COMMAND", "SERVICES", "PREVIOUS IMAGES", "CHANGED"]]
    for change in reversed(context.api.list_changes(context.project_name())):
        head = [str(change["Number"]), format_age(change["Time"]), change["Command"]]
        if found := {k: v for k, v in group_by_service(change).items() if not names or k in names}:
            images = ", ".join(map(_describe_image, found.values()))
            changed = "; ".join(one.get("Differences", "") for one in found.values())
            rows.append([*head, ", ".join(found), images, changed])
        for one in change.get("Failed") or ():
            if not names or one["Service"] in names:
                reason = " ".join(one["Reason"].split())[:120]
                rows.append([*head, one["Service"], "", f"FAILED ({reason}) {one['Differences']}"])
    context.cli.out(align(rows))


def run_compose_rollback(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    name, project = context.project_name(), context.project_if_any()
    rollback = Rollback(context.api, name, names, with_data=flags.on("with-data"))
    for place, snapshot in rollback.return_data(dry_run=context.dry_run).items():
        if snapshot:
            context.say(f"restore {place}: back to the snapshot {snapshot}")
        else:
            context.warn(f"{place} stays as it is: it has no snapshot from before the change")
    if context.dry_run:
        for one in rollback.replaced:
            former = _describe_image(rollback.versions[one.service])
            context.say(f"replace {one.name}: back to {former}")
        return CHANGES_STATUS
    with context.display("Rolling back") as display:
        rollback.replace(project, display)
    return 0


HISTORY = Verb(run_compose_history, "[SERVICE...]")
_WITH_DATA = Flag("--with-data", "Also return the services' and their dependencies' data")
ROLLBACK = Verb(run_compose_rollback, flags=(_WITH_DATA,))
