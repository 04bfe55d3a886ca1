"""The files of a build, fetched from its client: Dockerfile, ignore file, context.

The Dockerfile and the ignore file come first. The context comes when a step first needs it, and
only the paths that the Dockerfile's COPY and ADD name; triggers of base images and sources with
variables in them need all of it. What an ignore file excludes is never sent.
"""

from collections.abc import Mapping, Sequence

from sampan.builder.context import (
    ContextFileMissing,
    ContextPathForbidden,
    ContextTree,
    NotAFile,
)
from sampan.builder.context_copies import ContextCopy
from sampan.builder.dockerfile import instructions as kinds
from sampan.builder.dockerfile.ignore import IgnoreRules
from sampan.builder.dockerfile.run_mounts import MountKind
from sampan.builder.dockerfile.stages import Dockerfile
from sampan.builder.joined import GivenFiles
from sampan.builder.named import is_same_name
from sampan.builder.trees import Tree
from sampan.engine.builds.buildkit.jobs import BuildJob
from sampan.engine.builds.buildkit.transfer import fetch
from sampan.errors import InvalidArgument
from sampan.lib.dataclass import dataclass, field

IGNORE_FILE = ".dockerignore"


class DockerfileMissing(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(f"failed to read dockerfile: open {name}: no such file or directory")


@dataclass(frozen=True, slots=True)
class DockerfileText:
    """`ignore` is the text of `<name>.dockerignore`, None when there is no such file."""

    name: str
    text: str
    ignore: str | None


@dataclass(frozen=True, slots=True)
class ClientFiles:
    """What one build fetches; the spools go away with it."""

    job: BuildJob
    sessions: Mapping[str, str]  # of directories that another session than the build's has
    shared_keys: Mapping[str, str] = field(default_factory=dict)  # tell equal names apart

    def _get_session(self, directory: str) -> str:
        return self.sessions.get(directory) or self.job.call.session

    async def _open_copy(self, directory: str) -> ContextCopy | None:
        """Open the last copy of a directory; None if the client doesn't say whose it is."""
        job, session = self.job, self._get_session(directory)
        await job.sessions.get(session)
        if not (shared_key := job.sessions.shared_key(session)):
            return None
        owner = (job.call.space, self.shared_keys.get(directory, ""), shared_key, directory)
        copy = await job.builds.context_copies.open(owner, directory)
        job.stack.callback(copy.close)
        return copy

    async def dockerfile(self, directory: str, name: str) -> DockerfileText:
        """Raises DockerfileMissing, EmptyDockerfile."""
        own_ignore = f"{name}{IGNORE_FILE}"
        lower = name.lower()
        tree = await self._fetch(
            f"[internal] load build definition from {name}",
            "transferring dockerfile:",
            directory,
            only=list(dict.fromkeys((name, own_ignore, lower))),
        )
        for wanted in dict.fromkeys((name, lower)):
            text = _text(tree, wanted)
            if text is not None:
                return DockerfileText(wanted, text, _text(tree, own_ignore))
        raise DockerfileMissing(name)

    async def ignore_rules(self, directory: str) -> str:
        """The text of `.dockerignore`; empty when there is none."""
        tree = await self._fetch(
            f"[internal] load {IGNORE_FILE}", "transferring context:", directory, only=[IGNORE_FILE]
        )
        return _text(tree, IGNORE_FILE) or ""

    async def directory(
        self,
        title: str,
        directory: str,
        *,
        only: Sequence[str] = (),
        without: Sequence[str] = (),
        within: Sequence[str] = (),
    ) -> ContextTree:
        copy = await self._open_copy(directory)
        return await self._fetch(
            title, "transferring context:", directory, only, without, within=within, copy=copy
        )

    async def _fetch(
        self,
        title: str,
        label: str,
        directory: str,
        only: Sequence[str] = (),
        without: Sequence[str] = (),
        *,
        within: Sequence[str] = (),
        copy: ContextCopy | None = None,
    ) -> ContextTree:
        vertex = self.job.call.vertices.begin(title)
        size_bytes = 0

        def on_progress(current: int) -> None:
            nonlocal size_bytes
            size_bytes = current
            vertex.status(label, current=current, name="transferring")

        with vertex:
            caller = await self.job.sessions.get(self._get_session(directory))
            tree = await fetch(
                caller,
                directory,
                scratch=self.job.scratch,
                on_progress=on_progress,
                only=only,
                without=without,
                within=within,
                copy=copy,
            )
            vertex.status(label, current=size_bytes, done=True, name="transferring")
        return self.job.stack.enter_context(tree)


class FetchedContext:
    """See ops.source.Context. `only` are the paths that the Dockerfile names, None for all;
    `ignore` is None for a directory whose own ignore file has still to be fetched."""

    def __init__(
        self, files: ClientFiles, directory: str, *, ignore: str | None, only: Sequence[str] | None
    ) -> None:
        self._files = files
        self._directory = directory
        self._ignore = ignore
        self._only = only
        self._trees: dict[bool, ContextTree] = {}

    def narrow(self, only: Sequence[str] | None) -> None:
        """To what turns out to be needed; before anything was fetched."""
        self._only = only

    async def tree(self, *, whole: bool) -> Tree:
        whole = whole or self._only is None
        if not whole and not self._only:
            return GivenFiles()  # nothing is named, and no path at all would mean everything
        if whole not in self._trees:
            if self._ignore is None:
                self._ignore = await self._files.ignore_rules(self._directory)
            rules = IgnoreRules(self._ignore)
            tree = await self._files.directory(
                "[internal] load build context",
                self._directory,
                only=[] if whole else self._only or [],
                without=ignore_patterns(self._ignore),
            )
            if rules and self._ignore not in tree.known:
                # Links that lead to an excluded path bring it along.
                tree.known[self._ignore] = tree.without(rules.excluded)
            self._trees[whole] = tree.known[self._ignore] if rules else tree
        return self._trees[whole]


def ignore_patterns(text: str) -> list[str]:
    """The lines that count, as clients take them."""
    lines = (line.strip() for line in text.removeprefix("\ufeff").splitlines())
    return [line for line in lines if line and not line.startswith("#")]


def named_paths(file: Dockerfile, name: str = "") -> list[str] | None:
    """The paths of the context that instructions name, or of the one that the client calls `name`;
    None when that can't be known yet."""
    found: dict[str, None] = {}
    for stage in file.stages:
        for step in stage.instructions:
            for source in _context_sources(step, name):
                path = source.lstrip("/")
                path = _before_any_depth(path.removeprefix("./").replace("/./", "/"))
                if "$" in path or path.strip("./") == "" or ".." in path.split("/"):
                    return None
                found[path] = None
    return list(found)


def _before_any_depth(path: str) -> str:
    """Clients take `**` for the name of one folder: all below the folder in front of it is sent."""
    parts = path.split("/")
    found = next((at for at, part in enumerate(parts) if "**" in part), len(parts))
    return "/".join(parts[:found])


def _is_from(source_name: str, name: str) -> bool:
    """`source_name` is what --from or from= says."""
    return is_same_name(source_name, name) if name and source_name else source_name == name


def _context_sources(step: kinds.Instruction, name: str) -> list[str]:
    """As written; empty for the whole context."""
    if isinstance(step, kinds.Copy) and _is_from(step.from_stage, name):
        inline = {heredoc.word for heredoc in step.heredocs}
        return [one for one in step.sources if one not in inline and "://" not in one]
    if isinstance(step, kinds.Run):
        return [
            mount.source
            for mount in step.mounts
            if _is_from(mount.source_name, name)
            and (mount.kind in {MountKind.BIND, MountKind.CACHE} or "$" in mount.kind)
            and (mount.source_name or mount.kind != MountKind.CACHE)
        ]
    return []


def _text(tree: ContextTree, name: str) -> str | None:
    try:
        return tree.read_text(name)
    except (ContextFileMissing, ContextPathForbidden, NotAFile):
        return None
