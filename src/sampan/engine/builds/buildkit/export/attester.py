"""The attestations of one build, made when its images have manifests, or its files are known."""

from collections.abc import Callable, Mapping, Sequence

import msgspec
from msgspec import Struct

from sampan.builder.results import ImageState
from sampan.engine.builds.buildkit.build_call import BuildResult
from sampan.engine.builds.buildkit.export.attestations import (
    SBOM_TYPE,
    AttestationInputs,
    make_provenance,
    make_statement,
    make_subjects,
)
from sampan.engine.builds.builds import Builds
from sampan.engine.builds.sbom.document import make_document
from sampan.engine.builds.sbom.scan import ScannedPackages, read_packages
from sampan.oci.digest import Digest
from sampan.oci.platform import Platform
from sampan.oci.reference import Reference
from sampan.store.images import Image, ImageStore
from sampan.store.index_writer import Attestation
from sampan.wire.buildkit.control import Exporter


class Attester(Struct, frozen=True):
    """Makes the attestations of the build `reference`; `packages` are by image id."""

    images: ImageStore
    inputs: AttestationInputs | None
    reference: str
    packages: Mapping[Digest, ScannedPackages]

    def attest(
        self, image: Image, manifest: Digest, names: Sequence[Reference], platform: Platform
    ) -> tuple[Attestation, ...]:
        """Return the attestations for an image's manifest and the requested `platform`. Blocks."""
        subjects = make_subjects(image, manifest, names)
        return tuple(
            Attestation(kind, make_statement(kind, predicate, subjects))
            for _, kind, predicate in self._list_predicates(image, platform)
        )

    def attest_files(
        self, image: Image, platform: Platform, files: Callable[[], Mapping[str, str]]
    ) -> dict[str, bytes]:
        """Return the statements about exported files, by file name. Blocks.

        `files` returns the files' sha256 by path; it is called only if there is a statement.
        """
        predicates = self._list_predicates(image, platform)
        subjects = files() if predicates else {}
        return {
            name: msgspec.json.format(make_statement(kind, predicate, subjects))
            for name, kind, predicate in predicates
        }

    def _list_predicates(self, image: Image, platform: Platform) -> list[tuple[str, str, object]]:
        """Return file name, type and content of each predicate: provenance, then the SBOMs."""
        predicates: list[tuple[str, str, object]] = []
        if self.inputs is not None and self.inputs.options.provenance:
            inputs = self.inputs.for_platform(platform)
            find_digest = self.images.root_manifests.find_for_image  # the image's registry digest
            digests = {name: find_digest(base.id) or "" for name, base in inputs.bases.items()}
            kind, predicate = make_provenance(inputs, reference=self.reference, digests=digests)
            predicates.append((inputs.options.filename, kind, predicate))
        if image.id in self.packages:
            document = make_document(image.id, self.packages[image.id])
            predicates.append(("sbom.spdx.json", SBOM_TYPE, document))
        if self.inputs is not None:
            scans = self.inputs.scans.get(image.id, ())
            predicates += [(scan.name, SBOM_TYPE, scan.predicate) for scan in scans]
        return predicates


async def make_attester(result: BuildResult, builds: Builds) -> Attester:
    """Return the build's attester; scan the images first if the built-in SBOM is requested."""
    inputs = result.attestation_inputs if result.attested else None
    packages = {}
    if inputs is not None and inputs.options.sbom and not inputs.options.generator:
        for image in result.images.values():
            async with builds.mount_readonly(ImageState(image)) as tree:
                packages[image.id] = await read_packages(tree, builds.workers)
    return Attester(builds.images, inputs, result.reference, packages)


class ExportCall(Struct, frozen=True):
    """A result with its attestations, for one exporter of the client in `session`."""

    result: BuildResult
    attester: Attester
    exporter: Exporter
    exporter_index: int
    session: str
