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
    FILE_EXPORTERS,
    IMAGE_EXPORTERS,
    check_attributes,
    has_format,
    is_disabled,
    is_enabled,
)
from sampan.engine.builds.buildkit.export.delivery import ResultSender, make_exporter_response
from sampan.engine.builds.buildkit.export.files import FilesExporter
from sampan.engine.builds.buildkit.export.manifests import ResultWriter
from sampan.engine.builds.buildkit.export.names import plan_naming
from sampan.engine.builds.buildkit.vertices import VertexProgress, Vertices
from sampan.engine.builds.builds import Builds
from sampan.engine.images.tag import Tagger
from sampan.errors import Unsupported
from sampan.store.images import Image, NamedImage
from sampan.wire.buildkit.control import Exporter, SolveRequest

_VERTEX_TITLES = {
    "local": "exporting to client directory",
    "tar": "exporting to client tarball",
    "docker": "exporting to docker image format",
    "oci": "exporting to oci image format",
}


def list_exporters(request: SolveRequest) -> list[Exporter]:
    """Return the request's exporters, or else its deprecated single one, after checking them.

    Raises Unsupported, InvalidArgument.
    """
    exporters = list(request.Exporters)
    if not exporters and request.ExporterDeprecated:
        exporters = [Exporter(request.ExporterDeprecated, request.ExporterAttrsDeprecated)]
    for exporter in exporters:
        if exporter.Type not in IMAGE_EXPORTERS and exporter.Type not in _VERTEX_TITLES:
            raise Unsupported(f"exporter {exporter.Type!r} is not supported by this engine")
        check_attributes(exporter)
        if exporter.Type in IMAGE_EXPORTERS:
            plan_naming(exporter)
    return exporters


class ResultExporter(ResultWriter, kw_only=True):
    """Runs the exporters of a build, and shows their progress."""

    tagger: Tagger
    builds: Builds
    files: FilesExporter
    sender: ResultSender

    async def export(
        self,
        result: BuildResult,
        exporters: Sequence[Exporter],
        *,
        session: str,
        vertices: Vertices,
    ) -> Mapping[str, str]:
        """Run each exporter in its own progress vertex, and return the merged response.

        For a single image, both digest keys default to the image's id. Raises the failures of the
        registry or the client.
        """
        attester = await make_attester(result, self.builds)
        response: dict[str, str] = {}
        if exporters and not result.is_index:
            image_id = str(result.image.id)
            response = dict.fromkeys(
                ("containerimage.digest", "containerimage.config.digest"), image_id
            )
        for number, exporter in enumerate(exporters):
            call = ExportCall(result, attester, exporter, number, session)
            with vertices.start_vertex(
                _VERTEX_TITLES.get(exporter.Type, "exporting to image")
            ) as vertex:
                if exporter.Type in FILE_EXPORTERS:
                    await self.files.send(call)
                elif exporter.Type in IMAGE_EXPORTERS:
                    response |= await self._export_to_store(call, vertex)
                else:  # an archive or a layout, which gets no name here
                    with self.leases.hold() as lease:
                        published = await self.workers.run(self.write, call, lease)
                        response |= await self.sender.send(published, call)
        return response

    async def _export_to_store(self, call: ExportCall, vertex: VertexProgress) -> dict[str, str]:
        """Tag the image, publish its events, push it if requested, and return the response.

        An image without tags is exempt from cache prunes, unless `store=false`. A manifest is
        written only if an index, a digest or a layer format needs it.
        """
        result = call.result
        exporter = call.exporter
        vertex.update_status("exporting layers", done=True)
        naming = plan_naming(exporter)
        response = {}
        for image in result.images.values():
            self.builds.publish_created(image)
            if not (naming.tags or is_disabled(exporter, "store")):
                await self.builds.keep_result(image.id)
        with self.leases.hold() as lease:
            if result.is_index or naming.needs_digest or (naming.tags and has_format(exporter)):
                published = await self.workers.run(self.write, call, lease, naming)
                kind = "manifest list" if result.is_index else "manifest"
                vertex.update_status(f"exporting {kind} {published.descriptor.digest}", done=True)
                response = make_exporter_response(published.descriptor)
                named_image = published.named_image
            else:
                vertex.update_status(f"writing image {result.image.id}", done=True)
                named_image = NamedImage(await self._annotate(result.image, exporter))
            for name in naming.tags:
                if named_image.root_digest is None:
                    await self.tagger.apply_tag(named_image.image, name)
                else:
                    self.builds.events.publish_named("tag", named_image.image, name.familiar)
                vertex.update_status(f"naming to {name}", done=True)
            response |= await self.sender.push(named_image, naming.pushes, call, vertex)
        return response | ({"image.name": naming.response_names} if naming.response_names else {})

    async def _annotate(self, image: Image, exporter: Exporter) -> Image:
        """Give the image the exporter's annotations, and an OCI manifest if requested."""
        annotate = partial(self.annotate, oci=is_enabled(exporter, "oci-mediatypes"))
        return await self.workers.run(annotate, image, select_image_annotations(exporter))
