"""Snapshots of failed steps, retained so that a debugger can mount them in containers.

    keep(key)         take ownership of a step's snapshot until the build ends
    describe(step)    return BuildKit's error detail: the process, with an id for each mount
    find(name)        return the state behind such an id, for mounting

A failure copies and syncs nothing: a snapshot is committed as a layer only on demand.
"""

import asyncio

import msgspec
from msgspec import Struct

from sampan.builder.dockerfile.run_mounts import MountKind, RunMount
from sampan.builder.llb.programs import SHARING_MODES
from sampan.builder.ops.exec import FailedStep, Program, RunFailed
from sampan.builder.results import FailedStepState, ImageState, require_state
from sampan.engine.builds.builds import FAILED_STEP_LAYER_PREFIX
from sampan.lib.concurrency.workers import Workers
from sampan.lib.ids import random_id
from sampan.oci.digest import ChainId
from sampan.store.snapshots import SnapshotKey, Snapshotter
from sampan.wire.buildkit.common import AnyValue
from sampan.wire.buildkit.llb import MountType

SOLVE_DETAIL_TYPE = "github.com/moby/buildkit/errdefs.Solve+json"
_NETWORK_MODES = {"host": 1, "none": 2}


def find_failed_step(error: BaseException) -> FailedStep | None:
    """Return the failed step among the error's causes, or None."""
    seen: set[int] = set()
    pending: list[BaseException | None] = [error]
    while pending:
        cause = pending.pop()
        if isinstance(cause, RunFailed):
            return cause.failed_step
        if cause is not None and id(cause) not in seen:
            seen.add(id(cause))
            # Follow both: re-raising can overwrite either the cause or the context.
            pending += [cause.__context__, cause.__cause__]
    return None


class FailedStepSnapshots:
    """Owns the snapshots of a build's failed steps until `aclose`."""

    def __init__(self, snapshots: Snapshotter, workers: Workers) -> None:
        self._snapshots = snapshots
        self._workers = workers
        self._keys: list[SnapshotKey] = []
        self._by_name: dict[str, ImageState | _ActiveSnapshot] = {}
        self._lock = asyncio.Lock()

    def keep(self, key: SnapshotKey) -> None:
        """Take over a snapshot, which is removed when the build ends."""
        self._keys.append(key)

    def describe(self, step: FailedStep) -> AnyValue:
        """Return BuildKit's error detail for a failed process, and register its mounts for `find`.

        `inputIDs` identify the mounts before the process ran, `mountIDs` after it.
        """
        root = require_state(step.inputs[0])
        mounts: list[dict[str, object]] = [{"dest": "/"}]
        before = []
        after = []
        for index, planned in enumerate(step.program.mounts):
            if planned.mount.target:  # otherwise a secret passed only as an environment variable
                mounts.append(_encode_mount(planned.mount, in_files=index in step.files))
                before.append(self._register(self._get_source(step, index)))
                after.append(before[-1])
                if index in step.writable_mounts:
                    after[-1] = self._register(_ActiveSnapshot(*step.writable_mounts[index]))
        solve = {
            "inputIDs": [self._register(root), *before],
            "mountIDs": [self._register(_ActiveSnapshot(root, step.root)), *after],
            "op": {"exec": {**_encode_program(step.program), "mounts": mounts}},
        }
        return AnyValue(SOLVE_DETAIL_TYPE, msgspec.json.encode(solve))

    def _get_source(self, step: FailedStep, index: int) -> "ImageState | _ActiveSnapshot":
        """Return the state behind the failed step's mount at `index`; empty without an input."""
        if index in step.files:
            return _ActiveSnapshot(ImageState(), step.files[index])
        input_index = step.program.mounts[index].source
        return require_state(step.inputs[input_index]) if input_index else ImageState()

    def _register(self, snapshot: "ImageState | _ActiveSnapshot") -> str:
        """Register a state under a new name and return the name; "" for the empty state."""
        if snapshot == ImageState():
            return ""
        name = f"left-{random_id()[:24]}"
        self._by_name[name] = snapshot
        return name

    async def find(self, name: str) -> ImageState | None:
        """Return the state that `describe` named, or None; commit its snapshot on first use."""
        snapshot = self._by_name.get(name)
        if not isinstance(snapshot, _ActiveSnapshot):
            return snapshot
        async with self._lock:
            return await self._workers.run(self._commit_layer, snapshot)

    def _commit_layer(self, snapshot: "_ActiveSnapshot") -> ImageState:
        """Commit a failed step's snapshot unless already committed, and return it as a state."""
        layer = ChainId(f"{FAILED_STEP_LAYER_PREFIX}{snapshot.key}")
        if not self._snapshots.exists(layer):
            self._keys.append(SnapshotKey(layer))
            self._snapshots.commit(snapshot.key, layer)
        return FailedStepState(snapshot.base.image, layer)

    async def aclose(self) -> None:
        """Remove all snapshots. Nothing may have them mounted any more."""
        keys, self._keys = self._keys, []
        self._by_name.clear()
        for key in reversed(keys):
            await self._workers.run(self._snapshots.remove, key)


class _ActiveSnapshot(Struct, frozen=True):
    """An active snapshot over `base`."""

    base: ImageState
    key: SnapshotKey


# --- the program in protobuf's JSON: fields have the names of solver/pb/ops.proto ---------------


def _encode_program(program: Program) -> dict[str, object]:
    """Return the `meta`, `network` and `security` fields of an ExecOp, in protobuf's JSON."""
    return {
        "meta": {
            "args": program.argv,
            "env": [f"{name}={value}" for name, value in program.env.items()],
            "cwd": program.cwd,
            "user": program.user,
        },
        "network": _NETWORK_MODES.get(program.network, 0),
        "security": int(program.overrides is not None and program.overrides.privileged),
    }


def _encode_mount(mount: RunMount, *, in_files: bool) -> dict[str, object]:
    """Return an ExecOp's mount in protobuf's JSON; with `in_files`, its selector is "files"."""
    encoded: dict[str, object] = {
        "dest": mount.target,
        "readonly": mount.readonly,
        "selector": "files" if in_files else mount.source,
    }
    secret_options = {
        "ID": mount.id,
        "uid": mount.uid or 0,
        "gid": mount.gid or 0,
        "mode": mount.mode or 0,
        "optional": not mount.required,
    }
    match mount.kind:
        case MountKind.BIND:
            return encoded
        case MountKind.CACHE:
            sharing = SHARING_MODES.index(mount.sharing)
            options = {"ID": mount.id, "sharing": sharing}
            return {**encoded, "mountType": MountType.CACHE, "cacheOpt": options}
        case MountKind.TMPFS:
            options = {"size": mount.size_bytes}
            return {**encoded, "mountType": MountType.TMPFS, "TmpfsOpt": options}
        case MountKind.SECRET:
            return {**encoded, "mountType": MountType.SECRET, "secretOpt": secret_options}
        case MountKind.SSH:
            return {**encoded, "mountType": MountType.SSH, "SSHOpt": secret_options}
