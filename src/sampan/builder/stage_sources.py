"""Resolves the names in FROM, COPY --from and RUN --mount=from=: stages, contexts, images.

Each build has one resolver. All references to an image or stage share one vertex.
"""

import asyncio
from collections.abc import Sequence

from sampan.builder.build_spec import BuildSpec
from sampan.builder.dockerfile.stages import DockerfileStage
from sampan.builder.graph import Uncached, Vertex
from sampan.builder.lower.scope import GlobalScope
from sampan.builder.named_contexts import (
    ContextFiles,
    ContextImage,
    DirectoryAsBaseImage,
    NamedContext,
    NamedSources,
)
from sampan.builder.ops.source import (
    BaseImages,
    BuildContext,
    ContextSource,
    ExistingState,
    ImageSource,
    InvalidFromFlag,
)
from sampan.builder.progress import Emit
from sampan.builder.results import ImageState, VertexResult
from sampan.errors import InvalidArgument
from sampan.oci.platform import Platform, parse_platform

SCRATCH = "scratch"


class StageResultOp(Uncached):
    """An operation that waits for another stage's result. It is cancelled if that stage fails."""

    def __init__(self) -> None:
        self.state: asyncio.Future[ImageState] = asyncio.get_running_loop().create_future()

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        return await asyncio.shield(self.state)


class StageSources:
    """Resolves source names to vertices. Declare the global ARGs in `scope` before any call."""

    def __init__(
        self, spec: BuildSpec, scope: GlobalScope, base_images: BaseImages, context: BuildContext
    ) -> None:
        self._spec = spec
        self._file = spec.dockerfile
        self._scope = scope
        self._base_images = base_images
        self._context = Vertex(ContextSource(context, include_all=False), shows_result=False)
        self._full_context = Vertex(ContextSource(context, include_all=True), shows_result=False)
        self._named = NamedSources(spec.named_contexts)
        self._images: dict[str, Vertex] = {}
        self.stage_results = [StageResultOp() for _ in self._file.stages]
        self._result_vertices = [Vertex(op, shows_result=False) for op in self.stage_results]

    def list_base_names(self) -> list[str]:
        """Return the expanded base names of all stages, "" for one that can't be expanded."""
        names = []
        for stage in self._file.stages:
            try:
                names.append(self._scope.expand(stage.base.base))
            except InvalidArgument:
                names.append("")  # reported only if the stage is needed
        return names

    def resolve_base(self, stage: DockerfileStage) -> Vertex:
        """Return the vertex that a stage's FROM names.

        The order is: named context, earlier stage, scratch, image. Raises InvalidArgument for a
        blank name, and DirectoryAsBaseImage if the named context is a directory.
        """
        name = self._scope.expand(stage.base.base)
        if not name:
            raise InvalidArgument(f"base name ({stage.base.base}) should not be blank")
        named = self._named.find(name)
        if isinstance(named, ContextFiles):
            raise DirectoryAsBaseImage(name)
        if named is not None:
            return self._lower_named(named)
        earlier = self._file.find_earlier(name, stage.index)
        if earlier is not None:
            return self._result_vertices[earlier.index]
        if name == SCRATCH:
            return Vertex(ExistingState(), shows_result=False)
        platform = self._spec.platform
        if stage.base.platform:
            text = self._scope.expand(stage.base.platform)
            platform = parse_platform(text) if text else platform
        return self._get_image(name, platform)

    def _get_image(
        self, name: str, platform: Platform | None, *, is_from_flag: bool = False
    ) -> Vertex:
        """Return the image's shared vertex; `is_from_flag` means that --from names it."""
        key = f"{name} {platform or ''} {is_from_flag}"
        if key not in self._images:
            source = ImageSource(
                self._base_images,
                name,
                platform=platform,
                pull=self._spec.pull,
                is_from_flag=is_from_flag,
            )
            self._images[key] = Vertex(source, shows_result=False)
        return self._images[key]

    def _lower_named(self, named: NamedContext, *, include_all: bool = True) -> Vertex:
        """Return the vertex for a named build context: an image, files or a known state."""
        match named:
            case ContextImage():
                return self._get_image(named.reference, self._spec.platform)
            case ContextFiles():
                return Vertex(
                    ContextSource(named.context, include_all=include_all), shows_result=False
                )
            case _:
                return Vertex(ExistingState(named.state), shows_result=False)

    def resolve_source(self, name: str, before: int, *, triggered: bool) -> Vertex:
        """Return the vertex for `--from=name` in the stage `before`; for "", the build context.

        The order is: named context, earlier stage, image. With `triggered` (ONBUILD), a context
        includes all its files. Raises InvalidFromFlag for an invalid stage index.
        """
        if not name:
            return self._full_context if triggered else self._context
        named = self._named.find(name)
        if named is not None:
            return self._lower_named(named, include_all=triggered)
        earlier = self._file.find_source(name, before)
        if earlier is not None:
            return self._result_vertices[earlier.index]
        if name.isdecimal():
            raise InvalidFromFlag(name, "index out of bounds")
        return self._get_image(name, self._spec.platform, is_from_flag=True)
