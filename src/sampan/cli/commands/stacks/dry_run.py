"""`stack deploy --dry-run`: what a deployment would do, and why. Nothing is changed."""

from __future__ import annotations

from sampan.cli.commands.stacks.objects import (
    files_of,
    missing_networks,
    unwanted_services,
    wanted_services,
)
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.compose.stack.differences import differences, replaces_tasks

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import Any

    from sampan.cli.context import Context
    from sampan.cli.flags import Flags
    from sampan.compose.model.model import Project

    Document = dict[str, Any]

CHANGES_STATUS = 2
KEEP = "keep"
ON_UPDATE = "org.sampan.on-update"  # what lets a secret or config have new content
NEW = "it doesn't exist"
SAME = "nothing changed"

Line = tuple[str, str, str, str]  # what is done, to what kind, its name, why


def show_plan(context: Context, flags: Flags, project: Project) -> int:
    """0 when nothing would change."""
    lines = list(_plan(context, flags, project))
    for act, kind, name, reason in lines:
        context.say(f"{act:<8} {kind:<9} {name}: {reason}")
    return CHANGES_STATUS if any(line[0] != KEEP for line in lines) else 0


def _plan(context: Context, flags: Flags, project: Project) -> Iterator[Line]:
    for service in unwanted_services(context, project):
        reason = "the files don't name it any more"
        if flags.on("prune"):
            yield "remove", "service", service["Spec"]["Name"], reason
        else:
            yield KEEP, "service", service["Spec"]["Name"], f"{reason}; --prune removes it"
    for name in missing_networks(context, project):
        yield "create", "network", name, NEW
    for kind in ("secret", "config"):
        for body, found in files_of(context, project, kind):
            yield _file_line(context, kind, body, found)
    yield from _services(context, flags, project)


def _file_line(context: Context, kind: str, body: Document, found: Document | None) -> Line:
    name = body["Name"]
    if found is None:
        return "create", kind, name, NEW
    if _has_other_content(context, kind, body, found):
        why = "" if ON_UPDATE in body["Labels"] else f"; that needs {ON_UPDATE}"
        return "update", kind, name, f"its content changed{why}"
    if (found["Spec"].get("Labels") or {}) != body["Labels"]:
        return "update", kind, name, "its labels changed"
    return KEEP, kind, name, SAME


def _has_other_content(context: Context, kind: str, body: Document, found: Document) -> bool:
    """Secrets are never shown, so the swarm is asked: an update from a version that never was is
    refused in any case, for its content before its version."""
    if kind == "config":
        return bool(found["Spec"].get("Data") != body["Data"])
    unlabelled = {**body, "Labels": {}}
    try:
        context.client.post(f"/secrets/{found['ID']}/update", [("version", "0")], unlabelled)
    except EngineError as error:
        return error.status == 400
    return False


def _services(context: Context, flags: Flags, project: Project) -> Iterator[Line]:
    def identify(kind: str, name: str) -> str:
        """What is to be made yet has no id."""
        return str((context.client.find(f"/{kind}s/{quote(name)}") or {}).get("ID", ""))

    policy = flags.text("resolve-image")
    for spec, held, _ in wanted_services(context, project, policy, identify):
        if held is None:
            yield "create", "service", spec["Name"], NEW
            continue
        before = held["Spec"]
        if found := differences(before, spec):
            what = "tasks are replaced" if replaces_tasks(before, spec) else "tasks run on"
            yield "update", "service", spec["Name"], f"{'; '.join(found)} ({what})"
        else:
            yield KEEP, "service", spec["Name"], SAME
