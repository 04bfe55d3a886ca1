"""COPY and ADD: files from the context, another state, here-documents or downloads.

The sources are selected and hashed first, for the cache key, and then copied into a workspace. The
same files on the same lower layers give the same layer, regardless of the image config. That layer
is therefore built once for several platforms, and is reused if only an earlier ENV changed. The
first input is the parent state, and the second is the context or the state named by --from.
"""

from collections.abc import Sequence

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from sampan.builder.cache.keys import CacheKey, make_cache_key
from sampan.builder.dockerfile.ignore import IgnoreRules
from sampan.builder.exporters import StepRecord
from sampan.builder.files.modes import ModeChange
from sampan.builder.files.new_folders import NewFolders
from sampan.builder.files.placement import CopyRules, place
from sampan.builder.files.remote_sources import CopySources, FetchedSources
from sampan.builder.files.selection import Selected, hash_selection, select, select_with_parents
from sampan.builder.files.trees import FileTree
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import Emit
from sampan.builder.results import SourceFiles, VertexResult, require_state
from sampan.store.image_records import LocalLayer


class CopyPlan(Struct, frozen=True, kw_only=True):
    """An expanded COPY or ADD.

    `destination` is absolute and keeps its trailing slash. `note` and `written_sources` are for the
    history. With `linked`, the layer is independent of lower layers.
    """

    keyword: str
    wanted: CopySources
    destination: str
    chown: str
    chmod: str
    change_mode: ModeChange | None
    unpack: bool | None
    parents: bool
    excludes: tuple[str, ...]
    linked: bool
    note: str
    written_sources: str


class CopyOp:
    """Copies files into a new layer. `key` completes `record.command` with the files' hash."""

    def __init__(self, transfer: CopyPlan, record: StepRecord, parts: StepTools) -> None:
        self._transfer = transfer
        self._record = record
        self.parts = parts
        self._fetched = FetchedSources(transfer.wanted, parts.downloader, parts.workers)

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        """Fetch and hash the sources, and compute the step's cache key and layer key."""
        transfer = self._transfer
        await self._fetched.fetch()
        async with self.parts.workspaces.open_tree(inputs[1]) as tree:
            selected = await self.parts.workers.run(
                self._select, tree, isinstance(inputs[1], SourceFiles)
            )
            files: dict[str, str] = {}
            hashed = await self.parts.workers.run(hash_selection, selected, files)
        text = f"#(nop) {transfer.note}{hashed} in {transfer.destination} "
        shell = self._record.command
        keyed = replace(self._record, command=(*shell, text))
        # Source names are not in the key, so renaming a stage doesn't invalidate the cache.
        shown = f"{transfer.note}{transfer.written_sources} {transfer.destination} # {hashed}"
        self._record = replace(self._record, command=(*shell, f"#(nop) {shown}"))
        key = make_cache_key(
            "file",
            inputs[0].identity,
            files=files,
            chmod=transfer.chmod,
            unpack=transfer.unpack,
            linked=transfer.linked,
            **msgspec.to_builtins(keyed),
        )
        if not transfer.linked and " /" not in transfer.destination:  # fully described by history
            told = transfer.unpack is None or not transfer.wanted.is_add
            key = replace(key, record=self._record) if told else key
        apart = make_cache_key(
            "layer",
            "" if transfer.linked else f"on {require_state(inputs[0]).chain_id}",
            text,
            chmod=transfer.chmod,
            unpack=transfer.unpack,
            from_context=isinstance(inputs[1], SourceFiles),
            epoch_ns=self._record.epoch_ns,
        )
        return replace(key, apart=apart.digest)

    async def put_on(self, inputs: Sequence[VertexResult], layer: LocalLayer) -> VertexResult:
        """Commit a cached layer on top of the first input instead of copying again."""
        state = require_state(inputs[0])
        restacked = await self.parts.workspaces.restack(state, layer)
        return await self.parts.commit(state, restacked, self._record)

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        """Copy the sources into a new layer on top of the first input."""
        state = require_state(inputs[0])
        from_context = isinstance(inputs[1], SourceFiles)
        transfer = self._transfer
        make = self.parts.workspaces.stacked if transfer.linked else self.parts.workspaces.writable
        async with self.parts.workspaces.open_tree(inputs[1]) as tree, make(state) as work:
            selected = await self.parts.workers.run(self._select, tree, from_context)
            placement = CopyRules(
                keyword=transfer.keyword,
                destination=transfer.destination,
                chown=transfer.chown,
                chmod=transfer.change_mode,
                keep_owner=not from_context,
                unpack=transfer.unpack,
                downloads=frozenset(self._fetched.downloads),
            )
            later = NewFolders()
            await self.parts.workers.run(place, work.path, selected, placement, later)
            layer = await work.commit(later)
            return await self.parts.commit(state, layer, self._record)

    def _select(self, tree: FileTree, from_context: bool) -> list[Selected]:
        """Select the local, inline, downloaded and cloned sources, with `--exclude` set."""
        transfer = self._transfer
        fetched = self._fetched
        keyword = transfer.keyword
        choose = select_with_parents if transfer.parents else select
        selected: list[Selected] = []
        for source in fetched.local:
            selected += choose(tree, source, keyword=keyword, from_context=from_context)
        for name in fetched.files.names(""):
            selected += select(fetched.files, name, keyword=keyword, from_context=True)
        for repository in fetched.repositories:
            selected += select(repository, "", keyword=keyword, from_context=True)
        if transfer.excludes:
            rules = IgnoreRules(patterns=transfer.excludes)
            selected = [replace(selection, excluded=rules) for selection in selected]
        return selected
