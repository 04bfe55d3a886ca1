"""`commit`: an image from a container's changes."""

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.references import split_reference
from sampan.lib.text.flags import Flag, Flags


def run_commit(context: Context, flags: Flags, args: list[str]) -> None:
    """Commit a container as an image, by default tagged `latest` if named, and print its ID.

    Raises Exit for a digest reference.
    """
    query = [
        ("author", flags.get_text("author")),
        ("comment", flags.get_text("message")),
        ("container", args[0]),
    ]
    query += [("changes", change) for change in flags.get_list("change")]
    if flags.get_bool("no-pause") or not flags.get_bool("pause"):
        query.append(("pause", "0"))
    if len(args) > 1:
        name, tag = split_reference(args[1])
        if ":" in tag:
            raise Exit(1, "cannot use digest reference")
        query += [("repo", name), ("tag", tag or "latest")]
    context.println(context.client.post("/commit", query)["Id"])


COMMIT = Command(
    run_commit,
    "[OPTIONS] CONTAINER [REPOSITORY[:TAG]]",
    flags=(
        Flag("-a, --author string", 'Author (e.g., "Ada <ada@example.com>")'),
        Flag("-c, --change list", "Apply Dockerfile instruction to the created image"),
        Flag("-m, --message string", "Commit message"),
        Flag("--no-pause", "Disable pausing container during commit"),
        Flag("-p, --pause", "Pause container during commit", default=True),
    ),
)
