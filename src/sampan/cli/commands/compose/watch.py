"""`watch`: copies changed files into the containers, or rebuilds them."""

import os
import platform
from collections.abc import Iterator, Mapping
from pathlib import Path

from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.convergence import (
    SHARED_FLAGS,
    read_up_options,
)
from sampan.cli.commands.compose.display import StepDisplay
from sampan.cli.commands.compose.main import ComposeSubcommand
from sampan.cli.commands.compose.releases.deploy import converge
from sampan.client.api import encode_filters
from sampan.compose.apply.hooks import run_hooks
from sampan.compose.apply.lifecycle import ProjectContainerOperations
from sampan.compose.apply.watch_rules import (
    SYNC_ACTIONS,
    ServiceWatchRule,
    WatchReaction,
    list_rules,
    plan_reactions,
)
from sampan.compose.model.labels import PROJECT
from sampan.compose.model.model import Project
from sampan.compose.plan.images import ImagePlanOptions
from sampan.compose.plan.observe import ObservedContainer, list_containers
from sampan.errors import SampanError, Unsupported
from sampan.lib.records import replace
from sampan.lib.text.flags import Flag, Flags
from sampan.linux.treewatch import TreeWatch

DEBOUNCE_S = 0.3  # react once per burst of changes
LEGACY_INITIAL_SYNC_KEY = "x-initialSync"
REMOVE_COMMAND = ("rm", "-rf", "--")


def read_ignore_files(project: Project) -> dict[str, str]:
    """Return the text of .dockerignore by service, for the build contexts that have one."""
    ignore_rules = {}
    for service in project.services.values():
        if service.build is None:
            continue
        path = Path(service.build.context) / ".dockerignore"
        if path.is_file():
            ignore_rules[service.name] = path.read_text(encoding="utf-8", errors="surrogateescape")
    return ignore_rules


class Watcher:
    """A watcher of the files that `develop.watch` names."""

    def __init__(
        self, context: ComposeContext, project: Project, *, quiet: bool = False, prune: bool = True
    ) -> None:
        self._context = context
        self._project = project
        self._quiet = quiet
        self._prune = prune
        self._rules = list_rules(project, read_ignore_files(project))
        self._tree: TreeWatch | None = None

    def start_recording(self) -> None:
        """Start recording file changes, for `run` to react to.

        Raises Unsupported on a system other than Linux, and SampanError if a path cannot be
        watched.
        """
        roots = list(dict.fromkeys(rule.root for rule in self._rules))
        if platform.system() != "Linux":
            raise Unsupported(
                "watching files needs Linux", hint="`docker compose watch` works here"
            )
        try:
            self._tree = TreeWatch(roots, self._is_ignored)
        except OSError as error:
            raise SampanError(f"watch {error.filename}: {error.strerror}") from error

    def run(self) -> None:
        """React to changes until interrupted; call `start_recording` first. Raises SampanError.

        Performs the initial sync first. Changes are batched until DEBOUNCE_S passes without one.
        """
        assert self._tree is not None
        try:
            with self._tree as tree:
                self._print("Watch enabled")
                self._run_initial_sync()
                while True:
                    changed = tree.read(None)
                    while batch := tree.read(DEBOUNCE_S):
                        changed |= batch
                    self._apply_reactions(plan_reactions(self._rules, changed))
                    self._context.debug(f"batch complete: count[{len(changed)}]")
        except OSError as error:
            raise SampanError(f"watch {error.filename}: {error.strerror}") from error

    def run_logging_errors(self) -> None:
        """Call `run` and print its failure instead of raising it, for `up --watch`'s thread."""
        try:
            self.run()
        except SampanError as error:
            self._context.err(f"{error.message}\n")

    def _is_ignored(self, path: Path) -> bool:
        """Return whether every watch rule ignores the path."""
        return all(rule.is_ignored(path) for rule in self._rules)

    def _print(self, text: str) -> None:
        """Print a line, unless the watcher is quiet."""
        if not self._quiet:
            self._context.println(text)

    def _run_initial_sync(self) -> None:
        """Copy the files of the rules with `initial_sync` into the running containers.

        Only sync rules count. `x-initialSync` works too, with a deprecation warning.
        """
        for rule in self._rules:
            is_legacy = bool(rule.rule.extensions.get(LEGACY_INITIAL_SYNC_KEY))
            if is_legacy:
                self._context.warn(
                    f"{LEGACY_INITIAL_SYNC_KEY} is DEPRECATED, "
                    "please use the official `initial_sync` attribute"
                )
            if (rule.rule.initial_sync or is_legacy) and rule.rule.action in SYNC_ACTIONS:
                files = {path: rule.get_target_path(path) for path in _list_files(rule)}
                self._sync(rule.service, self._list_running_containers(rule.service), files)

    def _list_running_containers(self, service: str) -> list[ObservedContainer]:
        containers = list_containers(self._context.api, self._project.name, all_states=False)
        return [container for container in containers if container.service == service]

    def _apply_reactions(self, reactions: Mapping[str, WatchReaction]) -> None:
        """Apply each service's reaction. Print a failure and continue with the next service."""
        for service, reaction in reactions.items():
            try:
                self._apply_reaction(service, reaction)
            except SampanError as error:
                self._context.err(f"{error.message}\n")

    def _apply_reaction(self, service: str, reaction: WatchReaction) -> None:
        """Rebuild a service, or else sync files, run hooks and restart, as the reaction says.

        Acts on the service's running containers, and prints each step unless quiet. Hook output is
        always printed.
        """
        if reaction.rebuild:
            self._print(f'Rebuilding service(s) ["{service}"] after changes were detected...')
            self._rebuild(service)
            self._print(f'service(s) ["{service}"] successfully built')
            return
        containers = self._list_running_containers(service)
        if reaction.sync:
            count = len(reaction.sync)
            self._print(f'Syncing service "{service}" after {count} changes were detected')
            self._sync(service, containers, reaction.sync)
        names = {container.id: container.short_name for container in containers}
        for container in containers:
            run_hooks(
                self._context.api,
                service,
                container.id,
                reaction.execs,
                lambda container_id, line: self._context.println(
                    f"{names[container_id]} ->  | {line}"
                ),
            )
        if reaction.restart:
            operations = ProjectContainerOperations(self._context.api, StepDisplay(), self._project)
            for container in containers:
                operations.restart(container)
            self._print(f'service(s) ["{service}"] restarted')

    def _sync(
        self, service: str, containers: list[ObservedContainer], files: Mapping[Path, str]
    ) -> None:
        """Copy the files into the containers, and delete the files that no longer exist locally."""
        existing = {path: target for path, target in files.items() if os.path.lexists(path)}
        deleted = [target for path, target in files.items() if path not in existing]
        archive = b"".join(_pack_files(existing)) if existing else b""
        for container in containers:
            if deleted:
                body = {
                    "Cmd": [*REMOVE_COMMAND, *deleted],
                    "AttachStdout": True,
                    "AttachStderr": True,
                }
                self._context.api.exec(container.id, body, list)
            if archive:
                self._upload_archive(container, existing, archive)

    def _upload_archive(
        self, container: ObservedContainer, files: Mapping[Path, str], archive: bytes
    ) -> None:
        """Extract the archive in the container.

        On failure, retries without the parent directories, or raises if there are none. A directory
        entry cannot replace a symlink to a directory in the container, but files can be written
        through the symlink.
        """
        try:
            self._context.api.put_archive(container.id, "/", archive)
        except SampanError:
            directories = {directory for path in files for directory in path.parents}
            leaves = {path: target for path, target in files.items() if path not in directories}
            if leaves == files:
                raise
            self._context.api.put_archive(container.id, "/", b"".join(_pack_files(leaves)))

    def _rebuild(self, service: str) -> None:
        """Rebuild and start the service, then prune dangling images if pruning is enabled."""
        project = self._context.get_project([service], with_dependencies=False)
        _build_and_start(self._context, project, [service], "Rebuilding")
        if self._prune:
            self._prune_dangling_images()

    def _prune_dangling_images(self) -> None:
        """Prune the project's dangling images."""
        filters = {"dangling": ["true"], "label": [f"{PROJECT}={self._project.name}"]}
        self._context.cli.client.post("/images/prune", encode_filters(filters))


def _build_and_start(
    context: ComposeContext, project: Project, names: list[str], title: str
) -> None:
    """Build the project's images and converge its containers, with progress under `title`."""
    options = read_up_options(context, Flags(SHARED_FLAGS), names)
    options = replace(options, images=ImagePlanOptions(build=True))
    with context.open_display(title) as display:
        converge(context, project, display, options, Flags(()))


def _list_files(rule: ServiceWatchRule) -> list[Path]:
    """List the existing files that a watch rule covers, sorted and without directories.

    A rule for a single file yields that file regardless of its patterns.
    """
    root = rule.root
    if not root.is_dir():
        return [root] if root.exists() else []
    return [path for path in sorted(root.rglob("*")) if rule.matches(path) and not path.is_dir()]


def _pack_files(files: Mapping[Path, str]) -> Iterator[bytes]:
    """Yield a tar archive with each local file under its mapped container path.

    Entries belong to root. A directory is added without its content.
    """
    from sampan.cli.tarwriter import END_OF_ARCHIVE, Packer

    packer = Packer(owner=(0, 0))
    for path, target in sorted(files.items()):
        name = target.lstrip("/")
        yield from packer.pack_file(str(path), f"{name}/" if path.is_dir() else name)
    yield END_OF_ARCHIVE


def run_compose_watch(context: ComposeContext, flags: Flags, names: list[str]) -> None:
    """Build and start the services unless --no-up, then react to changes until interrupted."""
    project = context.get_project(names)
    watcher = Watcher(
        context, project, quiet=flags.get_bool("quiet"), prune=flags.get_bool("prune")
    )
    if not flags.get_bool("no-up"):
        _build_and_start(context, project, names, "Running")
    watcher.start_recording()
    watcher.run()


WATCH = ComposeSubcommand(
    run_compose_watch,
    "[SERVICE...]",
    flags=(
        Flag("--no-up", "Do not build & start services before watching"),
        Flag("--prune", "Prune dangling images on rebuild", default=True),
        Flag("--quiet", "hide build output"),
    ),
)
