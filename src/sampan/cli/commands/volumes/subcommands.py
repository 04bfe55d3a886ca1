"""`volume create`, `volume rm` and `volume send`."""

from sampan.cli.batch import for_each
from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.runflags.checks import parse_label
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flag, Flags


def run_volume_create(context: Context, flags: Flags, names: list[str]) -> None:
    """Create a volume and print its name, after any warnings about its labels.

    Raises Exit if the name is given both as an argument and with --name.
    """
    body: dict[str, object] = {
        "Driver": flags.get_text("driver"),
        "DriverOpts": flags.get_map("opt"),
        "Labels": flags.get_map("label"),
    }
    if names and flags.get_text("name"):
        raise Exit(1, "conflicting options: cannot specify both --name and a volume name")
    if name := "".join(names) or flags.get_text("name"):
        body["Name"] = name
    context.warn_of_labels(flags.get_map("label"), "volume")
    context.out(context.client.post("/volumes/create", body=body)["Name"] + "\n")


def run_volume_rm(context: Context, flags: Flags, names: list[str]) -> int:
    """Remove volumes and print each name or error; return 1 if any removal fails."""
    query = [("force", "1")] if flags.get_bool("force") else []
    return for_each(
        context, names, lambda name: context.client.delete(f"/volumes/{quote(name)}", query)
    )


def run_volume_send(context: Context, _flags: Flags, names: list[str]) -> None:
    """Copy a volume to another node of the swarm, and print a confirmation."""
    volume, node = names
    response = context.client.post(f"/volumes/{quote(volume)}/send", [("node", node)])
    context.out(f"{volume} copied to {response['Node']}\n")


CREATE = Command(
    run_volume_create,
    "[OPTIONS] [VOLUME]",
    flags=(
        Flag("-d, --driver string", "Specify volume driver name", default="local"),
        Flag("--label list", "Set metadata for a volume", check=parse_label),
        Flag("--name string", "Specify volume name", hidden=True),
        Flag("-o, --opt map", "Set driver specific options"),
    ),
)
RM = Command(
    run_volume_rm,
    "[OPTIONS] VOLUME [VOLUME...]",
    flags=(Flag("-f, --force", "Force the removal of one or more volumes"),),
)
SEND = Command(run_volume_send, "VOLUME NODE")
