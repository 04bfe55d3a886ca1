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
from sampan.builder.files.new_directories import NewDirectories
from sampan.builder.files.placement import CopyRules, copy_selected
from sampan.builder.files.remote_sources import CopySources, FetchedSources
from sampan.builder.files.selection import (
    SelectedSource,
    hash_selection,
    select,
    select_literal,
    select_with_parents,
)
from sampan.builder.files.trees import FileTree
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import Emit
from sampan.builder.results import SourceFiles, VertexResult, require_state
from sampan.store.image_records import LocalLayer


class CopyPlan(Struct, frozen=True, kw_only=True):
    """An expanded COPY or ADD.

    `destination` is absolute and keeps its trailing slash. `history_prefix` and `written_sources`
    are for the history. With `linked`, the layer is independent of lower layers.
    """

    keyword: str
    request: CopySources
    destination: str
    chown: str
    chmod: str
    change_mode: ModeChange | None
    unpack: bool | None
    parents: bool
    excludes: tuple[str, ...]
    linked: bool
    history_prefix: str
    written_sources: str


class CopyOp:
    """Copies files into a new layer. `key` completes `record.command` with the files' hash."""

    def __init__(self, plan: CopyPlan, record: StepRecord, tools: StepTools) -> None:
        self._plan = plan
        self._record = record
        self.tools = tools
        self._fetched = FetchedSources(plan.request, tools.downloader, tools.workers)

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        """Fetch and hash the sources, and compute the step's cache key and layer key.

        Also completes the history entry, so it must be called once, before `run` or `apply_layer`.
        """
        plan = self._plan
        await self._fetched.fetch()
        async with self.tools.workspaces.open_tree(inputs[1]) as tree:
            selected = await self.tools.workers.run(
                self._select, tree, isinstance(inputs[1], SourceFiles)
            )
            files: dict[str, str] = {}
            content_hash = await self.tools.workers.run(hash_selection, selected, files)
        text = f"#(nop) {plan.history_prefix}{content_hash} in {plan.destination} "
        shell = self._record.command
        keyed_record = replace(self._record, command=(*shell, text))
        # Source names are not in the key, so renaming a stage doesn't invalidate the cache.
        history_text = (
            f"{plan.history_prefix}{plan.written_sources} {plan.destination} # {content_hash}"
        )
        self._record = replace(self._record, command=(*shell, f"#(nop) {history_text}"))
        key = make_cache_key(
            "file",
            inputs[0].identity,
            files=files,
            chmod=plan.chmod,
            unpack=plan.unpack,
            linked=plan.linked,
            **msgspec.to_builtins(keyed_record),
        )
        if not plan.linked and " /" not in plan.destination:  # fully described by history
            is_described = plan.unpack is None or not plan.request.is_add
            key = replace(key, record=self._record) if is_described else key
        layer_key = make_cache_key(
            "layer",
            "" if plan.linked else f"on {require_state(inputs[0]).chain_id}",
            text,
            chmod=plan.chmod,
            unpack=plan.unpack,
            from_context=isinstance(inputs[1], SourceFiles),
            epoch_ns=self._record.epoch_ns,
        )
        return replace(key, layer_key=layer_key.digest)

    async def apply_layer(self, inputs: Sequence[VertexResult], layer: LocalLayer) -> VertexResult:
        """Commit a cached layer on top of the first input instead of copying again."""
        state = require_state(inputs[0])
        restacked = await self.tools.workspaces.restack(state, layer)
        return await self.tools.commit(state, restacked, self._record)

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        """Copy the sources into a new layer on top of the first input.

        Files from the context belong to root, and files from a stage keep their owners, unless
        `--chown` is set.
        """
        state = require_state(inputs[0])
        from_context = isinstance(inputs[1], SourceFiles)
        plan = self._plan
        open_workspace = (
            self.tools.workspaces.stacked if plan.linked else self.tools.workspaces.writable
        )
        async with (
            self.tools.workspaces.open_tree(inputs[1]) as tree,
            open_workspace(state) as work,
        ):
            selected = await self.tools.workers.run(self._select, tree, from_context)
            rules = CopyRules(
                keyword=plan.keyword,
                destination=plan.destination,
                chown=plan.chown,
                chmod=plan.change_mode,
                keep_owner=not from_context,
                unpack=plan.unpack,
                downloads=frozenset(self._fetched.downloads),
            )
            deferred = NewDirectories()
            await self.tools.workers.run(copy_selected, work.path, selected, rules, deferred)
            layer = await work.commit(deferred)
            return await self.tools.commit(state, layer, self._record)

    def _select(self, tree: FileTree, from_context: bool) -> list[SelectedSource]:
        """Select the local, inline, downloaded and cloned sources, with `--exclude` set."""
        plan = self._plan
        fetched = self._fetched
        keyword = plan.keyword
        select_source = select_with_parents if plan.parents else select
        selected: list[SelectedSource] = []
        for source in fetched.local:
            selected += select_source(tree, source, keyword=keyword, from_context=from_context)
        for name in fetched.files.names(""):
            selected.append(select_literal(fetched.files, name, keyword=keyword, from_context=True))
        for repository in fetched.repositories:
            selected += select(repository, "", keyword=keyword, from_context=True)
        if plan.excludes:
            rules = IgnoreRules(patterns=plan.excludes)
            selected = [replace(selection, excluded=rules) for selection in selected]
        return selected
