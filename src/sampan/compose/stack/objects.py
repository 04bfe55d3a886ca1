"""Pair the objects that a stack's files define with those that exist in the swarm."""

import base64
from collections.abc import Callable, Iterator
from pathlib import Path

from sampan.client.api import Client, encode_filters
from sampan.client.exchange import quote
from sampan.compose.api import Json
from sampan.compose.model.model import ComposeNetwork, FileObject, Project
from sampan.compose.stack.container import NAMESPACE_LABEL, add_stack_label, prefix_with_stack
from sampan.compose.stack.spec import IMAGE_LABEL, make_service_spec
from sampan.errors import InvalidArgument
from sampan.wire.projects.service_differences import has_same_tasks

GLOBAL_NETWORKS = frozenset({"host", "none", "bridge"})
PinImage = Callable[[Json], str]  # pins a spec's image to a digest; returns a warning or ""


def list_stack_objects(client: Client, kind: str, name: str) -> list[Json]:
    """Return the objects of one kind (`services`, `networks`, ...) with the stack's label."""
    query = encode_filters({"label": [f"{NAMESPACE_LABEL}={name}"]})
    objects: list[Json] = client.get(f"/{kind}", query)
    return objects


def list_orphaned_services(client: Client, project: Project) -> list[Json]:
    """Return the stack's services that its files no longer define."""
    desired = {prefix_with_stack(project, name) for name in project.services}
    deployed = list_stack_objects(client, "services", project.name)
    return [service for service in deployed if service["Spec"]["Name"] not in desired]


def list_missing_networks(client: Client, project: Project) -> dict[str, ComposeNetwork]:
    """Return the networks to create, by name. Raises InvalidArgument for a missing external one.

    Only networks that a service uses count. An external network must also have swarm scope.
    """
    used = {key for service in project.services.values() for key in service.networks}
    existing = {network["Name"] for network in list_stack_objects(client, "networks", project.name)}
    missing = {}
    for key in sorted(used):
        network = project.networks[key]
        name = network.name or prefix_with_stack(project, key)
        if network.external:
            check_external(client, name)
        elif name not in existing:
            missing[name] = network
    return missing


def make_network_body(project: Project, network: ComposeNetwork, name: str) -> Json:
    """Return the create request for a stack's network, with the stack's label.

    The default driver is overlay.
    """
    body: Json = {
        "Name": name,
        "Driver": network.driver or "overlay",
        "Labels": add_stack_label(project, network.labels),
        "Options": dict(network.driver_opts) or None,
        "Internal": network.internal,
        "Attachable": network.attachable,
    }
    if network.enable_ipv6 is not None:
        body["EnableIPv6"] = network.enable_ipv6
    if network.ipam.driver or network.ipam.config:
        body["IPAM"] = {
            "Driver": network.ipam.driver,
            "Config": [
                {"Subnet": pool.subnet, "Gateway": pool.gateway, "IPRange": pool.ip_range}
                for pool in network.ipam.config
            ],
        }
    return body


def check_external(client: Client, name: str) -> None:
    """Raise InvalidArgument unless an external network is predefined or has swarm scope."""
    if name in GLOBAL_NETWORKS:
        return
    network = client.find(f"/networks/{quote(name)}")
    if network is None:
        raise InvalidArgument(
            f'network "{name}" is declared as external, but could not be found. You need to '
            "create a swarm-scoped network before the stack is deployed",
        )
    if network["Scope"] != "swarm":
        raise InvalidArgument(
            f'network "{name}" is declared as external, but it is not in the right scope: '
            f'"{network["Scope"]}" instead of "swarm"',
        )


def pair_files(client: Client, project: Project, kind: str) -> Iterator[tuple[Json, Json | None]]:
    """Yield each secret's or config's desired spec, with the existing object or None."""
    for spec in list_file_specs(project, kind):
        yield spec, client.find(f"/{kind}s/{quote(spec['Name'])}")


def list_file_specs(project: Project, kind: str) -> Iterator[Json]:
    """Yield the spec of each secret or config.

    Skips external objects. Raises InvalidArgument if a file cannot be read.
    """
    objects = project.secrets if kind == "secret" else project.configs
    for key, file_object in sorted(objects.items()):
        if file_object.external:
            continue
        name = file_object.name or prefix_with_stack(project, key)
        body: Json = {
            "Name": name,
            "Labels": add_stack_label(project, file_object.labels),
            "Data": base64.b64encode(_read_content(project, file_object, name)).decode(),
        }
        if file_object.template_driver:
            body["Templating"] = {"Name": file_object.template_driver}
        yield body


def _read_content(project: Project, file_object: FileObject, name: str) -> bytes:
    """Return a secret's or config's content, from its file or its inline text.

    Raises InvalidArgument if the file cannot be read.
    """
    if not file_object.file:
        return file_object.content.encode("utf-8", "surrogateescape")
    file = project.working_dir / file_object.file
    try:
        return Path(file).read_bytes()
    except OSError as error:
        raise InvalidArgument(f"{name}: {file}: {error.strerror}") from error


def pair_services(
    client: Client,
    project: Project,
    policy: str,
    get_file_id: Callable[[str, str], str],
    pin_image: PinImage,
) -> Iterator[tuple[Json, Json | None, str]]:
    """Yield each service's desired spec, the existing service or None, and a warning or "".

    `policy` controls when images are pinned to a digest. `get_file_id` returns a secret's or
    config's ID. In the existing service's spec, network IDs are replaced with names. The desired
    spec inherits `ForceUpdate`, an unchanged image's digest unless it is pinned again, and the
    existing task template if that is equivalent.
    """
    deployed = {
        service_object["Spec"]["Name"]: service_object
        for service_object in list_stack_objects(client, "services", project.name)
    }
    network_names = (
        {network["Id"]: network["Name"] for network in client.get("/networks")} if deployed else {}
    )
    for service in project.services.values():
        spec = make_service_spec(project, service, get_file_id)
        existing = deployed.get(spec["Name"])
        warning = ""
        has_same_image = False
        if existing is not None:
            # `stack deploy` has no --force, so keep the existing counter.
            force_update = existing["Spec"]["TaskTemplate"].get("ForceUpdate", 0)
            spec["TaskTemplate"]["ForceUpdate"] = force_update
            has_same_image = existing["Spec"]["Labels"].get(IMAGE_LABEL) == service.image
        if policy == "always" or (policy == "changed" and not has_same_image):
            warning = pin_image(spec)
        elif existing is not None and has_same_image:
            image = existing["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
            spec["TaskTemplate"]["ContainerSpec"]["Image"] = image
        if existing is not None:
            for network in existing["Spec"]["TaskTemplate"].get("Networks") or ():
                network["Target"] = network_names.get(network["Target"], network["Target"])
            if has_same_tasks(existing["Spec"], spec):
                # An equivalent spec written by another client must not cause new tasks.
                spec["TaskTemplate"] = existing["Spec"]["TaskTemplate"]
        yield spec, existing, warning
