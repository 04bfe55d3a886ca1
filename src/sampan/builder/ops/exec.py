"""RUN: run a process in the stage's file system and commit its changes as a layer.

The cache key covers arguments, environment, working directory, user, network mode and platform. It
excludes resource limits and proxy variables, which should not affect the result. It covers mount
definitions and the content of bind mounts, but never the content of caches or secrets. As in
BuildKit, changes under declared volumes are retained.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import partial

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from sampan.builder import progress
from sampan.builder.cache.keys import CacheKey, make_cache_key
from sampan.builder.dockerfile.run_mounts import MountKind
from sampan.builder.executor import ExecStep, StepMount, StepOverrides
from sampan.builder.exporters import StepRecord
from sampan.builder.files.selection import SelectedSource, hash_selection
from sampan.builder.files.trees import FileTree
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import Emit
from sampan.builder.results import ImageState, SourceFiles, VertexResult, require_state
from sampan.builder.step_mounts import PlannedMount, ReadyMounts, find_source
from sampan.builder.workspace import Workspace, make_snapshot_key
from sampan.errors import Internal, InvalidArgument
from sampan.lib.ids import random_id
from sampan.lib.structs import BaseComponent
from sampan.linux.beneath import make_dirs_beneath
from sampan.runtime.emulation import explain_unrunnable
from sampan.store.snapshots import SnapshotKey

ROOT_OUTPUT = -1  # the number of the root among a step's results


class Program(Struct, frozen=True, kw_only=True):
    """The process of a RUN step. `env` is in the cache key; `unkeyed_env` (proxies) is not.

    `script` is the heredoc that argv[0] refers to, if any. It enters the key through the history
    entry.
    """

    argv: tuple[str, ...]
    env: Mapping[str, str]
    unkeyed_env: Mapping[str, str]
    cwd: str
    user: str
    network_mode: str
    hostname: str = ""
    keyed_hostname: str = ""  # an explicitly requested hostname
    network: str = ""  # per-step override: "none" or "host"
    mounts: tuple[PlannedMount, ...] = ()
    script: str = ""
    overrides: StepOverrides | None = None
    keyed_overrides: Mapping[str, object] = field(default_factory=dict)  # those in the cache key
    exit_codes: frozenset[int] = frozenset({0})  # codes that count as success


class FailedStep(Struct, frozen=True):
    """The unmounted snapshots that a failed program left: `root` is on top of `inputs[0]`.

    By the index of the mount, `files` hold its part of the build context, each below /files, and
    `writable_mounts` the mounts that it could change, with their states.
    """

    program: Program
    inputs: tuple[VertexResult, ...]
    root: SnapshotKey
    files: Mapping[int, SnapshotKey]
    writable_mounts: Mapping[int, tuple[ImageState, SnapshotKey]]


class RunFailed(Internal):
    """A RUN step failed; `code` becomes the client's exit code.

    `failed_step` has the snapshots that are retained for debugging, if any (see Workspaces).
    """

    def __init__(
        self, argv: Sequence[str], code: int, failed_step: FailedStep | None = None
    ) -> None:
        super().__init__(f"The command '{' '.join(argv)}' returned a non-zero code: {code}")
        self.argv = tuple(argv)
        self.code = code
        self.failed_step = failed_step


class RunOp(BaseComponent):
    program: Program
    record: StepRecord
    tools: StepTools

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        """Compute a RUN step's cache key from its parent, command, settings and mounts.

        The key carries the step's record only if the step has no mounts or per-step settings.
        """
        program = self.program
        files: dict[str, str] = {}
        mount_keys = [await self._hash_mount(mount, inputs, files) for mount in program.mounts]
        extra: dict[str, object] = {"mounts": mount_keys} if mount_keys else {}
        if program.network:
            extra["step_network"] = program.network
        if program.keyed_hostname:
            extra["hostname"] = program.keyed_hostname
        if self.tools.egress:
            extra["egress"] = self.tools.egress
        extra |= program.keyed_overrides
        if program.exit_codes != {0}:
            extra["exit_codes"] = sorted(program.exit_codes)
        key = make_cache_key(
            "exec",
            inputs[0].identity,
            files=files,
            environment=program.env,
            argv=program.argv,
            cwd=program.cwd,
            user=program.user,
            network=program.network_mode,
            **(msgspec.to_builtins(self.record) | extra),
        )
        return key if extra else replace(key, record=self.record)

    async def _hash_mount(
        self, planned: PlannedMount, inputs: Sequence[VertexResult], files: dict[str, str]
    ) -> list[object]:
        """Return a mount's part of the cache key; add the hashes of bound files to `files`.

        Secrets and agents count by ID, not by content. A state counts by its identity if it is
        mounted whole or as an output; other sources count by their files' hash.
        """
        mount = planned.mount
        common: list[object] = [mount.kind, mount.target, mount.readonly, mount.size_bytes]
        if mount.kind in {MountKind.SECRET, MountKind.SSH}:
            return [*common, mount.id, mount.env, mount.required]
        if not planned.source:
            return [*common, mount.source]
        source = inputs[planned.source]
        if isinstance(source, SourceFiles):
            content_hash = await self.tools.workers.run(
                _hash_source, source.tree, mount.source, files
            )
            return [*common, content_hash]
        if planned.output is not None:  # the rest of its files are in the result, too
            return [*common, mount.source, source.identity]
        if not mount.source.strip("/"):
            return [*common, source.identity]
        async with self.tools.workspaces.readable(require_state(source)) as tree:
            return [*common, await self.tools.workers.run(_hash_source, tree, mount.source, files)]

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        """Run the step's program and return the resulting root file system state."""
        return (await self.execute(inputs, emit))[ROOT_OUTPUT]

    async def execute(self, inputs: Sequence[VertexResult], emit: Emit) -> Mapping[int, ImageState]:
        """Run the process, and commit and return the root and output mounts by output number.

        Emits StepContainerStarted, the output and, on success, StepContainerRemoved. Raises
        RunFailed for an exit code not in `exit_codes`, with the snapshots retained for debugging,
        if any.
        """
        state = require_state(inputs[0])
        container_id = random_id()
        emit(progress.StepContainerStarted(container_id))
        program = self.program
        async with (
            self.tools.step_mounts.prepare(program.mounts, inputs) as ready,
            self.tools.workspaces.writable(state, as_rootfs=True) as work,
        ):
            step = ExecStep(
                id=container_id,
                rootfs=work.path,
                argv=program.argv,
                env={**program.unkeyed_env, **program.env, **ready.env},
                cwd=program.cwd,
                user=program.user,
                mounts=(*ready.mounts, *await self.tools.workers.run(self._write_script)),
                network=program.network,
                hostname=program.hostname,
                overrides=program.overrides,
            )
            await self.tools.workers.run(_make_volumes, work, self.record.config.Volumes or {})
            await self.tools.workers.run(make_mount_points, work, step.mounts)
            code = await self.tools.session.run(
                step,
                partial(_forward_output, emit),
                lambda text: emit(progress.UserNotice(text, is_warning=True)),
            )
            if code not in program.exit_codes:
                await self._warn_if_unrunnable(state, emit)
                failed_step = await self._preserve_snapshots(inputs, work, ready)
                raise RunFailed(program.argv, code, failed_step)
            results = {
                ROOT_OUTPUT: await self.tools.commit(state, await work.commit(), self.record)
            }
            for output, workspace in ready.outputs.items():
                layer = await workspace.commit()
                results[output] = workspace.state
                if layer is not None or workspace.state.image is None:
                    results[output] = await self.tools.commit(workspace.state, layer, self.record)
        emit(progress.StepContainerRemoved(container_id))
        return results

    async def _preserve_snapshots(
        self, inputs: Sequence[VertexResult], work: Workspace, ready: ReadyMounts
    ) -> FailedStep | None:
        """Unmount and retain the failed program's root, written mounts and context files.

        Returns None, retaining nothing, unless the build keeps snapshots for a debugger.
        """
        keep = self.tools.workspaces.keep
        if keep is None:
            return None
        source_by_target = {mount.target: mount.source for mount in ready.mounts}
        files = {}
        written = {}
        for index, planned in enumerate(self.program.mounts):
            source = source_by_target.get(planned.mount.target)
            if planned.mount.target in ready.writable_binds:
                workspace = ready.writable_binds[planned.mount.target]
                keep(workspace.key)
                await self.tools.workers.run(workspace.detach)
                written[index] = workspace.state, workspace.key
            elif source is not None and isinstance(inputs[planned.source], SourceFiles):
                files[index] = make_snapshot_key()
                keep(files[index])
                await self.tools.workers.run(self.tools.workspaces.adopt, files[index], source)
        keep(work.key)
        await self.tools.workers.run(work.detach)
        return FailedStep(self.program, tuple(inputs), work.key, files, written)

    async def _warn_if_unrunnable(self, state: ImageState, emit: Emit) -> None:
        """Emit a notice if the host cannot run the image's platform."""
        if state.image is not None:
            reason = await self.tools.workers.run(explain_unrunnable, state.image.spec.platform)
            if reason:
                emit(progress.UserNotice(f"{reason}\n"))

    def _write_script(self) -> list[StepMount]:
        """Write the heredoc script, if any, and return its read-only mount at argv[0]. Blocks."""
        program = self.program
        if not program.script:
            return []
        path = self.tools.workspaces.make_directory("script-") / "script"
        path.write_text(program.script, errors="surrogateescape")
        path.chmod(0o755)
        return [StepMount(target=program.argv[0], source=path, readonly=True)]


def _hash_source(tree: FileTree, path: str, files: dict[str, str]) -> str:
    """Return the hash of the files that a mount exposes, and add each one's hash to `files`.

    Raises MountSourceNotFound.
    """
    source, _ = find_source(tree, path)
    entry = tree.find(source)
    assert entry is not None
    return hash_selection([SelectedSource(tree, source, "", entry)], files)


def make_mount_points(work: Workspace, step_mounts: Sequence[StepMount]) -> None:
    """Make the missing mount points, outside the step's layer.

    Blocks. Raises InvalidArgument if an existing path has the wrong file type.
    """
    points = [
        (mount.target, mount.source is None or mount.source.is_dir()) for mount in step_mounts
    ]
    try:
        work.add_mount_points(points)
    except (NotADirectoryError, IsADirectoryError, FileExistsError) as error:
        raise InvalidArgument(
            f"cannot mount: {error.filename or ''} has the wrong file type for this mount"
        ) from error


def _make_volumes(work: Workspace, volumes: Iterable[str]) -> None:
    """Make the directories of declared volumes, as the classic builder does."""
    with work.acting_as_root():
        for path in sorted(volumes):
            make_dirs_beneath(work.path, path)


async def _forward_output(emit: Emit, data: bytes, is_stderr: bool) -> None:
    """Emit a program's output as a progress event, then wait if the reader is behind."""
    emit(progress.ProgramOutput(data, is_stderr))
    await emit.ready()
