"""The attestations of one build, made when its images have manifests, or its files are known."""

from collections.abc import Callable, Iterable, Mapping, Sequence

import msgspec

from sampan.builder.results import ImageState
from sampan.engine.builds.buildkit.export.attestations import (
    SBOM_TYPE,
    AttestationOptions,
    BuildFacts,
    make_provenance,
    make_statement,
    name_subjects,
)
from sampan.engine.builds.builds import Builds
from sampan.engine.builds.sbom.document import make_document
from sampan.engine.builds.sbom.scan import ScannedPackages, read_packages
from sampan.lib.concurrency.workers import Workers
from sampan.lib.dataclass import dataclass, field
from sampan.oci.digest import Digest
from sampan.oci.platform import Platform
from sampan.oci.reference import Reference
from sampan.store.images import Image, ImageStore
from sampan.store.index_writer import Attestation


@dataclass(frozen=True, slots=True, kw_only=True)
class Attester:
    """Makes the attestations of the build `reference`; `packages` are by image id."""

    facts: BuildFacts | None = None
    reference: str = ""
    packages: Mapping[Digest, ScannedPackages] = field(default_factory=dict)

    def attest(
        self,
        images: ImageStore,
        image: Image,
        manifest: Digest,
        names: Sequence[Reference],
        platform: Platform,
    ) -> tuple[Attestation, ...]:
        """Return the attestations about an image's manifest, for the requested `platform`.
        Blocks.
        """
        subjects = name_subjects(image, manifest, names)
        return tuple(
            Attestation(kind, make_statement(kind, one, subjects))
            for _, kind, one in self._list_predicates(images, image, platform)
        )

    def tell_of_files(
        self,
        images: ImageStore,
        image: Image,
        platform: Platform,
        files: Callable[[], Mapping[str, str]],
    ) -> dict[str, bytes]:
        """Return the statements about exported files, by file name. Blocks.

        `files` returns the files' sha256 by path; it is called only if there is a statement.
        """
        predicates = self._list_predicates(images, image, platform)
        subjects = files() if predicates else {}
        return {
            name: msgspec.json.format(make_statement(kind, one, subjects))
            for name, kind, one in predicates
        }

    def _list_predicates(
        self, images: ImageStore, image: Image, platform: Platform
    ) -> list[tuple[str, str, object]]:
        """Return file name, type and content of each predicate."""
        told: list[tuple[str, str, object]] = []
        if self.facts is not None and self.facts.attested.provenance:
            facts = self.facts.of_platform(platform)
            digests = {name: _find_digest(images, one) for name, one in facts.bases.items()}
            kind, predicate = make_provenance(facts, reference=self.reference, digests=digests)
            told.append((facts.attested.filename, kind, predicate))
        if image.id in self.packages:
            document = make_document(image.id, self.packages[image.id])
            told.append(("sbom.spdx.json", SBOM_TYPE, document))
        if self.facts is not None:
            scans = self.facts.scans.get(image.id, ())
            told += [(one.name, SBOM_TYPE, one.predicate) for one in scans]
        return told


async def make_attester(
    facts: BuildFacts | None,
    images: Iterable[Image],
    *,
    reference: str,
    builds: Builds,
    workers: Workers,
) -> Attester:
    """Return the build's attester; scan the images first if the built-in SBOM is wanted."""
    packages = {}
    attested = AttestationOptions() if facts is None else facts.attested
    for image in images if attested.sbom and not attested.generator else ():
        async with builds.files_of(ImageState(image)) as tree:
            packages[image.id] = await read_packages(tree, workers)
    return Attester(facts=facts, reference=reference, packages=packages)


def _find_digest(images: ImageStore, base: Image) -> str:
    """Return the digest by which a registry knows the image, or ""."""
    return images.tops.of_image(base.id) or ""
