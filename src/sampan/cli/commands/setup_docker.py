"""Prompts and progress for `setup --from-docker` and `--back`. `takeover` does the migration."""

import os
import shutil
import sys
import time
from pathlib import Path

from sampan.cli.command import Exit
from sampan.cli.context import Context
from sampan.cli.hints import Callable
from sampan.cli.human import format_size
from sampan.client.api import Client
from sampan.client.transport import EngineAddress
from sampan.lib.text.flags import Flags
from sampan.setup.service import find_own_command
from sampan.takeover.docker_socket import find_own_service, is_answering, is_other
from sampan.takeover.images import name_image
from sampan.takeover.inventory import (
    PREDEFINED,
    Inventory,
    explain_unmovable_container,
    explain_unmovable_network,
    explain_unmovable_volume,
    find_bip,
    read_inventory,
)
from sampan.takeover.journal import JournalFile, TakeOverStage
from sampan.takeover.moving_back import MovingBack, NothingMoved
from sampan.takeover.moving_in import MovingIn, find_conflicts, find_new
from sampan.takeover.processes import DOCKER, refuse_other_service
from sampan.takeover.settings import Settings, plan_settings, read_settings, write_settings
from sampan.takeover.trial import try_settings

DOCKER_HOST = "unix:///run/docker.sock"
DOCKER_SETTINGS = "/etc/docker/daemon.json"
OUR_SETTINGS = "/etc/sampan/daemon.json"
BAR_WIDTH = 30
BYTES_A_SECOND = 100_000_000  # read, hash and write throughput with a typical disk


class CopyProgress:
    """A progress display with one line per copied object, redrawn in place on a terminal."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._terminal = sys.stdout.isatty()
        self._open = False

    def begin(self, what: str, total: int) -> Callable[[int], None]:
        """Start the progress of copying `total` bytes; return a function that adds bytes."""
        self.say(what) if not self._terminal else self.end()
        done = 0
        drawn_s = 0.0

        def advance(count: int) -> None:
            nonlocal done, drawn_s
            done += count
            now_s = time.monotonic()
            if self._terminal and now_s - drawn_s > 0.1:
                drawn_s = now_s
                self._open = True
                full = min(done * BAR_WIDTH // max(total, 1), BAR_WIDTH)
                bar = "=" * full + " " * (BAR_WIDTH - full)
                self._context.out(f"\r\033[K[{bar}] {format_size(done)} {what}")
                sys.stdout.flush()

        return advance

    def say(self, text: str) -> None:
        """End any open progress bar, then print a line."""
        self.end()
        self._context.say(text)

    def end(self) -> None:
        """End the line of the open progress bar, if there is one."""
        if self._open:
            self._context.out("\n")
            self._open = False


def _clients(context: Context, flags: Flags) -> tuple[Client, Client]:
    """Return API clients for dockerd and for Sampan.

    Raises Exit if either engine is remote, or if both addresses are the same socket.
    """
    docker = Client(EngineAddress(flags.text("docker-host")))
    ours = context.client
    for client in (docker, ours):
        if not client.endpoint.path:
            raise Exit(1, f"{client.endpoint.address} isn't on this machine")
    if _resolve_socket_folder(docker) == _resolve_socket_folder(ours):
        raise Exit(
            1, f"{ours.endpoint.address} belongs to Docker: specify Sampan's address with -H"
        )
    return docker, ours


def _resolve_socket_folder(client: Client) -> str:
    """Resolve only the socket's directory, because Docker's socket may be a symlink to Sampan's."""
    folder, name = os.path.split(client.endpoint.path)
    return os.path.join(os.path.realpath(folder), name)


def _journal(ours: Client, data_root: str) -> JournalFile:
    """Open the migration journal in the engine's data root, or in `data_root` if it is down."""

    if is_answering(ours):
        data_root = ours.get("/info")["DockerRootDir"]
    return JournalFile.below(data_root)


def move_in(context: Context, flags: Flags) -> int:
    """Migrate Docker's data and containers to this engine, which then replaces dockerd.

    Resumes an interrupted migration from the journal, and offers to revert if something fails to
    start. Returns 1 after such a failure, and 0 on success or if the user declines to migrate.
    Raises Exit if a precondition is not met.
    """

    docker, ours = _clients(context, flags)
    if "sampan" not in ours.get("/version")["Version"]:
        raise Exit(
            1, f"{ours.endpoint.address} is not a Sampan engine: specify Sampan's address with -H"
        )
    journal = _journal(ours, flags.text("data-root"))
    bars = CopyProgress(context)
    journal.lock()
    if journal.data.stage is TakeOverStage.RETURNING:
        raise Exit(
            1,
            "a migration back to Docker is in progress: finish it first with `sampan setup --back`",
        )
    moving = MovingIn(docker, ours, journal, bars)
    if is_other(docker, ours):
        if not _prepare(context, flags, moving, bars):
            return 0
        moving.leave_docker()
    elif journal.data.stage is TakeOverStage.MOVED:
        bars.say("everything is already migrated, and dockerd is disabled")
        return 0
    elif journal.data.stage is not TakeOverStage.SWITCHING:
        raise Exit(
            1,
            f"dockerd is not responding at {docker.endpoint.address}: "
            "it must be running for the migration",
        )
    if not moving.take_place() and os.path.exists(OUR_SETTINGS):
        bars.say(f"{OUR_SETTINGS} takes effect when this engine is restarted")
    failed = moving.arrive()
    if failed and _undo(context, flags, MovingBack(docker, ours, journal, bars)):
        return 1
    return _report_outcome(bars, failed, "Everything runs here now.", "--from-docker")


def _is_agreed(context: Context, flags: Flags, question: str) -> bool:
    return flags.on("yes") or context.confirm(question)


def _undo(context: Context, flags: Flags, back: MovingBack) -> bool:
    """Offer to revert the migration, and return whether it was reverted without failures."""
    context.say("Not everything could be started on Sampan; see above.")
    question = (
        "This will move everything back to Docker, including the changes made since the migration."
    )
    if not _is_agreed(context, flags, question):
        return False
    if back.undo():
        return False
    context.say(
        "Docker runs everything again. To migrate without a failed container, "
        "stop it in Docker and\n"
        "run `sampan setup --from-docker` again."
    )
    return True


def _prepare(context: Context, flags: Flags, moving: MovingIn, bars: CopyProgress) -> bool:
    """Print the migration plan, copy images and volumes, and return whether to switch over now.

    After a reverted migration, this engine's old container copies are removed first. The engine's
    settings are written once the user confirms the switch. Raises Exit on a name conflict or a
    failed copy.
    """

    refuse_other_service(moving.docker.endpoint.path, DOCKER)
    old = read_inventory(moving.docker)
    program = find_own_command(sys.argv[0], sys.executable)
    # Adopt Docker's bridge IP only if the engine is a service and will therefore be restarted.
    # Until a restart, containers use the existing bridge.
    bip = find_bip(old.networks) if find_own_service(context.client) else ""
    places = Path(DOCKER_SETTINGS), Path(OUR_SETTINGS)
    settings = plan_settings(*places, program, bip, by_systemd=old.by_systemd)
    if moving.journal.data.stage is TakeOverStage.RETURNED:
        again = (
            "This engine's containers are copies of what Docker has now; they are removed first."
        )
        if not _is_agreed(context, flags, again):
            return False
        moving.renew()
    new = find_new(old, moving.journal)
    if clashes := find_conflicts(new, read_inventory(context.client), moving.journal):
        names = ", ".join(clashes)
        raise Exit(
            1, f"this engine already has objects with these names: {names}; remove or rename them"
        )
    try_settings(
        settings.text or read_settings(places[1]), program, moving.journal.folder / "trial"
    )
    context.out(describe(new, settings, shutil.disk_usage(moving.journal.folder.parent).free))
    first = "Images and volumes are copied first; Docker keeps running and is not modified."
    if not _is_agreed(context, flags, first):
        return False
    if failed := moving.prepare(new):
        raise Exit(
            1, f"{failed} of the images and volumes couldn't be copied: Docker still runs as before"
        )
    running = [
        container["Name"][1:]
        for container in old.running
        if not explain_unmovable_container(container)
    ]
    bars.end()
    names = ", ".join(running) or "none"
    second = (
        f"This will stop Docker's running containers ({names}), disable dockerd,\n"
        "and start them on Sampan. They are unavailable until then. If you answer no,\n"
        "Docker keeps running, and you can run this command again later."
    )
    if not _is_agreed(context, flags, second):
        return False
    if settings.text:
        moving.journal.data.settings = {OUR_SETTINGS: settings.text}
        moving.journal.save()
    write_settings(settings, Path(OUR_SETTINGS))
    return True


def describe(new: Inventory, settings: Settings, free_bytes: int) -> str:
    """Return the migration plan as a table, with sizes, skip reasons and a time estimate."""

    rows = [("image", name_image(image), format_size(image.size), "") for image in new.images]
    total = sum(image.size for image in new.images)
    kinds = (
        ("volume", new.volumes, explain_unmovable_volume, "Name"),
        ("network", new.networks, explain_unmovable_network, "Name"),
        ("container", new.containers, explain_unmovable_container, "Id"),
    )
    for kind, objects, why, key in kinds:
        for resource in objects:
            if kind == "network" and resource["Name"] in PREDEFINED:
                continue  # every engine has its own
            size_bytes = new.sizes.get(resource[key], 0)
            reason = why(resource)
            total += 0 if reason else size_bytes
            shown = format_size(size_bytes) if kind != "network" else ""
            rows.append((kind, resource["Name"].removeprefix("/"), shown, reason))
    lines = [f"{'WHAT':<10} {'SIZE':>8}  NAME"]
    for kind, name, size, reason in rows:
        lines.append(
            f"{kind:<10} {size:>8}  {name}" + (f" (not migrated: {reason})" if reason else "")
        )
    minutes = total // BYTES_A_SECOND // 60 + 1
    lines += [
        f"settings: {settings.about}",
        f"{format_size(total)} in total: about {minutes} min at most; "
        f"{format_size(free_bytes)} are free"
        + (", which may be too little" if total > free_bytes else ""),
    ]
    return "\n".join([*lines, "", ""])


def move_back(context: Context, flags: Flags) -> int:
    """Undo the migration from Docker, so that dockerd runs everything again.

    Prompts before it starts, and resumes an interrupted reversal from the journal. Returns 1 if
    something fails to start, otherwise 0. Raises NothingMoved if no switch was started.
    """

    docker, ours = _clients(context, flags)
    journal = _journal(ours, flags.text("data-root"))
    bars = CopyProgress(context)
    if journal.folder.is_dir():  # otherwise write nothing: the data root may be another engine's
        journal.lock()
    stage = journal.data.stage
    if stage is TakeOverStage.RETURNED:
        bars.say("everything has already been moved back to dockerd")
        return 0
    if stage is TakeOverStage.PREPARING:
        raise NothingMoved
    moving = MovingBack(docker, ours, journal, bars)
    if moving.cancel():
        bars.say("Docker's containers run again; nothing had moved yet.")
        return 0
    question = (
        "This will stop this engine's containers, disable the engine, copy all changes to\n"
        "Docker's volumes and containers, and run everything on dockerd again."
    )
    if stage is not TakeOverStage.RETURNING and not _is_agreed(context, flags, question):
        return 0
    if not journal.data.handed:
        moving.leave()
    moving.hand_over()
    return _report_outcome(bars, moving.arrive(), "Docker runs everything again.", "--back")


def _report_outcome(bars: CopyProgress, failed: int, success: str, flag: str) -> int:
    """Print the number of failures or the `success` text, and return the exit status."""
    if failed:
        bars.say(f"{failed} failed, see above; `sampan setup {flag}` retries them")
        return 1
    bars.say(success)
    return 0
