"""Prompts and progress for `setup --from-docker` and `--back`. `takeover` does the migration."""

import os
import shutil
import sys
import time
from pathlib import Path

from sampan.cli.command import Exit
from sampan.cli.context import Context
from sampan.cli.human import format_size
from sampan.cli.screen.line_width import fit_width
from sampan.cli.terminal import get_size
from sampan.cli.type_hints import Callable
from sampan.client.api import Client
from sampan.client.transport import EngineAddress
from sampan.lib.text.flags import Flags
from sampan.setup.service import find_own_command
from sampan.takeover.docker_socket import find_init_system, is_other_engine, is_reachable
from sampan.takeover.images import format_image_name
from sampan.takeover.inventory import (
    PREDEFINED_NETWORKS,
    Inventory,
    explain_unmovable_container,
    explain_unmovable_network,
    explain_unmovable_volume,
    find_bip,
    read_inventory,
)
from sampan.takeover.journal import JournalFile, TakeOverStage
from sampan.takeover.migrate import DockerMigration, find_conflicts, select_unmigrated
from sampan.takeover.migrate_back import NothingMigrated, ReverseMigration
from sampan.takeover.preflight import run_preflight
from sampan.takeover.processes import DOCKER_UNITS, check_no_foreign_unit
from sampan.takeover.settings import (
    PlannedDaemonConfig,
    plan_settings,
    read_settings,
    write_settings,
)
from sampan.wire.extensions.labels import EGRESS, read_labels

DOCKER_HOST = "unix:///run/docker.sock"
DOCKER_SETTINGS_PATH = "/etc/docker/daemon.json"
SAMPAN_SETTINGS_PATH = "/etc/sampan/daemon.json"
BAR_WIDTH = 30
COPY_BYTES_PER_S = 100_000_000  # read, hash and write throughput with a typical disk


class CopyProgress:
    """A progress display with one line per copied object, redrawn in place on a terminal."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._is_terminal = sys.stdout.isatty()
        self._is_bar_open = False

    def begin(self, label: str, total: int) -> Callable[[int], None]:
        """Start the progress of copying `total` bytes; return a function that adds bytes.

        The label is printed. On a terminal, a bar below it is redrawn up to ten times a second.
        """
        self.print_line(label)
        done_bytes = 0
        drawn_s = 0.0

        def advance(count: int) -> None:
            nonlocal done_bytes, drawn_s
            done_bytes += count
            now_s = time.monotonic()
            if self._is_terminal and now_s - drawn_s > 0.1:
                drawn_s = now_s
                self._is_bar_open = True
                filled = min(done_bytes * BAR_WIDTH // max(total, 1), BAR_WIDTH)
                bar = "=" * filled + " " * (BAR_WIDTH - filled)
                line = f"[{bar}] {format_size(done_bytes)}"
                self._context.out("\r" + fit_width(line, (get_size(1)[1] or 80) - 1))
                sys.stdout.flush()

        return advance

    def print_line(self, text: str) -> None:
        """End any open progress bar, then print a line."""
        self.end()
        self._context.println(text)

    def end(self) -> None:
        """End the line of the open progress bar, if there is one."""
        if self._is_bar_open:
            self._context.out("\n")
            self._is_bar_open = False


def _make_clients(context: Context, flags: Flags) -> tuple[Client, Client]:
    """Return API clients for dockerd and for Sampan.

    Raises Exit if either engine is remote, or if both addresses are the same socket.
    """
    docker = Client(EngineAddress(flags.get_text("docker-host")))
    sampan_client = context.client
    for client in (docker, sampan_client):
        if not client.endpoint.path:
            raise Exit(1, f"{client.endpoint.address} isn't on this machine")
    if _resolve_socket_path(docker) == _resolve_socket_path(sampan_client):
        raise Exit(
            1,
            f"{sampan_client.endpoint.address} belongs to Docker: specify Sampan's address with -H",
        )
    return docker, sampan_client


def _resolve_socket_path(client: Client) -> str:
    """Return the socket's path with symlinks resolved in its directory only.

    The last component is kept, because Docker's socket may be a symlink to Sampan's.
    """
    directory, name = os.path.split(client.endpoint.path)
    return os.path.join(os.path.realpath(directory), name)


def _open_journal(sampan_client: Client, data_root: str) -> JournalFile:
    """Open the migration journal in the engine's data root, or in `data_root` if it is down."""

    if is_reachable(sampan_client):
        data_root = sampan_client.get("/info")["DockerRootDir"]
    return JournalFile.from_data_root(data_root)


def migrate_from_docker(context: Context, flags: Flags) -> int:
    """Migrate Docker's data and containers to this engine, which then replaces dockerd.

    Resumes an interrupted migration from the journal, and offers to revert if something fails to
    start. Returns 1 after such a failure, and 0 on success or if the user declines to migrate.
    Raises Exit if a precondition is not met.
    """

    docker, sampan_client = _make_clients(context, flags)
    if "sampan" not in sampan_client.get("/version")["Version"]:
        raise Exit(
            1,
            f"{sampan_client.endpoint.address} is not a Sampan engine: "
            "specify Sampan's address with -H",
        )
    journal = _open_journal(sampan_client, flags.get_text("data-root"))
    progress = CopyProgress(context)
    journal.lock()
    if journal.data.stage is TakeOverStage.RETURNING:
        raise Exit(
            1,
            "a migration back to Docker is in progress: finish it first with `sampan setup --back`",
        )
    migration = DockerMigration(docker, sampan_client, journal, progress)
    if is_other_engine(docker, sampan_client):
        if not _prepare_migration(context, flags, migration, progress):
            return 0
        migration.shut_down_docker()
    elif journal.data.stage is TakeOverStage.MOVED:
        progress.print_line("everything is already migrated, and dockerd is disabled")
        return 0
    elif journal.data.stage is not TakeOverStage.SWITCHING:
        raise Exit(
            1,
            f"dockerd is not responding at {docker.endpoint.address}: "
            "it must be running for the migration",
        )
    if not migration.take_over_socket() and os.path.exists(SAMPAN_SETTINGS_PATH):
        progress.print_line(f"{SAMPAN_SETTINGS_PATH} takes effect when this engine is restarted")
    failed = migration.finish()
    if failed and _offer_revert(
        context, flags, ReverseMigration(docker, sampan_client, journal, progress)
    ):
        return 1
    return _report_outcome(progress, failed, "Everything runs here now.", "--from-docker")


def _warn_of_lost_allowlists(context: Context, client: Client) -> None:
    for container in client.get("/containers/json", [("all", "1")]):
        if EGRESS in read_labels(container["Labels"]):
            name = container["Names"][0].removeprefix("/")
            context.err(f"WARNING: {name} loses its egress allowlist, which dockerd ignores\n")


def _confirm(context: Context, flags: Flags, question: str) -> bool:
    """Return True with --yes, else prompt the user with the question."""
    return flags.get_bool("yes") or context.confirm(question)


def _offer_revert(context: Context, flags: Flags, reversal: ReverseMigration) -> bool:
    """Offer to revert the migration, and return whether it was reverted without failures."""
    context.println("Not everything could be started on Sampan; see above.")
    question = (
        "This will move everything back to Docker, including the changes made since the migration."
    )
    if not _confirm(context, flags, question):
        return False
    if reversal.undo():
        return False
    context.println(
        "Docker runs everything again. To migrate without a failed container, "
        "stop it in Docker and\n"
        "run `sampan setup --from-docker` again."
    )
    return True


def _prepare_migration(
    context: Context, flags: Flags, migration: DockerMigration, progress: CopyProgress
) -> bool:
    """Print the migration plan, copy images and volumes, and return whether to switch over now.

    After a reverted migration, this engine's old container copies are removed first. The engine's
    settings are written once the user confirms the switch. Raises Exit on a name conflict or a
    failed copy.
    """

    check_no_foreign_unit(migration.docker.endpoint.path, DOCKER_UNITS)
    inventory = read_inventory(migration.docker)
    program = find_own_command(sys.argv[0], sys.executable)
    # Adopt Docker's bridge IP only if the engine is a service and will therefore be restarted.
    # Until a restart, containers use the existing bridge.
    bip = find_bip(inventory.networks) if find_init_system(context.client) else ""
    settings_paths = Path(DOCKER_SETTINGS_PATH), Path(SAMPAN_SETTINGS_PATH)
    settings = plan_settings(
        *settings_paths, program, bip, uses_systemd_cgroups=inventory.uses_systemd_driver
    )
    if migration.journal.data.stage is TakeOverStage.RETURNED:
        cleanup_question = (
            "This engine's containers are copies of what Docker has now; they are removed first."
        )
        if not _confirm(context, flags, cleanup_question):
            return False
        migration.reset()
    pending = select_unmigrated(inventory, migration.journal)
    if conflicts := find_conflicts(pending, read_inventory(context.client), migration.journal):
        names = ", ".join(conflicts)
        raise Exit(
            1, f"this engine already has objects with these names: {names}; remove or rename them"
        )
    run_preflight(
        settings.text or read_settings(settings_paths[1]),
        program,
        migration.journal.directory / "trial",
    )
    context.out(
        format_migration_plan(
            pending, settings, shutil.disk_usage(migration.journal.directory.parent).free
        )
    )
    copy_question = "Images and volumes are copied first; Docker keeps running and is not modified."
    if not _confirm(context, flags, copy_question):
        return False
    if failed := migration.prepare(pending):
        raise Exit(
            1, f"{failed} of the images and volumes couldn't be copied: Docker still runs as before"
        )
    progress.end()
    if not _confirm(context, flags, _format_switch_question(inventory)):
        return False
    if settings.text:
        migration.journal.data.settings = {SAMPAN_SETTINGS_PATH: settings.text}
        migration.journal.save()
    write_settings(settings, Path(SAMPAN_SETTINGS_PATH))
    return True


def _format_switch_question(inventory: Inventory) -> str:
    """Return the confirmation prompt for the switch, naming the containers that it stops."""
    running = [
        container["Name"][1:]
        for container in inventory.running
        if not explain_unmovable_container(container)
    ]
    names = ", ".join(running) or "none"
    return (
        f"This will stop Docker's running containers ({names}), disable dockerd,\n"
        "and start them on Sampan. They are unavailable until then. If you answer no,\n"
        "Docker keeps running, and you can run this command again later."
    )


def format_migration_plan(
    pending: Inventory, settings: PlannedDaemonConfig, free_bytes: int
) -> str:
    """Return the migration plan as a table, with sizes, skip reasons and a time estimate.

    Predefined networks are omitted. The total excludes skipped objects, and is flagged if it
    exceeds `free_bytes`.
    """

    rows = [
        ("image", format_image_name(image), format_size(image.size), "") for image in pending.images
    ]
    total = sum(image.size for image in pending.images)
    kinds = (
        ("volume", pending.volumes, explain_unmovable_volume, "Name"),
        ("network", pending.networks, explain_unmovable_network, "Name"),
        ("container", pending.containers, explain_unmovable_container, "Id"),
    )
    for kind, objects, explain, key in kinds:
        for resource in objects:
            if kind == "network" and resource["Name"] in PREDEFINED_NETWORKS:
                continue  # every engine has its own
            size_bytes = pending.sizes.get(resource[key], 0)
            reason = explain(resource)
            total += 0 if reason else size_bytes
            size_text = format_size(size_bytes) if kind != "network" else ""
            rows.append((kind, resource["Name"].removeprefix("/"), size_text, reason))
    lines = [f"{'WHAT':<10} {'SIZE':>8}  NAME"]
    for kind, name, size, reason in rows:
        lines.append(
            f"{kind:<10} {size:>8}  {name}" + (f" (not migrated: {reason})" if reason else "")
        )
    minutes = total // COPY_BYTES_PER_S // 60 + 1
    lines += [
        f"settings: {settings.summary}",
        f"{format_size(total)} in total: about {minutes} min at most; "
        f"{format_size(free_bytes)} are free"
        + (", which may be too little" if total > free_bytes else ""),
    ]
    return "\n".join([*lines, "", ""])


def migrate_back_to_docker(context: Context, flags: Flags) -> int:
    """Undo the migration from Docker, so that dockerd runs everything again.

    Prompts before it starts, and resumes an interrupted reversal from the journal. Returns 1 if
    something fails to start, otherwise 0. Raises NothingMigrated if no switch was started.
    """

    docker, sampan_client = _make_clients(context, flags)
    journal = _open_journal(sampan_client, flags.get_text("data-root"))
    progress = CopyProgress(context)
    if journal.directory.is_dir():  # otherwise write nothing: the data root may be another engine's
        journal.lock()
    stage = journal.data.stage
    if stage is TakeOverStage.RETURNED:
        progress.print_line("everything has already been moved back to dockerd")
        return 0
    if stage is TakeOverStage.PREPARING:
        raise NothingMigrated
    migration = ReverseMigration(docker, sampan_client, journal, progress)
    if migration.cancel():
        progress.print_line("Docker's containers run again; nothing had moved yet.")
        return 0
    question = (
        "This will stop this engine's containers, disable the engine, copy all changes to\n"
        "Docker's volumes and containers, and run everything on dockerd again."
    )
    if stage is not TakeOverStage.RETURNING:
        _warn_of_lost_allowlists(context, sampan_client)
    if stage is not TakeOverStage.RETURNING and not _confirm(context, flags, question):
        return 0
    # `is_handed_back` is set once all changes have been copied back to Docker.
    if not journal.data.is_handed_back:
        migration.shut_down_engine()
    migration.hand_over()
    return _report_outcome(progress, migration.finish(), "Docker runs everything again.", "--back")


def _report_outcome(progress: CopyProgress, failed: int, success: str, flag: str) -> int:
    """Print `success` and return 0, or print the number of failures and return 1.

    `flag` is the `setup` flag that retries them.
    """
    if failed:
        progress.print_line(f"{failed} failed, see above; `sampan setup {flag}` retries them")
        return 1
    progress.print_line(success)
    return 0
