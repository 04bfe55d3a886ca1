"""The files of a build, fetched from its client: Dockerfile, ignore file and context.

The Dockerfile and the ignore file are fetched first. The context is fetched when a step first needs
it, limited to the paths that COPY and ADD name. ONBUILD triggers of base images and sources with
variables need the whole context. Files that an ignore file excludes are never sent.
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct, field

from sampan.builder.dockerfile import instructions as kinds
from sampan.builder.dockerfile.ignore import IgnoreRules
from sampan.builder.dockerfile.run_mounts import MountKind
from sampan.builder.dockerfile.stages import Dockerfile
from sampan.builder.files.context import (
    ContextTree,
)
from sampan.builder.files.context_copies import ContextCopy
from sampan.builder.files.trees import FileTree
from sampan.builder.files.virtual_trees import FlatTree
from sampan.builder.named_contexts import is_same_name
from sampan.engine.builds.buildkit.jobs import BuildJob
from sampan.engine.builds.buildkit.session.filesync import PathSelection, fetch
from sampan.errors import InvalidArgument
from sampan.lib.structs import BaseComponent

IGNORE_FILE = ".dockerignore"


class DockerfileText(Struct, frozen=True):
    """`ignore` is the text of `<name>.dockerignore`, None when there is no such file."""

    name: str
    text: str
    ignore: str | None


class ClientFiles(Struct, frozen=True):
    """Fetches files from the client for one job; they are removed when the job ends."""

    job: BuildJob
    sessions: Mapping[str, str]  # by directory, for those that another session serves
    shared_keys: Mapping[str, str] = field(default_factory=dict)  # disambiguate equal names

    def _get_session(self, directory: str) -> str:
        """Return the id of the session that serves the named directory."""
        return self.sessions.get(directory) or self.job.call.session

    async def _open_copy(self, directory: str) -> ContextCopy | None:
        """Open a directory's cached copy for the job; None if the session has no shared key."""
        job = self.job
        session = self._get_session(directory)
        await job.sessions.get(session)
        if not (shared_key := job.sessions.get_shared_key(session)):
            return None
        owner = (
            job.call.cache_namespace,
            self.shared_keys.get(directory, ""),
            shared_key,
            directory,
        )
        copy = await job.builds.context_copies.open(owner, directory)
        job.stack.callback(copy.close)
        return copy

    async def fetch_dockerfile(self, directory: str, name: str) -> DockerfileText:
        """Fetch the Dockerfile and its `<name>.dockerignore` from a client directory.

        Falls back to the lowercase name. Raises InvalidArgument if neither file exists.
        """
        ignore_name = f"{name}{IGNORE_FILE}"
        lower = name.lower()
        selection = PathSelection(list(dict.fromkeys((name, ignore_name, lower))))
        title = f"[internal] load build definition from {name}"
        tree = await self._fetch(title, directory, selection, kind="dockerfile")
        for candidate in dict.fromkeys((name, lower)):
            text = tree.find_text(candidate)
            if text is not None:
                return DockerfileText(candidate, text, tree.find_text(ignore_name))
        raise InvalidArgument(f"failed to read dockerfile: open {name}: no such file or directory")

    async def fetch_ignore_file(self, directory: str) -> str:
        """Fetch the text of `.dockerignore`; return "" if there is none."""
        selection = PathSelection([IGNORE_FILE])
        tree = await self._fetch(f"[internal] load {IGNORE_FILE}", directory, selection)
        return tree.find_text(IGNORE_FILE) or ""

    async def fetch_directory(
        self, title: str, directory: str, selection: PathSelection
    ) -> ContextTree:
        """Fetch a directory, transferring only what changed since its cached copy."""
        return await self._fetch(title, directory, selection, await self._open_copy(directory))

    async def _fetch(
        self,
        title: str,
        directory: str,
        selection: PathSelection,
        copy: ContextCopy | None = None,
        kind: str = "context",
    ) -> ContextTree:
        """Transfer a client's directory, shown as a progress step called `title`.

        Reuses and updates `copy`, if given. The tree is closed when the job ends.
        """
        job = self.job
        label = f"transferring {kind}:"
        size_bytes = 0

        def on_progress(current: int) -> None:
            nonlocal size_bytes
            size_bytes = current
            vertex.update_status(label, current=current, name="transferring")

        with job.call.vertices.start_vertex(title) as vertex:
            caller = await job.sessions.get(self._get_session(directory))
            tree = await fetch(
                caller,
                directory,
                selection,
                scratch=job.scratch,
                on_progress=on_progress,
                copy=copy,
            )
            vertex.update_status(label, current=size_bytes, done=True, name="transferring")
        return job.stack.enter_context(tree)


class FetchedContext(BaseComponent):
    """A client's directory, fetched when a step first needs it (ops.source.BuildContext).

    `paths` are those that the Dockerfile names, or None for all. `ignore` is None until the
    ignore file has been fetched.
    """

    files: ClientFiles
    directory: str
    ignore: str | None = None
    paths: Sequence[str] | None = None
    _trees: dict[bool, ContextTree] = field(default_factory=dict)

    async def tree(self, *, include_all: bool) -> FileTree:
        """Fetch the context without ignored files: the needed paths, or all paths on request.

        Each of the two is fetched only once. If no path is needed, returns an empty tree without a
        transfer.
        """
        include_all = include_all or self.paths is None
        if not include_all and not self.paths:
            return FlatTree()  # an empty path list would request everything
        if include_all not in self._trees:
            if self.ignore is None:
                self.ignore = await self.files.fetch_ignore_file(self.directory)
            rules = IgnoreRules(self.ignore)
            selection = PathSelection(
                () if include_all else self.paths or (), list_ignore_patterns(self.ignore)
            )
            title = "[internal] load build context"
            tree = await self.files.fetch_directory(title, self.directory, selection)
            if rules and self.ignore not in tree.memo:
                # The client also sends excluded paths that are symlink targets.
                tree.memo[self.ignore] = tree.without(rules.is_excluded)
            self._trees[include_all] = tree.memo[self.ignore] if rules else tree
        return self._trees[include_all]


def list_ignore_patterns(text: str) -> list[str]:
    """Return the lines of an ignore file without comments and blank lines."""
    lines = (line.strip() for line in text.removeprefix("\ufeff").splitlines())
    return [line for line in lines if line and not line.startswith("#")]


def list_source_paths(file: Dockerfile, name: str = "") -> list[str] | None:
    """Return the paths that instructions read from the context, or from the context `name`.

    A path is cut at its first `**`. Returns None if all of the context is needed, or if a path has
    a variable or `..`.
    """
    paths: dict[str, None] = {}
    for stage in file.stages:
        for step in stage.instructions:
            for source in _list_sources(step, name):
                path = source.lstrip("/")
                path = _truncate_at_globstar(path.removeprefix("./").replace("/./", "/"))
                if "$" in path or path.strip("./") == "" or ".." in path.split("/"):
                    return None
                paths[path] = None
    return list(paths)


def _truncate_at_globstar(path: str) -> str:
    """Return the path up to its first `**`, which clients would match as a single component."""
    parts = path.split("/")
    position = next((index for index, part in enumerate(parts) if "**" in part), len(parts))
    return "/".join(parts[:position])


def _refers_to_context(source_name: str, name: str) -> bool:
    """Return whether `--from=source_name` means the context `name`; "" is the main one."""
    return is_same_name(source_name, name) if name and source_name else source_name == name


def _list_sources(step: kinds.Instruction, name: str) -> list[str]:
    """Return the paths, as written, that an instruction reads from the context `name`.

    These are the sources of COPY and ADD, except heredocs and URLs, and of RUN's bind mounts and
    its cache mounts with `from`.
    """
    if isinstance(step, kinds.CopyInstruction) and _refers_to_context(step.from_stage, name):
        inline = {heredoc.word for heredoc in step.heredocs}
        return [source for source in step.sources if source not in inline and "://" not in source]
    if isinstance(step, kinds.RunInstruction):
        return [
            mount.source
            for mount in step.mounts
            if _refers_to_context(mount.source_name, name)
            and (mount.kind in {MountKind.BIND, MountKind.CACHE} or "$" in mount.kind)
            and (mount.source_name or mount.kind != MountKind.CACHE)
        ]
    return []
