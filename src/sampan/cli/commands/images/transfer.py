"""`pull`: an image, or with -a all tags of a repository."""

from __future__ import annotations

import sys

from sampan.cli.command import Command, Exit
from sampan.cli.credentials import auth_header
from sampan.cli.flags import Flag
from sampan.cli.progress import show_progress
from sampan.cli.references import join, platform_query, split
from sampan.client.exchange import quote

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.cli.context import Context
    from sampan.cli.flags import Flags
    from sampan.client.exchange import Response


def run(context: Context, flags: Flags, names: list[str]) -> int:
    name, label = read_name(context, flags, names[0])
    response = request_pull(context, name, label, flags.text("platform"))
    show_progress(context.client.objects(response), None if flags.on("quiet") else sys.stdout)
    context.say(join(name, label))
    return 0


PULL = Command(
    run,
    "[OPTIONS] NAME[:TAG|@DIGEST]",
    flags=(
        Flag("all-tags", "a", "bool", "Download all tagged images in the repository"),
        Flag("disable-content-trust", "", "bool", "Skip image verification", default=True),
        Flag("platform", "", "string", "Platform of the image, such as linux/amd64"),
        Flag("quiet", "q", "bool", "Suppress verbose output"),
    ),
    least=1,
    most=1,
)


def read_name(context: Context, flags: Flags, text: str) -> tuple[str, str]:
    """The canonical name and the label that `pull` and `push` are asked for; "" with -a."""
    name, label = split(text)
    if flags.on("all-tags"):
        if label:
            raise Exit(1, "tag can't be used with --all-tags/-a")
        return name, ""
    if not label:
        label = "latest"
        if not flags.on("quiet"):
            context.say(f"Using default tag: {label}")
    return name, label


def request_pull(context: Context, name: str, label: str, platform: str) -> Response:
    """Ask the engine to pull a canonical name; `label` is a tag, a digest, or "" for all tags."""
    query = [("fromImage", name), ("platform", platform.lower()), ("tag", label)]
    headers = {"X-Registry-Auth": auth_header(context, name)}
    query = [(key, value) for key, value in query if value]
    return context.client.call("POST", "/images/create", query=query, headers=headers)


def request_push(context: Context, name: str, label: str, platform: str = "") -> Response:
    """Ask the engine to push a canonical name; `label` is a tag, or "" for all tags."""
    query = ([("tag", label)] if label else []) + platform_query(platform)
    headers = {"X-Registry-Auth": auth_header(context, name)}
    path = f"/images/{quote(name, '/:')}/push"
    return context.client.call("POST", path, query=query, headers=headers)


def push(context: Context, flags: Flags, names: list[str]) -> int:
    name, label = read_name(context, flags, names[0])
    quiet = flags.on("quiet")
    response = request_push(context, name, label, flags.text("platform"))
    show_progress(context.client.objects(response), None if quiet else sys.stdout)
    if quiet:
        context.say(join(name, label))
    return 0


PUSH = Command(
    push,
    "[OPTIONS] NAME[:TAG]",
    flags=(
        Flag("all-tags", "a", "bool", "Push all tags of an image to the repository"),
        Flag("disable-content-trust", "", "bool", "Skip image signing", default=True),
        Flag("platform", "", "string", "Push only this platform of the image"),
        Flag("quiet", "q", "bool", "Suppress verbose output"),
    ),
    least=1,
    most=1,
)
