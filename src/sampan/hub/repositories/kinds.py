"""Classify manifests (image, Helm chart, signature, ...), with the command that fetches each. Pure.

The kind follows from the artifactType, else from the config's media type, else from the layers':
cosign's signatures have the config of an image. Attestations are distinguished by their predicates.
"""

from collections.abc import Iterable

from msgspec import Struct

from sampan.hub.retention.retention import find_subject_digest


class ArtifactKind(Struct, frozen=True):
    """An artifact kind; `name` is its machine-readable identifier.

    In `command`, {where} is the repository including its host, {reference} is a tag or digest, and
    {subject} is the digest of the image that the artifact is attached to.
    """

    name: str
    title: str
    command: str = "oras pull {where}{reference}"


IMAGE = ArtifactKind("image", "Image", "docker pull {where}{reference}")
HELM = ArtifactKind("helm", "Helm chart", "helm pull oci://{where} --version {version}")
WASM = ArtifactKind("wasm", "WASM module")
COMPOSE = ArtifactKind(
    "compose", "Compose project", "docker compose -f oci://{where}{reference} up"
)
PLUGIN = ArtifactKind("plugin", "Docker plugin", "docker plugin install {where}{reference}")
ARTIFACT = ArtifactKind("artifact", "Artifact")
SIGNATURE = ArtifactKind(
    "signature", "Signature", "cosign verify --key cosign.pub {where}@{subject}"
)  # only the user knows which key to use
NOTATION = ArtifactKind("signature", "Notation signature", "notation verify {where}@{subject}")
SBOM = ArtifactKind("sbom", "SBOM")
PROVENANCE = ArtifactKind(
    "provenance", "Provenance", "cosign download attestation {where}@{subject}"
)
ATTESTATION = ArtifactKind(
    "attestation", "Attestation", "cosign download attestation {where}@{subject}"
)

# BuildKit attestations are in the image index, where only buildx looks for them.
_INSPECT = "docker buildx imagetools inspect {where}{reference}"
_IN_INDEX = {
    SBOM: _INSPECT + " --format '{{{{ json .SBOM }}}}'",
    PROVENANCE: _INSPECT + " --format '{{{{ json .Provenance }}}}'",
}

# Media type prefixes, because most media types end in a version.
_TYPES = (
    ("application/vnd.cncf.helm.", HELM),
    ("application/vnd.wasm.", WASM),
    ("application/vnd.module.wasm.", WASM),
    ("application/wasm", WASM),
    ("application/vnd.docker.compose.", COMPOSE),
    ("application/vnd.docker.plugin.", PLUGIN),
    ("application/vnd.dev.cosign.simplesigning.", SIGNATURE),
    ("application/vnd.dev.cosign.artifact.sig.", SIGNATURE),
    ("application/vnd.dev.cosign.artifact.sbom.", SBOM),
    ("application/vnd.dev.cosign.artifact.att.", ATTESTATION),
    ("application/vnd.dev.sigstore.bundle", ATTESTATION),
    ("application/vnd.cncf.notary.signature", NOTATION),
    ("application/vnd.dsse.envelope.", ATTESTATION),
    ("application/vnd.in-toto+", ATTESTATION),
    ("application/vnd.cyclonedx", SBOM),
    ("application/vnd.syft", SBOM),
    ("application/spdx", SBOM),
    ("text/spdx", SBOM),
)
_PREDICATES = (
    ("https://spdx.dev/", SBOM),
    ("https://cyclonedx.org/", SBOM),
    ("https://slsa.dev/provenance", PROVENANCE),
    ("https://sigstore.dev/cosign/sign/", SIGNATURE),
)
_IMAGES = frozenset(
    {
        "application/vnd.oci.image.config.v1+json",
        "application/vnd.docker.container.image.v1+json",
    }
)
_SAY_NOTHING = _IMAGES | {
    "",
    "application/vnd.oci.empty.v1+json",
    "application/vnd.unknown.config.v1+json",
}
_SUFFIXES = {".sig": SIGNATURE, ".att": ATTESTATION, ".sbom": SBOM}


def is_told_by_layers(artifact_type: str) -> bool:
    """Return whether this artifact type is so general that the layers decide the kind."""
    return artifact_type in _SAY_NOTHING


def recognise(artifact_type: str, layers: Iterable[str] = (), *, tag: str = "") -> ArtifactKind:
    """Classify a manifest by its artifact type, its layers' media types, or its tag."""
    for media_type in (artifact_type, *layers):
        for start, kind in _TYPES:
            if media_type.startswith(start):
                return kind
    if find_subject_digest(tag) and (by_name := _SUFFIXES.get(tag[tag.find(".") :])):
        return by_name
    return IMAGE if artifact_type in _IMAGES else ARTIFACT


def refine(kind: ArtifactKind, predicate: str) -> ArtifactKind:
    """Narrow an attestation down to SBOM, provenance or signature by its predicate."""
    if kind is ATTESTATION:
        for start, stated in _PREDICATES:
            if predicate.startswith(start):
                return stated
    return kind


def format_pull_command(
    kind: ArtifactKind,
    where: str,
    *,
    tag: str = "",
    digest: str = "",
    subject: str = "",
    in_index: bool = False,
) -> str:
    """Return the command that fetches an artifact, by tag if it has one.

    With `in_index`, `tag` and `digest` refer to the index that contains the artifact.
    """
    wanted = _IN_INDEX.get(kind, _INSPECT) if in_index else kind.command
    if ("{version}" in wanted and not tag) or ("{subject}" in wanted and not subject):
        wanted = ARTIFACT.command
    return wanted.format(
        where=where,
        reference=f":{tag}" if tag else f"@{digest}" if digest else "",
        version=tag.replace("_", "+"),  # tags have no +, so Helm writes _
        subject=subject,
    )
