"""`stack deploy --dry-run`: what a deployment would do, and why. Nothing is changed."""

from collections.abc import Iterator

from sampan.client.api import Client
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.compose.api import Json
from sampan.compose.model.model import Project
from sampan.compose.stack.objects import (
    PinImage,
    list_missing_networks,
    list_orphaned_services,
    pair_files,
    pair_services,
)
from sampan.wire.projects.service_differences import list_differences, must_replace_tasks

KEEP = "keep"
ON_UPDATE_LABEL = "org.sampan.on-update"  # this label allows new content in a secret or config
REASON_MISSING = "it doesn't exist"
REASON_UNCHANGED = "nothing changed"

PlanRow = tuple[str, str, str, str]  # action, object kind, name, reason


def plan_stack(
    client: Client, project: Project, policy: str, pin_image: PinImage, *, prune: bool
) -> Iterator[PlanRow]:
    """Yield (action, kind, name, reason) for each object of a stack's deployment.

    The order is orphaned services, missing networks, secrets, configs, services. Existing networks
    have no row.
    """
    for service in list_orphaned_services(client, project):
        reason = "it is no longer in the Compose files"
        if prune:
            yield "remove", "service", service["Spec"]["Name"], reason
        else:
            yield KEEP, "service", service["Spec"]["Name"], f"{reason}; --prune removes it"
    for name in list_missing_networks(client, project):
        yield "create", "network", name, REASON_MISSING
    for kind in ("secret", "config"):
        for body, existing in pair_files(client, project, kind):
            yield _plan_file(client, kind, body, existing)
    yield from _plan_services(client, project, policy, pin_image)


def _plan_file(client: Client, kind: str, body: Json, existing: Json | None) -> PlanRow:
    """Return the row that creates, updates or keeps a secret or config.

    An existing object is updated if its content or its labels differ. Comparing a secret's content
    sends a request.
    """
    name = body["Name"]
    if existing is None:
        return "create", kind, name, REASON_MISSING
    if _has_different_content(client, kind, body, existing):
        requirement = "" if ON_UPDATE_LABEL in body["Labels"] else f"; that needs {ON_UPDATE_LABEL}"
        return "update", kind, name, f"its content changed{requirement}"
    if (existing["Spec"].get("Labels") or {}) != body["Labels"]:
        return "update", kind, name, "its labels changed"
    return KEEP, kind, name, REASON_UNCHANGED


def _has_different_content(client: Client, kind: str, body: Json, existing: Json) -> bool:
    """Return whether a config or secret in the swarm differs from the one in `body`.

    Secrets can't be read. So an update from version 0 is sent, which always fails: with 400 if the
    content differs, since the swarm checks that before the version.
    """
    if kind == "config":
        return bool(existing["Spec"].get("Data") != body["Data"])
    unlabelled = {**body, "Labels": {}}
    try:
        client.post(f"/secrets/{existing['ID']}/update", [("version", "0")], unlabelled)
    except EngineError as error:
        return error.status == 400
    return False


def _plan_services(
    client: Client, project: Project, policy: str, pin_image: PinImage
) -> Iterator[PlanRow]:
    """Yield whether each service of the stack is created, updated or kept, and why.

    An update's reason lists the differences, including a new image behind the same tag, and says
    whether tasks are replaced. Warnings from `pin_image` are dropped.
    """

    def get_file_id(kind: str, name: str) -> str:
        """Return a secret's or config's id, or "" if it is yet to be created."""
        return str((client.find(f"/{kind}s/{quote(name)}") or {}).get("ID", ""))

    for spec, existing, _ in pair_services(client, project, policy, get_file_id, pin_image):
        if existing is None:
            yield "create", "service", spec["Name"], REASON_MISSING
            continue
        before = existing["Spec"]
        differences = list_differences(before, spec)
        has_new_image = _has_new_image(client, existing, spec)
        if has_new_image:
            differences.insert(0, "the manager has a different image with this tag")
        if differences:
            is_replaced = has_new_image or must_replace_tasks(before, spec)
            effect = "tasks are replaced" if is_replaced else "tasks keep running"
            yield "update", "service", spec["Name"], f"{'; '.join(differences)} ({effect})"
        else:
            yield KEEP, "service", spec["Name"], REASON_UNCHANGED


def _has_new_image(client: Client, existing: Json, desired: Json) -> bool:
    """Return whether the service keeps its image name, but would get another image id."""
    current_image = existing["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
    if desired["TaskTemplate"]["ContainerSpec"]["Image"] != current_image:
        return False
    response = client.find(f"/sampan/services/{existing['ID']}/image")  # other engines answer 404
    return bool(response and response["HasNewImage"])
