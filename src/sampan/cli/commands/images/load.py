"""Images as tar archives: load, save, import."""

import sys

from sampan.cli.archive import open_input, read_chunks, save_body
from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.progress import show_progress
from sampan.cli.references import make_platform_query
from sampan.lib.text.flags import Flag, Flags


def run_load(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """Load images into the engine from a tar archive in a file or on stdin.

    Progress is shown only on a terminal. Raises Exit if the input would be a terminal.
    """
    source = flags.get_text("input")
    if not source and sys.stdin.isatty():
        raise Exit(1, "requested load from stdin, but stdin is empty")
    quiet = flags.get_bool("quiet") or not sys.stdout.isatty()
    query = [("quiet", "1" if quiet else "0"), *make_platform_query(flags.get_text("platform"))]
    with open_input(source or "-") as file:
        response = context.client.call(
            "POST",
            "/images/load",
            query=query,
            headers={"Content-Type": "application/x-tar"},
            body=read_chunks(file),
        )
    if response.headers.get("content-type", "").startswith("application/json"):
        show_progress(context.client.iter_objects(response), sys.stdout)
    else:
        save_body(response, "")


def run_save(context: Context, flags: Flags, names: list[str]) -> None:
    """Write the named images as a tar archive to a file or to stdout.

    Raises Exit if the archive would go to a terminal.
    """
    target = flags.get_text("output")
    if not target and sys.stdout.isatty():
        raise Exit(1, "cowardly refusing to save to a terminal. Use the -o flag or redirect")
    query = [("names", name) for name in names] + make_platform_query(flags.get_text("platform"))
    save_body(context.client.call("GET", "/images/get", query=query), target)


def run_import(context: Context, flags: Flags, args: list[str]) -> None:
    """Create an image from a file system tarball, and print the engine's progress.

    The source is a file, "-" for stdin, or an HTTP(S) URL that the engine fetches. Raises Exit if
    the file cannot be opened.
    """
    source = args[0]
    query = [("changes", change) for change in flags.get_list("change")]
    if flags.get_text("message"):
        query.append(("message", flags.get_text("message")))
    if platform := context.choose_platform(flags.get_text("platform")):
        query.append(("platform", platform.lower()))
    if len(args) > 1:
        query.append(("repo", args[1]))
    if source.startswith(("http://", "https://")):
        response = context.client.call(
            "POST", "/images/create", query=[*query, ("fromSrc", source)]
        )
    else:
        with open_input(source) as file:
            response = context.client.call(
                "POST",
                "/images/create",
                query=[*query, ("fromSrc", "-")],
                headers={"Content-Type": "text/plain"},
                body=read_chunks(file),
            )
    show_progress(context.client.iter_objects(response), sys.stdout)


LOAD = Command(
    run_load,
    "[OPTIONS]",
    flags=(
        Flag("-i, --input string", "Read from tar archive file, instead of STDIN"),
        Flag("--platform string", "Load only this platform (os[/arch[/variant]])"),
        Flag("-q, --quiet", "Suppress the load output"),
    ),
)
SAVE = Command(
    run_save,
    "[OPTIONS] IMAGE [IMAGE...]",
    flags=(
        Flag("-o, --output string", "Write to a file, instead of STDOUT"),
        Flag("--platform string", "Save only this platform (os[/arch[/variant]])"),
    ),
)
IMPORT = Command(
    run_import,
    "[OPTIONS] file|URL|- [REPOSITORY[:TAG]]",
    flags=(
        Flag("-c, --change list", "Apply Dockerfile instruction to the created image"),
        Flag("-m, --message string", "Set commit message for imported image"),
        Flag("--platform string", "Platform of the image, such as linux/amd64"),
    ),
)
