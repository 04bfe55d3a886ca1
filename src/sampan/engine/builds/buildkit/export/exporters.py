"""Exports a build's result.

    moby, image    names in the store (names.py); with push=true in their registries too
    local, tar     its files, for the client (files.py)
    docker, oci    the image, as an archive or a directory on the client (delivery.py)

Without an exporter, the result remains in the build cache. The response uses BuildKit's keys, from
which clients read the image id. With SOURCE_DATE_EPOCH, file times are clamped to the epoch.
"""

from collections.abc import Mapping, Sequence
from functools import partial

from sampan.engine.builds.buildkit.build_call import BuildResult
from sampan.engine.builds.buildkit.export.annotations import select_image_annotations
from sampan.engine.builds.buildkit.export.attester import ExportCall, make_attester
from sampan.engine.builds.buildkit.export.attributes import (
    FILES,
    TO_STORE,
    check_attributes,
    has_form,
    is_off,
    is_on,
)
from sampan.engine.builds.buildkit.export.delivery import Deliverer, make_answer
from sampan.engine.builds.buildkit.export.files import FilesExporter
from sampan.engine.builds.buildkit.export.manifests import ResultWriter
from sampan.engine.builds.buildkit.export.names import plan_naming
from sampan.engine.builds.buildkit.vertices import VertexProgress, Vertices
from sampan.engine.builds.builds import Builds
from sampan.engine.images.tag import Tagger
from sampan.errors import Unsupported
from sampan.store.images import Image, NamedImage
from sampan.wire.buildkit.control import Exporter, SolveRequest

_TITLES = {
    "local": "exporting to client directory",
    "tar": "exporting to client tarball",
    "docker": "exporting to docker image format",
    "oci": "exporting to oci image format",
}


def list_exporters(request: SolveRequest) -> list[Exporter]:
    """Return the request's exporters, checked. Raises Unsupported, InvalidArgument."""
    exporters = list(request.Exporters)
    if not exporters and request.ExporterDeprecated:
        exporters = [Exporter(request.ExporterDeprecated, request.ExporterAttrsDeprecated)]
    for exporter in exporters:
        if exporter.Type not in TO_STORE and exporter.Type not in _TITLES:
            raise Unsupported(f"exporter {exporter.Type!r} is not supported by this engine")
        check_attributes(exporter)
        if exporter.Type in TO_STORE:
            plan_naming(exporter)
    return exporters


class ResultExporter(ResultWriter, kw_only=True):
    """Runs the exporters of a build, and shows their progress."""

    tagger: Tagger
    builds: Builds
    files: FilesExporter
    deliverer: Deliverer

    async def export(
        self,
        result: BuildResult,
        exporters: Sequence[Exporter],
        *,
        session: str,
        vertices: Vertices,
    ) -> Mapping[str, str]:
        """Run each exporter, and return the response for the client.

        Raises the failures of the registry or the client.
        """
        evidence = await make_attester(result, self.builds)
        answer: dict[str, str] = {}
        if exporters and not result.is_index:
            identifier = str(result.image.id)
            answer = dict.fromkeys(
                ("containerimage.digest", "containerimage.config.digest"), identifier
            )
        for number, exporter in enumerate(exporters):
            call = ExportCall(result, evidence, exporter, number, session)
            with vertices.begin(_TITLES.get(exporter.Type, "exporting to image")) as vertex:
                if exporter.Type in FILES:
                    await self.files.send(call)
                elif exporter.Type in TO_STORE:
                    answer |= await self._store(call, vertex)
                else:  # an archive or a layout, which gets no name here
                    with self.leases.hold() as lease:
                        published = await self.workers.run(self.write, call, lease)
                        answer |= await self.deliverer.send(published, call)
        return answer

    async def _store(self, call: ExportCall, vertex: VertexProgress) -> dict[str, str]:
        """Tag the image, publish its events, push it if requested, and return the response."""
        result = call.result
        exporter = call.exporter
        vertex.status("exporting layers", done=True)
        naming = plan_naming(exporter)
        answer = {}
        for image in result.images.values():
            self.builds.tell_of(image)
            if not (naming.tags or is_off(exporter, "store")):
                await self.builds.keep_result(image.id)
        with self.leases.hold() as lease:
            if result.is_index or naming.goes_by_digest or (naming.tags and has_form(exporter)):
                published = await self.workers.run(self.write, call, lease, naming)
                kind = "manifest list" if result.is_index else "manifest"
                vertex.status(f"exporting {kind} {published.top.digest}", done=True)
                answer, named_image = make_answer(published.top), published.found
            else:
                vertex.status(f"writing image {result.image.id}", done=True)
                named_image = NamedImage(await self._describe(result.image, exporter))
            for name in naming.tags:
                if named_image.top is None:
                    await self.tagger.give_name(named_image.image, name)
                else:
                    self.builds.events.named("tag", named_image.image, name.familiar)
                vertex.status(f"naming to {name}", done=True)
            answer |= await self.deliverer.push(named_image, naming.pushes, call, vertex)
        return answer | ({"image.name": naming.told} if naming.told else {})

    async def _describe(self, image: Image, exporter: Exporter) -> Image:
        """Give the image the exporter's annotations, and an OCI manifest if requested."""
        describe = partial(self.describe, oci=is_on(exporter, "oci-mediatypes"))
        return await self.workers.run(describe, image, select_image_annotations(exporter))
