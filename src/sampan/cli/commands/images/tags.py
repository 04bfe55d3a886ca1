"""`tag` and `rmi`."""

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.references import BadReference, encode_platform, split_reference
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flag, Flags


def image_path(name: str, suffix: str = "") -> str:
    """Return the API path of an image, followed by `suffix`, such as "/tag"."""
    return f"/images/{quote(name, '/:@')}{suffix}"


def run_tag(context: Context, _flags: Flags, names: list[str]) -> None:
    """Tag an image; the default tag is `latest`. Raises Exit for an invalid target."""
    source, target = names
    try:
        repository, tag = split_reference(target)
    except BadReference as error:
        raise Exit(
            1, f'Error parsing reference: "{target}" is not a valid repository/tag: {error}'
        ) from error
    context.client.post(
        image_path(source, "/tag"), [("repo", repository), ("tag", tag or "latest")]
    )


def run_rmi(context: Context, flags: Flags, names: list[str]) -> int:
    """Untag or delete images, and return 1 on failure. With --force, a 404 is only printed.

    Prints an `Untagged:` or `Deleted:` line for each step.
    """
    query = [("force", "1")] if flags.get_bool("force") else []
    if flags.get_bool("no-prune"):
        query.append(("noprune", "1"))
    query += [("platforms", encode_platform(platform)) for platform in flags.get_list("platform")]
    status = 0
    for name in names:
        try:
            removed = context.client.delete(image_path(name), query)
        except EngineError as error:
            context.err(error.message + "\n")
            if not (flags.get_bool("force") and error.status == 404):
                status = 1
            continue
        for step in removed or ():
            if "Deleted" in step:
                context.println(f"Deleted: {step['Deleted']}")
            else:
                context.println(f"Untagged: {step['Untagged']}")
    return status


TAG = Command(run_tag, "SOURCE_IMAGE[:TAG] TARGET_IMAGE[:TAG]")
RM = Command(
    run_rmi,
    "[OPTIONS] IMAGE [IMAGE...]",
    flags=(
        Flag("-f, --force", "Force removal of the image"),
        Flag("--no-prune", "Do not delete untagged parents"),
        Flag("--platform strings", "Remove only this platform (os[/arch[/variant]])"),
    ),
)
