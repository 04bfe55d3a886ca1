"""Resolve a service's references: secrets and configs to IDs, and images to digests.

The client pins the image's digest so that all nodes run the same image. As in the docker CLI, if
the registry is unreachable, the service is created without a digest and a warning is printed.
"""

from sampan.cli.command import Exit
from sampan.cli.context import Context
from sampan.cli.credentials import make_auth_header
from sampan.cli.references import join_reference, shorten_name, split_reference
from sampan.cli.type_hints import Document
from sampan.client.api import Client, encode_filters
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.lib.jsontext import decode


def resolve_files(client: Client, kind: str, requested: list[Document]) -> list[Document]:
    """Look up secrets or configs by name, and return API references in the requested order.

    `kind` is "secret" or "config"; for "secret", a reference has `File`, `SecretID` and
    `SecretName`. Sends no request for an empty list. Raises Exit for an unknown name or a duplicate
    target.
    """
    if not requested:
        return []
    targets = [reference["target"] for reference in requested]
    for target in targets:
        if targets.count(target) > 1:
            raise Exit(1, f"duplicate {kind} target for {target} not allowed")
    names = sorted({reference["source"] for reference in requested})
    query = encode_filters({"name": names})
    ids_by_name = {
        stored_file["Spec"]["Name"]: stored_file["ID"]
        for stored_file in client.get(f"/{kind}s", query)
    }
    references = []
    for reference in requested:
        if reference["source"] not in ids_by_name:
            raise Exit(1, f"{kind} not found: {reference['source']}")
        file = {
            "Name": reference["target"],
            "UID": reference["uid"],
            "GID": reference["gid"],
            "Mode": reference["mode"],
        }
        prefix = kind.capitalize()
        references.append(
            {
                "File": file,
                f"{prefix}ID": ids_by_name[reference["source"]],
                f"{prefix}Name": reference["source"],
            }
        )
    return references


def pin_image(context: Context, spec: Document) -> str:
    """Write the image's digest and platforms into `spec`, unless the image has a digest.

    The name is shortened and the tag defaults to "latest", even if the registry lookup fails. In
    that case, returns a warning for the caller to print; otherwise returns "". Raises BadReference
    for an invalid image name.
    """
    container = spec["TaskTemplate"]["ContainerSpec"]
    image = container["Image"]
    name, tag = split_reference(image)
    if ":" in tag:
        return ""
    reference = join_reference(shorten_name(name), tag or "latest")
    container["Image"] = reference
    try:
        response = context.client.call(
            "GET",
            f"/distribution/{quote(reference, '/:@')}/json",
            headers={"X-Registry-Auth": make_auth_header(context, name)},
        )
    except EngineError:
        return (
            f"image {reference} could not be accessed on a registry to record\nits digest. Each "
            f"node will access {reference} independently,\npossibly leading to different nodes "
            "running different\nversions of the image.\n\n"
        )
    distribution = decode(response.read())
    digest = (distribution.get("Descriptor") or {}).get("digest", "")
    if digest:
        container["Image"] = f"{reference}@{digest}"
    platforms = [
        {"Architecture": platform.get("architecture", ""), "OS": platform.get("os", "")}
        for platform in distribution.get("Platforms") or ()
    ]
    if platforms:
        placement = spec["TaskTemplate"].get("Placement") or {}
        spec["TaskTemplate"]["Placement"] = {**placement, "Platforms": platforms}
    return ""


def make_auth_headers(context: Context, spec: Document, *, send: bool) -> dict[str, str]:
    """Return the X-Registry-Auth header for the spec's image, or {} if `send` is false."""
    if not send:
        return {}
    image = spec["TaskTemplate"]["ContainerSpec"]["Image"].partition("@")[0]
    return {"X-Registry-Auth": make_auth_header(context, split_reference(image)[0])}
