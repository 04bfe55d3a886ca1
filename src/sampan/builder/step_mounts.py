"""Prepares the mounts of `RUN --mount` for one step, as paths that can be bound.

    async with step_mounts.prepare(planned, inputs) as ready:
        ready.mounts       for the executor: each source is a path that no step can change
        ready.env          SSH_AUTH_SOCK and secrets exposed as environment variables

Sources are under a small per-step tmpfs (secrets never touch a disk):

    <scratch>/mounts-XXXX/     tmpfs, mode 0700
        0, 1, ...              secret values; mount points of paths inside other file systems
    <scratch>/bind-XXXX/       files of the build context, copied for this step

A path inside a stage, image or cache is opened as if chrooted there and bind-mounted through its
file descriptor, so a concurrent step cannot redirect it with a symlink (CVE-2024-23651). Writes to
an `rw` bind mount go to a copy or a discarded overlay. Exiting the context unmounts everything.
Leftovers from a daemon crash are removed at the next startup.
"""

import os
import shutil
import stat
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from sampan.builder.cache.mounts import CacheMounts, CacheMountSpec
from sampan.builder.dockerfile.run_mounts import MountKind, RunMount
from sampan.builder.executor import StepMount
from sampan.builder.files.placement import materialize
from sampan.builder.files.trees import FileTree, resolve
from sampan.builder.results import ImageState, SourceFiles, VertexResult, require_state
from sampan.builder.secrets import ClientSecrets
from sampan.builder.workspace import Workspace, Workspaces
from sampan.errors import InvalidArgument, NotFound
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.tar.reader import TarKind
from sampan.linux import mounts
from sampan.linux.beneath import open_beneath

_AGENT_VARIABLE = "SSH_AUTH_SOCK"
_MAX_SECRET_BYTES = 500 << 10  # as BuildKit
_STEP_TMPFS = mounts.KernelMount(
    "tmpfs", "tmpfs", ("mode=0700", "size=64m", "nosuid", "nodev", "noexec")
)


class BuildSecretNotFound(NotFound):
    def __init__(self, name: str) -> None:
        super().__init__(f"secret {name}: not found")


class MountSourceNotFound(InvalidArgument):
    def __init__(self, path: str) -> None:
        super().__init__(
            "failed to compute cache key: failed to calculate checksum of ref: "
            f'"/{path}": not found'
        )


class PlannedMount(Struct, frozen=True):
    """A mount with an absolute target. `source` is the index of its vertex input, 0 for none.

    With `output`, the mount's content after the step is the result with that number.
    """

    mount: RunMount
    source: int = 0
    output: int | None = None


class ReadyMounts(Struct):
    mounts: list[StepMount] = field(default_factory=list)
    env: dict[str, str] = field(default_factory=dict)
    outputs: dict[int, Workspace] = field(default_factory=dict)  # results, by output number
    caches: dict[str, Path] = field(default_factory=dict)  # acquired caches, by key
    writable_binds: dict[str, Workspace] = field(default_factory=dict)  # by target


def find_source(tree: FileTree, path: str) -> tuple[str, bool]:
    """Return the resolved path of a mount's source, and whether it is a directory.

    Raises MountSourceNotFound unless it is a regular file or a directory.
    """
    resolved = resolve(tree, path.strip("/"))
    if resolved is None or resolved.entry.kind not in {TarKind.REGULAR, TarKind.DIRECTORY}:
        raise MountSourceNotFound(path.strip("/"))
    return resolved.path, resolved.entry.kind is TarKind.DIRECTORY


class StepMounts:
    """Makes the mounts of steps of one build."""

    def __init__(
        self,
        workspaces: Workspaces,
        cache_mounts: CacheMounts,
        namespace: str,
        client_secrets: ClientSecrets,
    ) -> None:
        self._workspaces = workspaces
        self._workers = workspaces.workers
        self._cache_mounts = cache_mounts
        self._namespace = namespace
        self._client_secrets = client_secrets

    @asynccontextmanager
    async def prepare(
        self, planned: Sequence[PlannedMount], inputs: Sequence[VertexResult]
    ) -> AsyncIterator[ReadyMounts]:
        """Yield a step's mounts and variables; unmount and release everything at the end.

        The mounts are sorted by the depth of their targets. Raises MountSourceNotFound,
        BuildSecretNotFound, NotFound.
        """
        ready = ReadyMounts()
        if not planned:
            yield ready
            return
        async with AsyncExitStack() as stack:
            tmpfs = await self._mount_tmpfs(stack)
            for number, planned_mount in enumerate(sorted(planned, key=_sort_key)):
                source = inputs[planned_mount.source] if planned_mount.source else None
                await self._add_mount(
                    ready, planned_mount.mount, source, tmpfs / str(number), stack
                )
                if planned_mount.output is not None:  # of a writable bind of a state
                    ready.outputs[planned_mount.output] = ready.writable_binds[
                        planned_mount.mount.target
                    ]
            ready.mounts.sort(key=lambda mount: mount.target.count("/"))
            yield ready

    async def _mount_tmpfs(self, stack: AsyncExitStack) -> Path:
        """Mount the step's tmpfs and return its path; `stack` unmounts everything below it."""
        path = await self._make_scratch("mounts-", stack)

        async def unmount() -> None:
            await self._workers.run(mounts.unmount_below, path)

        # Register cleanup first: the mount completes even if the build is cancelled.
        stack.push_async_callback(run_shielded, unmount, what="mounts of a build step")
        await self._workers.run(mounts.mount_one, _STEP_TMPFS, path)
        return path

    async def _make_scratch(self, prefix: str, stack: AsyncExitStack) -> Path:
        """Create a temporary directory that is removed when `stack` closes."""
        scratch = self._workspaces.scratch
        path = Path(await self._workers.run(tempfile.mkdtemp, prefix=prefix, dir=scratch))
        stack.push_async_callback(
            run_shielded, lambda: self._workers.run(shutil.rmtree, path), what="build step files"
        )
        return path

    async def _add_mount(
        self,
        ready: ReadyMounts,
        mount: RunMount,
        source: VertexResult | None,
        mount_path: Path,
        stack: AsyncExitStack,
    ) -> None:
        """Prepare one mount and add it to `ready`; `mount_path` is in the step's tmpfs.

        No mount is added for a missing optional secret or agent, or for a secret without a target.
        """
        step_mount: StepMount | None
        match mount.kind:
            case MountKind.BIND:
                path = await self._prepare_bind(ready, mount, source, mount_path, stack)
                step_mount = StepMount(
                    target=mount.target,
                    source=path,
                    readonly=mount.readonly,
                    id_mapped=not _is_plain_directory(mount, source),
                )
            case MountKind.CACHE:
                path = await self._acquire_cache(ready, mount, source, mount_path, stack)
                step_mount = StepMount(target=mount.target, source=path, readonly=mount.readonly)
            case MountKind.TMPFS:
                step_mount = StepMount(target=mount.target, size_bytes=mount.size_bytes)
            case MountKind.SECRET:
                step_mount = await self._prepare_secret(ready, mount, mount_path)
            case MountKind.SSH:
                step_mount = await self._prepare_agent(ready, mount)
        if step_mount is not None:
            ready.mounts.append(step_mount)

    # --- bind -------------------------------------------------------------------------------

    async def _prepare_bind(
        self,
        ready: ReadyMounts,
        mount: RunMount,
        source: VertexResult | None,
        mount_path: Path,
        stack: AsyncExitStack,
    ) -> Path:
        """Make the source of a bind mount available, and return its path on the host.

        Context files are copied. A state is mounted until `stack` closes; if writable, its
        workspace is added to `ready.writable_binds`.
        """
        if isinstance(source, SourceFiles):
            return await self._copy_context(mount, source.tree, stack)
        state = ImageState() if source is None else require_state(source)
        if mount.readonly:
            tree = await stack.enter_async_context(
                self._workspaces.readable(state, for_container=True)
            )
            root = tree.root
        else:
            work = await stack.enter_async_context(
                self._workspaces.writable(state, for_container=True)
            )
            root = work.path
            ready.writable_binds[mount.target] = work
        return await self._workers.run(_pin_path, root, mount.source, mount_path)

    async def _copy_context(self, mount: RunMount, tree: FileTree, stack: AsyncExitStack) -> Path:
        """Copy files of the context into a directory of this step, which it may write to."""
        directory = await self._make_scratch("bind-", stack)

        def copy_files() -> Path:
            path, _ = find_source(tree, mount.source)
            return materialize(tree, path, directory / "files")

        return await self._workers.run(copy_files)

    # --- cache ------------------------------------------------------------------------------

    async def _acquire_cache(
        self,
        ready: ReadyMounts,
        mount: RunMount,
        source: VertexResult | None,
        mount_path: Path,
        stack: AsyncExitStack,
    ) -> Path:
        """Hold a cache for the step, once even if it has two targets; return the path to bind.

        With `source`, a new cache is seeded from that state, and is specific to its image.
        `mount.source` selects a path within the cache.
        """
        spec = CacheMountSpec(
            id=mount.id,
            namespace=self._namespace,
            sharing=mount.sharing,
            owner=(mount.uid or 0, mount.gid or 0),
            mode=0o755 if mount.mode is None else mount.mode & 0o7777,
        )
        fill = None
        if source is not None:
            # A cache seeded from an image gets a new identity when the image changes.
            origin = require_state(source)
            spec = replace(spec, origin=origin.identity)
            tree = await stack.enter_async_context(self._workspaces.readable(origin))

            def fill(path: Path) -> None:
                materialize(tree, "", path)

        path = ready.caches.get(spec.key)
        if path is None:
            path = await stack.enter_async_context(self._cache_mounts.acquire(spec, fill))
            ready.caches[spec.key] = path
        if not mount.source.strip("/"):
            return path
        return await self._workers.run(_pin_path, path, mount.source, mount_path)

    # --- secrets and agents -----------------------------------------------------------------

    async def _prepare_secret(
        self, ready: ReadyMounts, mount: RunMount, mount_path: Path
    ) -> StepMount | None:
        """Provide a secret as a variable, a read-only file or both; return the mount, if any.

        The default mode is 0400. A missing secret is skipped, or raises BuildSecretNotFound if
        required. Raises InvalidArgument above 500 KiB.
        """
        value = await self._client_secrets.secrets.get(mount.id)
        if value is None:
            if mount.required:
                raise BuildSecretNotFound(mount.id)
            return None
        if len(value) > _MAX_SECRET_BYTES:
            raise InvalidArgument(f"invalid secret size {len(value)}: {mount.id}")
        if mount.env:
            ready.env[mount.env] = value.decode("utf-8", "surrogateescape")
        if not mount.target:
            return None
        await self._workers.run(mount_path.write_bytes, value)
        await self._workers.run(self._set_owner_and_mode, mount_path, mount, 0o400)
        return StepMount(
            target=mount.target, source=mount_path, readonly=True, restricted=True, id_mapped=True
        )

    async def _prepare_agent(self, ready: ReadyMounts, mount: RunMount) -> StepMount | None:
        """Return the mount of an SSH agent's socket, or None if an optional one is absent.

        Sets the socket's owner and mode (default 0600); the first agent sets SSH_AUTH_SOCK. Raises
        NotFound if a required agent is absent.
        """
        socket = await self._client_secrets.ssh.open(mount.id)
        if socket is None:
            if mount.required:
                raise NotFound(f'no SSH key "{mount.id}" forwarded from the client')
            return None
        await self._workers.run(self._set_owner_and_mode, socket, mount, 0o600)
        ready.env.setdefault(_AGENT_VARIABLE, mount.target)
        return StepMount(target=mount.target, source=socket, restricted=True, id_mapped=True)

    def _set_owner_and_mode(self, path: Path, mount: RunMount, mode: int) -> None:
        """Set the owner and mode that the mount asks for; the defaults are root and `mode`.

        The owner is mapped to host IDs if steps run in a user namespace.
        """
        owner = (mount.uid or 0, mount.gid or 0)
        ids = self._workspaces.id_map
        os.chown(path, *(ids.to_host(*owner) if ids else owner))
        path.chmod(mode if mount.mode is None else mount.mode & 0o7777)


def _sort_key(planned: PlannedMount) -> tuple[bool, str]:
    """Return a sort key that puts cache mounts last, ordered by id.

    A fixed order prevents deadlocks on locked caches. Acquiring caches last avoids holding them
    while waiting for the client's secrets.
    """
    is_cache = planned.mount.kind is MountKind.CACHE
    return is_cache, planned.mount.id if is_cache else ""


def _is_plain_directory(mount: RunMount, source: VertexResult | None) -> bool:
    """Return whether a bind's source is a plain directory, rather than mounted layers."""
    if isinstance(source, SourceFiles):
        return True
    return mount.readonly and (source is None or require_state(source).chain_id is None)


def _pin_path(root: Path, path: str, mount_path: Path) -> Path:
    """Pin `path` within `root` by bind-mounting it at `mount_path`; return the path to use.

    Returns `root` itself for an empty path. Raises MountSourceNotFound.
    """
    if not path.strip("/"):
        return root
    try:
        descriptor = open_beneath(root, path, os.O_PATH)
    except OSError as error:
        raise MountSourceNotFound(path.strip("/")) from error
    try:
        mode = os.fstat(descriptor).st_mode
        if stat.S_ISDIR(mode):
            mount_path.mkdir()
        elif stat.S_ISREG(mode):
            mount_path.touch()
        else:
            raise MountSourceNotFound(path.strip("/"))
        mounts.bind(Path(f"/proc/self/fd/{descriptor}"), mount_path)
    finally:
        os.close(descriptor)
    return mount_path
