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
from sampan.builder.executor import ExecStep, OwnSettings, StepMount
from sampan.builder.exporters import StepRecord
from sampan.builder.files.selection import Selected, hash_selection
from sampan.builder.files.trees import FileTree
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import Emit
from sampan.builder.results import ImageState, SourceFiles, VertexResult, require_state
from sampan.builder.step_mounts import PlannedMount, ReadyMounts, find_source
from sampan.builder.workspace import Workspace, make_snapshot_key
from sampan.errors import Internal, InvalidArgument
from sampan.lib.ids import random_id
from sampan.lib.structs import Collaborator
from sampan.linux.beneath import make_dirs_beneath
from sampan.runtime.emulation import explain_unrunnable
from sampan.store.snapshots import SnapshotKey

ROOT = -1  # the number of the root among a step's results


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
    own: OwnSettings | None = None
    keyed_own: Mapping[str, object] = field(default_factory=dict)  # the part of `own` in the key
    exit_codes: frozenset[int] = frozenset({0})  # codes that count as success


class FailedStep(Struct, frozen=True):
    """The unmounted snapshots that a failed program left: `root` is on top of `inputs[0]`.

    By the index of the mount, `files` hold its part of the build context, each below /files, and
    `written` the mounts that it could change, with their states.
    """

    program: Program
    inputs: tuple[VertexResult, ...]
    root: SnapshotKey
    files: Mapping[int, SnapshotKey]
    written: Mapping[int, tuple[ImageState, SnapshotKey]]


class RunFailed(Internal):
    """A RUN step failed; `code` becomes the client's exit code.

    `failed_step` has the snapshots that are retained for debugging, if any (see Workspaces).
    """

    def __init__(self, argv: Sequence[str], code: int, left: FailedStep | None = None) -> None:
        super().__init__(f"The command '{' '.join(argv)}' returned a non-zero code: {code}")
        self.argv = tuple(argv)
        self.code = code
        self.left = left


class RunOp(Collaborator):
    program: Program
    record: StepRecord
    parts: StepTools

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        """Compute a RUN step's cache key from its parent, command, settings and mounts."""
        program = self.program
        files: dict[str, str] = {}
        mounted = [await self._hash_mount(mount, inputs, files) for mount in program.mounts]
        own: dict[str, object] = {"mounts": mounted} if mounted else {}
        if program.network:
            own["step_network"] = program.network
        if program.keyed_hostname:
            own["hostname"] = program.keyed_hostname
        own |= program.keyed_own
        if program.exit_codes != {0}:
            own["exit_codes"] = sorted(program.exit_codes)
        key = make_cache_key(
            "exec",
            inputs[0].identity,
            files=files,
            environment=program.env,
            argv=program.argv,
            cwd=program.cwd,
            user=program.user,
            network=program.network_mode,
            **(msgspec.to_builtins(self.record) | own),
        )
        return key if own else replace(key, record=self.record)

    async def _hash_mount(
        self, planned: PlannedMount, inputs: Sequence[VertexResult], files: dict[str, str]
    ) -> list[object]:
        """Return a mount's part of the cache key; add the hashes of bound files to `files`."""
        mount = planned.mount
        known: list[object] = [mount.kind, mount.target, mount.readonly, mount.size_bytes]
        if mount.kind in {MountKind.SECRET, MountKind.SSH}:
            return [*known, mount.id, mount.env, mount.required]
        if not planned.source:
            return [*known, mount.source]
        source = inputs[planned.source]
        if isinstance(source, SourceFiles):
            hashed = await self.parts.workers.run(_hash_source, source.tree, mount.source, files)
            return [*known, hashed]
        if planned.output is not None:  # the rest of its files are in the result, too
            return [*known, mount.source, source.identity]
        if not mount.source.strip("/"):
            return [*known, source.identity]
        async with self.parts.workspaces.readable(require_state(source)) as tree:
            return [*known, await self.parts.workers.run(_hash_source, tree, mount.source, files)]

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        """Run the step's program and return the resulting root file system state."""
        return (await self.perform(inputs, emit))[ROOT]

    async def perform(self, inputs: Sequence[VertexResult], emit: Emit) -> Mapping[int, ImageState]:
        """Run the process, and commit and return the root and output mounts by output number.

        Raises RunFailed for an exit code not in `exit_codes`.
        """
        state = require_state(inputs[0])
        container = random_id()
        emit(progress.Running(container))
        program = self.program
        async with (
            self.parts.step_mounts.prepared(program.mounts, inputs) as ready,
            self.parts.workspaces.writable(state, runs=True) as work,
        ):
            step = ExecStep(
                id=container,
                rootfs=work.path,
                argv=program.argv,
                env={**program.unkeyed_env, **program.env, **ready.env},
                cwd=program.cwd,
                user=program.user,
                mounts=(*ready.mounts, *await self.parts.workers.run(self._lay_script)),
                network=program.network,
                hostname=program.hostname,
                own=program.own,
            )
            await self.parts.workers.run(_make_volumes, work, self.record.config.Volumes or {})
            await self.parts.workers.run(make_mount_points, work, step.mounts)
            code = await self.parts.session.run(step, partial(_pass_output, emit))
            if code not in program.exit_codes:
                await self._explain(state, emit)
                left = await self._set_aside(inputs, work, ready)
                raise RunFailed(program.argv, code, left)
            results = {ROOT: await self.parts.commit(state, await work.commit(), self.record)}
            for output, kept in ready.kept.items():
                layer, results[output] = await kept.commit(), kept.state
                if layer is not None or kept.state.image is None:
                    results[output] = await self.parts.commit(kept.state, layer, self.record)
        emit(progress.RunEnded(container))
        return results

    async def _set_aside(
        self, inputs: Sequence[VertexResult], work: Workspace, ready: ReadyMounts
    ) -> FailedStep | None:
        """Keep the failed program's snapshots for a debugger, if the build wants them."""
        keep = self.parts.workspaces.keep
        if keep is None:
            return None
        shown = {mount.target: mount.source for mount in ready.mounts}
        files = {}
        written = {}
        for place, planned in enumerate(self.program.mounts):
            source = shown.get(planned.mount.target)
            if planned.mount.target in ready.written:
                changed = ready.written[planned.mount.target]
                keep(changed.key)
                await self.parts.workers.run(changed.set_aside)
                written[place] = changed.state, changed.key
            elif source is not None and isinstance(inputs[planned.source], SourceFiles):
                files[place] = make_snapshot_key()
                keep(files[place])
                await self.parts.workers.run(self.parts.workspaces.adopt, files[place], source)
        keep(work.key)
        await self.parts.workers.run(work.set_aside)
        return FailedStep(self.program, tuple(inputs), work.key, files, written)

    async def _explain(self, state: ImageState, emit: Emit) -> None:
        """Emit a notice if the host cannot run the image's platform."""
        if state.image is not None:
            reason = await self.parts.workers.run(explain_unrunnable, state.image.spec.platform)
            if reason:
                emit(progress.UserNotice(f"{reason}\n"))

    def _lay_script(self) -> list[StepMount]:
        """Write a here-document that is the program, and return its mount. Blocks."""
        program = self.program
        if not program.script:
            return []
        path = self.parts.workspaces.make_directory("script-") / "script"
        path.write_text(program.script, errors="surrogateescape")
        path.chmod(0o755)
        return [StepMount(target=program.argv[0], source=path, readonly=True)]


def _hash_source(tree: FileTree, path: str, files: dict[str, str]) -> str:
    """Return the hash of the files that a mount exposes."""
    source, _ = find_source(tree, path)
    entry = tree.find(source)
    assert entry is not None
    return hash_selection([Selected(tree, source, "", entry)], files)


def make_mount_points(work: Workspace, wanted: Sequence[StepMount]) -> None:
    """Make the missing mount points, outside the step's layer. Blocks.

    Raises InvalidArgument.
    """
    points = [(mount.target, mount.source is None or mount.source.is_dir()) for mount in wanted]
    try:
        work.add_mount_points(points)
    except (NotADirectoryError, IsADirectoryError, FileExistsError) as error:
        raise InvalidArgument(
            f"cannot mount: {error.filename or ''} has the wrong file type for this mount"
        ) from error


def _make_volumes(work: Workspace, volumes: Iterable[str]) -> None:
    """Make the directories of declared volumes, as the classic builder does."""
    with work.acting():
        for path in sorted(volumes):
            make_dirs_beneath(work.path, path)


async def _pass_output(emit: Emit, data: bytes, is_stderr: bool) -> None:
    """Emit a program's output as a progress event, then wait if the reader is behind."""
    emit(progress.ProgramOutput(data, is_stderr))
    await emit.ready()
