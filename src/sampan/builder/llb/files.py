"""File operations of LLB: copy, make and remove files on top of a state. One layer for all actions.

Symlinks are resolved within the state's root.
"""

import os
import re
import shutil
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from sampan.builder.cache.keys import CacheKey, make_cache_key
from sampan.builder.dockerfile.ignore import IgnoreRules
from sampan.builder.exporters import StepRecord
from sampan.builder.files.directory import DirectoryTree
from sampan.builder.files.modes import parse_mode
from sampan.builder.files.owner import resolve_owner
from sampan.builder.files.placement import CopyRules, copy_selected
from sampan.builder.files.selection import SelectedSource, hash_selection, match_paths, select
from sampan.builder.files.trees import FileTree, resolve
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import Emit
from sampan.builder.results import ImageState, SourceFiles, VertexResult, require_state
from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.structs import BaseComponent
from sampan.linux.beneath import make_dirs_beneath, resolve_beneath
from sampan.wire.buildkit.llb import (
    CopyAction,
    FileAction,
    MkDirAction,
    MkFileAction,
    Owner,
    RmAction,
    User,
)
from sampan.wire.buildkit.protobuf import encode

_WILDCARD = re.compile(r"[*?\[\\]")


class MissingDirectory(InvalidArgument):
    def __init__(self, operation: str, path: str) -> None:
        super().__init__(f"{operation} {path}: no such file or directory")


class PlannedAction(Struct, frozen=True):
    """A file action; `source` is the index of the vertex input that a copy reads, 0 for none."""

    spec: FileAction
    source: int = 0


class LlbFileOp(BaseComponent):
    """Applies file actions to its first input."""

    actions: Sequence[PlannedAction]
    record: StepRecord
    tools: StepTools

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        """Compute the cache key from the base state, the actions and the copied files."""
        parts = []
        for action in self.actions:
            content_hash = ""
            if action.spec.copy is not None:
                async with self.tools.workspaces.open_tree(inputs[action.source]) as tree:
                    selections = await self.tools.workers.run(_select, tree, action.spec.copy)
                    content_hash = (
                        await self.tools.workers.run(hash_selection, selections)
                        if selections
                        else ""
                    )
            parts.append(
                [encode(replace(action.spec, input=0, secondaryInput=0)).hex(), content_hash]
            )
        return make_cache_key("llb-files", inputs[0].identity, *parts)

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        """Apply the file actions to the first input and commit them as one layer."""
        base = inputs[0]
        state = ImageState() if isinstance(base, SourceFiles) else require_state(base)
        async with AsyncExitStack() as stack:
            work = await stack.enter_async_context(self.tools.workspaces.writable(state))
            for action in self.actions:
                tree = None
                if action.spec.copy is not None:
                    opened = self.tools.workspaces.open_tree(inputs[action.source])
                    tree = await stack.enter_async_context(opened)
                await self.tools.workers.run(_apply_action, work.path, action.spec, tree)
            layer = await work.commit()
            return await self.tools.commit(state, layer, self.record)


def _select(tree: FileTree, copy: CopyAction) -> list[SelectedSource]:
    """Return the entries that a copy takes, with its include and exclude patterns.

    Raises InvalidArgument if the source or a required path is missing; `allowEmptyWildcard` lets a
    wildcard match nothing.
    """
    if copy.allowWildcard and _WILDCARD.search(copy.src):
        selections = select(tree, copy.src, keyword="copy", from_context=False)
    else:
        selections = [_select_literal(tree, copy.src)]
    if not selections and not copy.allowEmptyWildcard:
        raise InvalidArgument(f"{copy.src} not found")
    for required_path in copy.required_paths:
        if not select(tree, required_path, keyword="copy", from_context=False):
            raise InvalidArgument(f"{required_path} not found")
    excluded = IgnoreRules(patterns=copy.exclude_patterns) if copy.exclude_patterns else None
    included = IgnoreRules(patterns=copy.include_patterns) if copy.include_patterns else None
    return [replace(selection, excluded=excluded, included=included) for selection in selections]


def _select_literal(tree: FileTree, path: str) -> SelectedSource:
    """Return the entry at `path`, following symlinks but not expanding wildcards.

    Raises InvalidArgument if it is missing.
    """
    resolved = resolve(tree, path.strip("/"))
    if resolved is None:
        raise InvalidArgument(f"lstat {path}: no such file or directory")
    name = path.rstrip("/").rpartition("/")[2]
    return SelectedSource(tree, resolved.path, name, resolved.entry, written_path=path.strip("/"))


def _apply_action(root: Path, action: FileAction, tree: FileTree | None) -> None:
    """Apply one action below `root`; `tree` is the source of a copy.

    Blocks. Raises Unsupported for anything but copy, mkfile, mkdir, rm and symlink.
    """
    if action.copy is not None:
        assert tree is not None
        _copy(root, action.copy, tree)
    elif action.mkfile is not None:
        _make_file(root, action.mkfile)
    elif action.mkdir is not None:
        _make_directory(root, action.mkdir)
    elif action.rm is not None:
        _remove_all(root, action.rm)
    elif action.symlink is not None:
        link = action.symlink
        path = _resolve_parent(root, link.newpath) / Path(link.newpath).name
        path.symlink_to(link.oldpath)
        owner = resolve_owner(root, _format_owner(link.owner) or "0:0")
        os.chown(path, *owner, follow_symlinks=False)
        _set_time(path, link.timestamp)
    else:
        raise Unsupported("this file action of LLB is not supported")


def _make_file(root: Path, action: MkFileAction) -> None:
    """Create or overwrite a file with the action's data, owner, time and mode (default 0644).

    Raises MissingDirectory without its parent, and InvalidArgument if the path exists and is not a
    regular file.
    """
    target = resolve_beneath(root, action.path)
    if target.exists() and not target.is_file():  # the image may have a device or pipe there
        raise InvalidArgument(f"mkfile {action.path}: exists and is not a regular file")
    if not target.parent.is_dir():
        raise MissingDirectory("open", action.path)
    target.write_bytes(action.data)
    _set_owner_and_mode(root, target, action.mode or 0o644, action.owner)
    _set_time(target, action.timestamp)


def _make_directory(root: Path, action: MkDirAction) -> None:
    """Create a directory with the action's owner, time and mode (default 0755).

    An existing directory is left unchanged. Raises MissingDirectory if the parent is missing and
    `makeParents` is not set.
    """
    target = resolve_beneath(root, action.path)
    if target.is_dir():
        return
    owner = resolve_owner(root, _format_owner(action.owner) or "0:0")
    mode = (action.mode or 0o755) & 0o777
    if action.makeParents:
        make_dirs_beneath(root, action.path, mode=mode, owner=owner)
    else:
        if not target.parent.is_dir():
            raise MissingDirectory("mkdir", action.path)
        target.mkdir()
        _set_owner_and_mode(root, target, mode, action.owner)
    _set_time(target, action.timestamp)


def _copy(root: Path, copy: CopyAction, tree: FileTree) -> None:
    """Apply an LLB copy action, from `tree` into the file system at `root`.

    Without `dirCopyContents`, a source directory itself is copied, as by `cp -r`. Owners are
    preserved unless the action sets one.
    """
    selections = _select(tree, copy)
    target = resolve_beneath(root, copy.dest)
    destination = copy.dest or "/"
    if not copy.dirCopyContents and (copy.dest.endswith("/") or target.is_dir()):
        selections = [
            replace(selection, parents=(selection.name,))
            if _is_non_root_directory(selection)
            else selection
            for selection in selections
        ]
    elif (
        not copy.dirCopyContents and len(selections) == 1 and _is_non_root_directory(selections[0])
    ):
        # the directory itself gets the new name
        selections = [replace(selections[0], parents=(target.name,))]
        destination = f"/{target.parent.relative_to(root)}/"
    mode = copy.modeStr or (f"{copy.mode & 0o7777:o}" if copy.mode >= 0 else "")
    rules = CopyRules(
        keyword="copy",
        destination=destination,
        chown=_format_owner(copy.owner),
        chmod=parse_mode(mode) if mode else None,
        keep_owner=True,
        unpack=copy.attemptUnpack,
        always_replace=copy.alwaysReplace,
        mtime_ns=copy.timestamp if copy.timestamp > 0 else None,
        parent_mode=copy.mode & 0o777 if copy.mode >= 0 and not copy.modeStr else 0o755,
    )
    copy_selected(root, selections, rules)


def _is_non_root_directory(selection: SelectedSource) -> bool:
    return selection.is_directory and bool(selection.path)


def _remove_all(root: Path, removal: RmAction) -> None:
    """Remove the path of an LLB rm action below `root`, or all its wildcard matches.

    Raises InvalidArgument for a missing path, unless `allowNotFound`. A wildcard may match nothing.
    """
    if not (removal.allowWildcard and _WILDCARD.search(removal.path)):
        _remove(root, removal.path, missing_ok=removal.allowNotFound)
        return
    for path in match_paths(DirectoryTree(root), removal.path):
        _remove(root, path, missing_ok=removal.allowNotFound)


def _remove(root: Path, path: str, *, missing_ok: bool) -> None:
    """Remove a file or tree without following a final symlink.

    Raises InvalidArgument if the path is missing, unless `missing_ok`.
    """
    target = _resolve_parent(root, path) / Path(path).name
    if not os.path.lexists(target):
        if not missing_ok:
            raise InvalidArgument(f"remove {path}: no such file or directory")
    elif target.is_dir() and not target.is_symlink():
        shutil.rmtree(target)
    else:
        target.unlink()


def _resolve_parent(root: Path, path: str) -> Path:
    """Resolve the parent of `path` within `root`.

    Raises InvalidArgument if `path` has no final name, or ends in "..".
    """
    name = Path(path).name
    if name in {"", "..", "."}:
        raise InvalidArgument(f"invalid path {path!r}")
    return resolve_beneath(root, str(Path("/", path).parent))


def _set_time(path: Path, time_ns: int) -> None:
    """Set the path's access and modification times, unless `time_ns` is 0 or less."""
    if time_ns > 0:
        os.utime(path, ns=(time_ns, time_ns), follow_symlinks=False)


def _set_owner_and_mode(root: Path, target: Path, mode: int, owner: Owner | None) -> None:
    """Set the mode, and the owner if one is given; names are looked up in `root`."""
    chown = _format_owner(owner)
    if chown:
        os.chown(target, *resolve_owner(root, chown))
    target.chmod(mode & 0o7777)


def _format_owner(owner: Owner | None) -> str:
    """Return the owner in the form of --chown, or ""."""
    if owner is None:
        return ""
    user = _format_user(owner.user)
    group = _format_user(owner.group)
    return f"{user or 0}:{group}" if group else user


def _format_user(user: User | None) -> str:
    """Return the user's or group's name, else its numeric ID; "" for None."""
    if user is None:
        return ""
    return user.byName.name if user.byName is not None else str(user.byID)
