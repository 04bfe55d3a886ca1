"""File operations of LLB: copy, make and remove files on top of a state. One layer for all actions.

Links in the state are followed inside its root only.
"""

import os
import re
import shutil
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path

from sampan.builder.cache_keys import Key, cache_key
from sampan.builder.directory import DirectoryTree
from sampan.builder.dockerfile.ignore import IgnoreRules
from sampan.builder.exporters import StepRecord
from sampan.builder.modes import parse_mode
from sampan.builder.ops.tools import Parts
from sampan.builder.owner import resolve_owner
from sampan.builder.placing import Placement, place
from sampan.builder.progress import Emit
from sampan.builder.results import Files, Result, State, state_of
from sampan.builder.selection import Selected, content_hash, match_paths, select
from sampan.builder.trees import Tree, resolve
from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.dataclass import dataclass, replace
from sampan.linux.beneath import make_dirs_beneath, resolve_beneath
from sampan.wire.buildkit.llb import (
    CopyAction,
    DirectoryMaking,
    FileAction,
    FileMaking,
    Owner,
    Removal,
    User,
)
from sampan.wire.buildkit.protobuf import encode

_MAGIC = re.compile(r"[*?\[\\]")


class MissingFolder(InvalidArgument):
    def __init__(self, doing: str, path: str) -> None:
        super().__init__(f"{doing} {path}: no such file or directory")


@dataclass(frozen=True, slots=True)
class Action:
    """`source` is the number of the vertex input that a copy reads, 0 for none."""

    wanted: FileAction
    source: int = 0


@dataclass(slots=True, eq=False, repr=False)
class LlbFileOp:
    """Its first input is the state that the actions change."""

    actions: Sequence[Action]
    record: StepRecord
    parts: Parts

    async def key(self, inputs: Sequence[Result]) -> Key | None:
        parts = []
        for action in self.actions:
            hashed = ""
            if action.wanted.copy is not None:
                async with self.parts.workspaces.open_tree(inputs[action.source]) as tree:
                    chosen = await self.parts.workers.run(_select, tree, action.wanted.copy)
                    hashed = await self.parts.workers.run(content_hash, chosen) if chosen else ""
            parts.append([encode(replace(action.wanted, input=0, secondaryInput=0)).hex(), hashed])
        return cache_key("llb-files", inputs[0].identity, *parts)

    async def run(self, inputs: Sequence[Result], emit: Emit) -> Result:
        base = inputs[0]
        state = State() if isinstance(base, Files) else state_of(base)
        async with AsyncExitStack() as stack:
            work = await stack.enter_async_context(self.parts.workspaces.writable(state))
            for action in self.actions:
                tree = None
                if action.wanted.copy is not None:
                    opened = self.parts.workspaces.open_tree(inputs[action.source])
                    tree = await stack.enter_async_context(opened)
                await self.parts.workers.run(_act, work.path, action.wanted, tree)
            layer = await work.commit()
            return await self.parts.commit(state, layer, self.record)


def _select(tree: Tree, copy: CopyAction) -> list[Selected]:
    """Whole directories go by their name, unless only their contents are meant."""
    if copy.allowWildcard and _MAGIC.search(copy.src):
        found = select(tree, copy.src, keyword="copy", from_context=False)
    else:
        found = [_find_exactly(tree, copy.src)]
    if not found and not copy.allowEmptyWildcard:
        raise InvalidArgument(f"{copy.src} not found")
    for wanted in copy.required_paths:
        if not select(tree, wanted, keyword="copy", from_context=False):
            raise InvalidArgument(f"{wanted} not found")
    excluded = IgnoreRules(patterns=copy.exclude_patterns) if copy.exclude_patterns else None
    included = IgnoreRules(patterns=copy.include_patterns) if copy.include_patterns else None
    return [replace(one, excluded=excluded, included=included) for one in found]


def _find_exactly(tree: Tree, path: str) -> Selected:
    """`*` is a letter like others here."""
    found = resolve(tree, path.strip("/"))
    if found is None:
        raise InvalidArgument(f"lstat {path}: no such file or directory")
    name = path.rstrip("/").rpartition("/")[2]
    return Selected(tree, found.path, name, found.entry, called=path.strip("/"))


def _act(root: Path, action: FileAction, tree: Tree | None) -> None:
    """Blocks."""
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
        path = _parent(root, link.newpath) / Path(link.newpath).name
        path.symlink_to(link.oldpath)
        owner = resolve_owner(root, _owner(link.owner) or "0:0")
        os.chown(path, *owner, follow_symlinks=False)
        _set_time(path, link.timestamp)
    else:
        raise Unsupported("this file action of LLB is not supported")


def _make_file(root: Path, making: FileMaking) -> None:
    target = resolve_beneath(root, making.path)
    if target.exists() and not target.is_file():  # of the image: a device, or a pipe
        raise InvalidArgument(f"mkfile {making.path}: it's there and no file")
    if not target.parent.is_dir():
        raise MissingFolder("open", making.path)
    target.write_bytes(making.data)
    _finish(root, target, making.mode or 0o644, making.owner)
    _set_time(target, making.timestamp)


def _make_directory(root: Path, folder: DirectoryMaking) -> None:
    target = resolve_beneath(root, folder.path)
    if target.is_dir():
        return
    owner = resolve_owner(root, _owner(folder.owner) or "0:0")
    mode = (folder.mode or 0o755) & 0o777
    if folder.makeParents:
        make_dirs_beneath(root, folder.path, mode=mode, owner=owner)
    else:
        if not target.parent.is_dir():
            raise MissingFolder("mkdir", folder.path)
        target.mkdir()
        _finish(root, target, mode, folder.owner)
    _set_time(target, folder.timestamp)


def _copy(root: Path, copy: CopyAction, tree: Tree) -> None:
    chosen = _select(tree, copy)
    target = resolve_beneath(root, copy.dest)
    destination = copy.dest or "/"
    if not copy.dirCopyContents and (copy.dest.endswith("/") or target.is_dir()):
        chosen = [replace(one, above=(one.name,)) if _has_name(one) else one for one in chosen]
    elif not copy.dirCopyContents and len(chosen) == 1 and _has_name(chosen[0]):
        # the folder itself gets the new name
        chosen = [replace(chosen[0], above=(target.name,))]
        destination = f"/{target.parent.relative_to(root)}/"
    mode = copy.modeStr or (f"{copy.mode & 0o7777:o}" if copy.mode >= 0 else "")
    placement = Placement(
        keyword="copy",
        destination=destination,
        chown=_owner(copy.owner),
        chmod=parse_mode(mode) if mode else None,
        keep_owner=True,
        unpack=copy.attemptUnpack,
        replaces=copy.alwaysReplace,
        mtime_ns=copy.timestamp if copy.timestamp > 0 else None,
        folder_mode=copy.mode & 0o777 if copy.mode >= 0 and not copy.modeStr else 0o755,
    )
    place(root, chosen, placement)


def _has_name(one: Selected) -> bool:
    return one.is_directory and bool(one.path)


def _remove_all(root: Path, removal: Removal) -> None:
    if not (removal.allowWildcard and _MAGIC.search(removal.path)):
        _remove(root, removal.path, missing=removal.allowNotFound)
        return
    for path in match_paths(DirectoryTree(root), removal.path):
        _remove(root, path, missing=removal.allowNotFound)


def _remove(root: Path, path: str, *, missing: bool) -> None:
    """The name itself, wherever a link there leads."""
    target = _parent(root, path) / Path(path).name
    if not os.path.lexists(target):
        if not missing:
            raise InvalidArgument(f"remove {path}: no such file or directory")
    elif target.is_dir() and not target.is_symlink():
        shutil.rmtree(target)
    else:
        target.unlink()


def _parent(root: Path, path: str) -> Path:
    name = Path(path).name
    if name in {"", "..", "."}:
        raise InvalidArgument(f"invalid path {path!r}")
    return resolve_beneath(root, str(Path("/", path).parent))


def _set_time(path: Path, time_ns: int) -> None:
    if time_ns > 0:
        os.utime(path, ns=(time_ns, time_ns), follow_symlinks=False)


def _finish(root: Path, target: Path, mode: int, owner: Owner | None) -> None:
    chown = _owner(owner)
    if chown:
        os.chown(target, *resolve_owner(root, chown))
    target.chmod(mode & 0o7777)


def _owner(owner: Owner | None) -> str:
    """As --chown has it."""
    if owner is None:
        return ""
    user, group = _user(owner.user), _user(owner.group)
    return f"{user or 0}:{group}" if group else user


def _user(user: User | None) -> str:
    if user is None:
        return ""
    return user.byName.name if user.byName is not None else str(user.byID)
