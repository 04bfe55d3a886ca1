"""What a stack's files ask for, beside what there is: to deploy it, or to say what that does."""

from __future__ import annotations

import base64
from pathlib import Path

from sampan.cli.command import Exit
from sampan.client.api import encode_filters
from sampan.client.exchange import quote
from sampan.compose.stack.container import NAMESPACE, scoped, stack_labels
from sampan.compose.stack.differences import has_same_tasks
from sampan.compose.stack.spec import IMAGE, service_spec

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import Any

    from sampan.cli.context import Context
    from sampan.compose.model.model import FileObject, Network, Project

    Document = dict[str, Any]

GLOBAL_NETWORKS = frozenset({"host", "none", "bridge"})


def of_stack(context: Context, kind: str, name: str) -> list[Document]:
    """Objects of one kind (`services`, `networks`, ...) with the label of the stack."""
    query = encode_filters({"label": [f"{NAMESPACE}={name}"]})
    found: list[Document] = context.client.get(f"/{kind}", query)
    return found


def unwanted_services(context: Context, project: Project) -> list[Document]:
    """Those of the stack that its files don't name any more."""
    wanted = {scoped(project, name) for name in project.services}
    there = of_stack(context, "services", project.name)
    return [service for service in there if service["Spec"]["Name"] not in wanted]


def missing_networks(context: Context, project: Project) -> dict[str, Network]:
    """By name. Raises Exit for an external one that isn't there."""
    used = {key for service in project.services.values() for key in service.networks}
    there = {network["Name"] for network in of_stack(context, "networks", project.name)}
    found = {}
    for key in sorted(used):
        network = project.networks[key]
        name = network.name or scoped(project, key)
        if network.external:
            _check_external(context, name)
        elif name not in there:
            found[name] = network
    return found


def _check_external(context: Context, name: str) -> None:
    if name in GLOBAL_NETWORKS:
        return
    found = context.client.find(f"/networks/{quote(name)}")
    if found is None:
        raise Exit(
            1,
            f'network "{name}" is declared as external, but could not be found. You need to '
            "create a swarm-scoped network before the stack is deployed",
        )
    if found["Scope"] != "swarm":
        raise Exit(
            1,
            f'network "{name}" is declared as external, but it is not in the right scope: '
            f'"{found["Scope"]}" instead of "swarm"',
        )


def files_of(
    context: Context, project: Project, kind: str
) -> Iterator[tuple[Document, Document | None]]:
    """Secrets or configs: what each shall be, and the one that is there."""
    objects = project.secrets if kind == "secret" else project.configs
    for key, each in sorted(objects.items()):
        if each.external:
            continue
        name = each.name or scoped(project, key)
        body: Document = {
            "Name": name,
            "Labels": stack_labels(project, each.labels),
            "Data": base64.b64encode(_content(project, each, name)).decode(),
        }
        if each.template_driver:
            body["Templating"] = {"Name": each.template_driver}
        yield body, context.client.find(f"/{kind}s/{quote(name)}")


def _content(project: Project, each: FileObject, name: str) -> bytes:
    if not each.file:
        return each.content.encode("utf-8", "surrogateescape")
    file = project.working_dir / each.file
    try:
        return Path(file).read_bytes()
    except OSError as error:
        raise Exit(1, f"{name}: {file}: {error.strerror}") from error


def wanted_services(
    context: Context, project: Project, policy: str, identify: Callable[[str, str], str]
) -> Iterator[tuple[Document, Document | None, str]]:
    """What each service shall be, the one that is there, and a note on its image."""
    from sampan.cli.serviceflags.references import pin_image

    there = {each["Spec"]["Name"]: each for each in of_stack(context, "services", project.name)}
    networks = (
        {each["Id"]: each["Name"] for each in context.client.get("/networks")} if there else {}
    )
    for service in project.services.values():
        spec = service_spec(project, service, identify)
        held = there.get(spec["Name"])
        note, same = "", False
        if held is not None:
            # a stack has no --force of its own: what was forced before stays as it is
            forced = held["Spec"]["TaskTemplate"].get("ForceUpdate", 0)
            spec["TaskTemplate"]["ForceUpdate"] = forced
            same = held["Spec"]["Labels"].get(IMAGE) == service.image
        if policy == "always" or (policy == "changed" and not same):
            note = pin_image(context, spec)
        elif held is not None and same:
            image = held["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
            spec["TaskTemplate"]["ContainerSpec"]["Image"] = image
        if held is not None:
            for network in held["Spec"]["TaskTemplate"].get("Networks") or ():
                network["Target"] = networks.get(network["Target"], network["Target"])
            if has_same_tasks(held["Spec"], spec):
                # another client's way to say the same is no reason for new tasks
                spec["TaskTemplate"] = held["Spec"]["TaskTemplate"]
        yield spec, held, note
