"""The dockerfile.v0 frontend: from a client's request to a built image.

    attributes -> Dockerfile, .dockerignore -> Builder (fetches the context when needed) -> State

Failures carry the lines of the Dockerfile that they are about. Whatever was fetched goes away with
the build's scratch directory.
"""

from collections.abc import Mapping
from pathlib import Path

from sampan.builder.cache_space import space_of
from sampan.builder.context import ignore_rules
from sampan.builder.context_copies import ContextCopy
from sampan.builder.dockerfile.ignore import IgnoreRules
from sampan.builder.dockerfile.source import BadInstruction, DockerfileSyntax
from sampan.builder.dockerfile.stages import Dockerfile, parse_dockerfile
from sampan.builder.dockerfile.syntax import find_syntax
from sampan.builder.lower.stage import environment
from sampan.builder.named import Named
from sampan.builder.ops.source import GivenContext
from sampan.engine.builds.buildkit.borrowing import Borrowed, borrow
from sampan.engine.builds.buildkit.build_call import BuildCall, FrontendResult, OtherFrontend
from sampan.engine.builds.buildkit.client_store import cache_stores
from sampan.engine.builds.buildkit.context import (
    ClientFiles,
    DockerfileText,
    FetchedContext,
    last_copy,
    named_paths,
)
from sampan.engine.builds.buildkit.dockerfile_build import DockerfileBuild, excluding, failure_of
from sampan.engine.builds.buildkit.failures import build_failure
from sampan.engine.builds.buildkit.image_frontends import is_built_in
from sampan.engine.builds.buildkit.named import NamedContexts
from sampan.engine.builds.buildkit.options import FrontendOptions, parse_options
from sampan.engine.builds.buildkit.questions import answer
from sampan.engine.builds.buildkit.sessions import Sessions
from sampan.engine.builds.buildkit.uploads import POSTED_URL, PostedUploads
from sampan.engine.builds.builds import Builds, EmptyDockerfile, remote_context
from sampan.engine.builds.remote import UrlDownloader
from sampan.errors import InvalidArgument, NotFound, SampanError
from sampan.lib.dataclass import dataclass
from sampan.lib.workers import Workers
from sampan.rpc.calls import Caller
from sampan.store.images import ImageStore
from sampan.wire.buildkit.common import SourceInfo
from sampan.wire.buildkit.session import UPLOAD_URL

_TOLD_SYNTAX = "cmdline"


@dataclass(slots=True, kw_only=True, eq=False, repr=False)
class DockerfileFrontend:
    """One for all builds."""

    builds: Builds
    sessions: Sessions
    posted: PostedUploads
    images: ImageStore
    workers: Workers

    async def build(
        self, frontend: str, attributes: Mapping[str, str], call: BuildCall
    ) -> FrontendResult:
        """Raises CallFailed with the words and details that BuildKit's clients show."""
        try:
            options = parse_options(frontend, attributes)
            call.vertices.explain = options.explain
            for name in options.unknown:
                call.vertices.warn(f"[Warning] the frontend attribute {name} has no effect here")
            async with (
                self.builds.scratch_directory() as scratch,
                borrow(self.sessions, call.session, scratch, policy=call.policy) as borrowed,
            ):
                downloader = UrlDownloader(scratch, self.workers, borrowed.lent, borrowed.policy)
                named = NamedContexts(
                    images=self.images,
                    inputs=call.inputs,
                    downloader=downloader,
                    scratch=scratch,
                    workers=self.workers,
                )
                run = _Run(
                    self.builds,
                    self.sessions,
                    self.workers,
                    images=self.images,
                    posted=self.posted,
                    options=options,
                    named=named,
                    downloader=downloader,
                    borrowed=borrowed,
                    call=call,
                )
                return await run.build(scratch)
        except SampanError as error:
            raise build_failure(error) from error


class _Run:
    def __init__(
        self,
        builds: Builds,
        sessions: Sessions,
        workers: Workers,
        *,
        images: ImageStore,
        posted: PostedUploads,
        options: FrontendOptions,
        named: NamedContexts,
        downloader: UrlDownloader,
        borrowed: Borrowed,
        call: BuildCall,
    ) -> None:
        self._builds = builds
        self._sessions = sessions
        self._workers = workers
        self._images = images
        self._posted = posted
        self._options = options
        self._named = named
        self._downloader = downloader
        self._borrowed = borrowed
        self._call = call
        self._vertices = call.vertices
        self._build = DockerfileBuild(
            builds,
            options,
            call,
            borrowed=borrowed,
            downloader=downloader,
            stores=cache_stores(sessions, call.session),
        )

    async def build(self, scratch: Path) -> FrontendResult:
        files = ClientFiles(
            caller_of=self._caller,
            copy_of=self._copy,
            vertices=self._vertices,
            scratch=scratch,
        )
        with files:
            options = self._options
            wanted = {} if options.question else options.named  # an answer needs none of them
            named = await self._workers.run(self._named.resolve, wanted, files)
            if options.context_directory in self._call.inputs:
                return await self._from_input(named, files, scratch)
            if options.remote:
                path = await self._fetch_remote(scratch)
                return await self._remote(path, named, files, scratch)
            if self._borrowed.policy is not None:
                for directory in (options.dockerfile_directory, options.context_directory):
                    await self._borrowed.policy.check_directory(directory)
            source = await files.dockerfile(options.dockerfile_directory, options.filename)
            if (other := self._other_frontend(source)) is not None:
                return FrontendResult(other=other)
            ignore = source.ignore
            if ignore is None:
                ignore = await files.ignore_rules(options.context_directory)
            rules = IgnoreRules(ignore)
            if options.question:
                return await self._workers.run(self._answer, source, rules)
            dockerfile = await self._workers.run(self._parse, source)
            context = FetchedContext(
                files,
                options.context_directory,
                ignore=ignore,
                only=named_paths(dockerfile),
            )
            return await self._build.run(
                source, dockerfile, context, named, rules=rules, scratch=scratch
            )

    @property
    def _has_dockerfile(self) -> bool:
        """The client, beside a context that is an input."""
        directories, inputs = self._options, self._call.inputs
        return (
            directories.context_directory in inputs
            and directories.dockerfile_directory not in inputs
        )

    def _environment_of(self, name: str) -> Mapping[str, str] | None:
        """Of a base image that is here."""
        try:
            return environment(self._images.resolve(name).spec.config)
        except (NotFound, InvalidArgument):
            return None

    def _answer(self, source: DockerfileText, rules: IgnoreRules) -> FrontendResult:
        options = self._options
        found = answer(
            options.question,
            source.name,
            source.text,
            given=options.build_args,
            target=options.target,
            excluded=excluding(rules),
            environment_of=self._environment_of,
        )
        return FrontendResult(metadata=found)

    async def _from_input(
        self, named: Mapping[str, Named], files: ClientFiles, scratch: Path
    ) -> FrontendResult:
        """The context is another build's result, or what a client has defined (remote bake files).
        The Dockerfile lies in it, unless the client has it."""
        key = self._options.context_directory
        state = await self._workers.run(self._named.result, key)
        async with self._builds.files_of(state) as tree:
            return await self._remote(tree.root, named, files, scratch)

    async def _remote(
        self, path: Path, named: Mapping[str, Named], files: ClientFiles, scratch: Path
    ) -> FrontendResult:
        """The context was a URL or an upload. The Dockerfile lies in it, unless the client has it
        (`-f -`, or a file of its own)."""
        options = self._options
        tree, name = await self._workers.run(remote_context, path, scratch, options.filename)
        with tree:
            if options.has_own_dockerfile or self._has_dockerfile:
                source = await files.dockerfile(options.dockerfile_directory, options.filename)
            else:
                source = DockerfileText(name, await self._workers.run(tree.read_text, name), None)
            if (other := self._other_frontend(source)) is not None:
                return FrontendResult(other=other)
            if source.ignore is None:
                rules = await self._workers.run(ignore_rules, tree, source.name)
            else:
                rules = IgnoreRules(source.ignore)
            if options.question:
                return await self._workers.run(self._answer, source, rules)
            context = GivenContext(tree.without(rules.excluded) if rules else tree)
            dockerfile = await self._workers.run(self._parse, source)
            return await self._build.run(
                source, dockerfile, context, named, rules=rules, scratch=scratch
            )

    async def _fetch_remote(self, scratch: Path) -> Path:
        url, path = self._options.remote, scratch / "upload"
        if url.startswith(POSTED_URL):
            await self._posted.take(url, path, self._workers)
        elif url.startswith(UPLOAD_URL):
            assert self._call.uploads is not None
            return await self._call.uploads.take(url)
        else:
            keeps = self._options.keeps_git_dir
            return await self._downloader.context(url, keep_git_dir=keeps)
        return path

    def _parse(self, source: DockerfileText) -> Dockerfile:
        try:
            if not source.text:
                raise EmptyDockerfile(source.name)
            dockerfile = parse_dockerfile(source.text)
            dockerfile.up_to(self._options.target)
        except (BadInstruction, DockerfileSyntax) as error:
            raise failure_of(error, source, error.where) from error
        except SampanError as error:
            raise failure_of(error, source, None) from error
        text = source.text.encode("utf-8", "surrogateescape")
        self._vertices.source = SourceInfo(source.name, text, "Dockerfile")
        return dockerfile

    def _other_frontend(self, source: DockerfileText) -> OtherFrontend | None:
        """Unless a frontend asks: it has read that line already."""
        found = None if _TOLD_SYNTAX in self._options.attributes else find_syntax(source.text)
        if found is None or is_built_in(found[0]):
            return None
        return OtherFrontend(*found)

    def _session_of(self, directory: str) -> str:
        return self._options.sessions.get(directory) or self._call.session

    async def _caller(self, directory: str) -> Caller:
        return await self._sessions.get(self._session_of(directory))

    async def _copy(self, directory: str) -> ContextCopy | None:
        return await last_copy(
            self._builds.context_copies,
            self._sessions,
            self._session_of(directory),
            directory,
            space_of(self._options.build_args),
            self._options.shared_keys.get(directory, ""),
        )
