"""`pull` and `push`: an image, or with -a all tags of a repository."""

import sys

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.credentials import make_auth_header
from sampan.cli.progress import show_progress
from sampan.cli.references import join_reference, make_platform_query, split_reference
from sampan.client.exchange import Response, quote
from sampan.lib.text.flags import Flag, Flags


def run_pull(context: Context, flags: Flags, names: list[str]) -> None:
    """Pull an image, show the progress unless --quiet, and print its canonical reference."""
    name, tag = parse_transfer_reference(context, flags, names[0])
    response = request_pull(context, name, tag, context.choose_platform(flags.get_text("platform")))
    show_progress(
        context.client.iter_objects(response), None if flags.get_bool("quiet") else sys.stdout
    )
    context.println(join_reference(name, tag))


PULL = Command(
    run_pull,
    "[OPTIONS] NAME[:TAG|@DIGEST]",
    flags=(
        Flag("-a, --all-tags", "Download all tagged images in the repository"),
        Flag("--disable-content-trust", "Skip image verification", default=True),
        Flag("--platform string", "Platform of the image, such as linux/amd64"),
        Flag("-q, --quiet", "Suppress verbose output"),
    ),
)


def parse_transfer_reference(context: Context, flags: Flags, text: str) -> tuple[str, str]:
    """Return the canonical name and the tag or digest to pull or push; the tag is "" with -a.

    Prints a notice when defaulting to "latest". Raises BadReference, or Exit for a tag with -a.
    """
    name, tag = split_reference(text)
    if flags.get_bool("all-tags"):
        if tag:
            raise Exit(1, "tag can't be used with --all-tags/-a")
        return name, ""
    if not tag:
        tag = "latest"
        if not flags.get_bool("quiet"):
            context.println(f"Using default tag: {tag}")
    return name, tag


def request_pull(context: Context, name: str, tag: str, platform: str) -> Response:
    """Ask the engine to pull a canonical name; `tag` is a tag, a digest, or "" for all tags.

    Sends the stored login of its registry, and returns the unread progress stream.
    """
    query = [("fromImage", name), ("platform", platform.lower()), ("tag", tag)]
    headers = {"X-Registry-Auth": make_auth_header(context, name)}
    query = [(key, value) for key, value in query if value]
    return context.client.call("POST", "/images/create", query=query, headers=headers)


def request_push(context: Context, name: str, tag: str, platform: str = "") -> Response:
    """Ask the engine to push a canonical name; `tag` is a tag, or "" for all tags.

    Sends the stored login of its registry, and returns the unread progress stream.
    """
    query = ([("tag", tag)] if tag else []) + make_platform_query(platform)
    headers = {"X-Registry-Auth": make_auth_header(context, name)}
    path = f"/images/{quote(name, '/:')}/push"
    return context.client.call("POST", path, query=query, headers=headers)


def run_push(context: Context, flags: Flags, names: list[str]) -> None:
    """Push an image and show the progress; --quiet prints only its canonical reference."""
    name, tag = parse_transfer_reference(context, flags, names[0])
    quiet = flags.get_bool("quiet")
    response = request_push(context, name, tag, flags.get_text("platform"))
    show_progress(context.client.iter_objects(response), None if quiet else sys.stdout)
    if quiet:
        context.println(join_reference(name, tag))


PUSH = Command(
    run_push,
    "[OPTIONS] NAME[:TAG]",
    flags=(
        Flag("-a, --all-tags", "Push all tags of an image to the repository"),
        Flag("--disable-content-trust", "Skip image signing", default=True),
        Flag("--platform string", "Push only this platform of the image"),
        Flag("-q, --quiet", "Suppress verbose output"),
    ),
)
