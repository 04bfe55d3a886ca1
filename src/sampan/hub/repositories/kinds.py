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
_INSPECT_COMMAND = "docker buildx imagetools inspect {where}{reference}"
_IN_INDEX_COMMANDS = {
    SBOM: _INSPECT_COMMAND + " --format '{{{{ json .SBOM }}}}'",
    PROVENANCE: _INSPECT_COMMAND + " --format '{{{{ json .Provenance }}}}'",
}

# Media type prefixes, because most media types end in a version.
_KIND_BY_MEDIA_TYPE = (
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
_KIND_BY_PREDICATE = (
    ("https://spdx.dev/", SBOM),
    ("https://cyclonedx.org/", SBOM),
    ("https://slsa.dev/provenance", PROVENANCE),
    ("https://sigstore.dev/cosign/sign/", SIGNATURE),
)
_IMAGE_CONFIG_TYPES = frozenset(
    {
        "application/vnd.oci.image.config.v1+json",
        "application/vnd.docker.container.image.v1+json",
    }
)
_GENERIC_TYPES = _IMAGE_CONFIG_TYPES | {
    "",
    "application/vnd.oci.empty.v1+json",
    "application/vnd.unknown.config.v1+json",
}
_KIND_BY_TAG_SUFFIX = {".sig": SIGNATURE, ".att": ATTESTATION, ".sbom": SBOM}


def is_generic_type(artifact_type: str) -> bool:
    """Return whether this artifact type is so general that the layers decide the kind."""
    return artifact_type in _GENERIC_TYPES


def classify(artifact_type: str, layers: Iterable[str] = (), *, tag: str = "") -> ArtifactKind:
    """Classify a manifest by its artifact type, else its layers' media types, else a cosign tag.

    If none is recognised, returns IMAGE for an image config type and otherwise ARTIFACT.
    """
    for media_type in (artifact_type, *layers):
        for prefix, kind in _KIND_BY_MEDIA_TYPE:
            if media_type.startswith(prefix):
                return kind
    if find_subject_digest(tag) and (by_name := _KIND_BY_TAG_SUFFIX.get(tag[tag.find(".") :])):
        return by_name
    return IMAGE if artifact_type in _IMAGE_CONFIG_TYPES else ARTIFACT


def refine(kind: ArtifactKind, predicate: str) -> ArtifactKind:
    """Narrow an attestation down to SBOM, provenance or signature by its predicate."""
    if kind is ATTESTATION:
        for prefix, refined in _KIND_BY_PREDICATE:
            if predicate.startswith(prefix):
                return refined
    return kind


def format_pull_command(
    kind: ArtifactKind,
    repository: str,
    *,
    tag: str = "",
    digest: str = "",
    subject: str = "",
    in_index: bool = False,
) -> str:
    """Return the command that fetches an artifact, by tag if it has one.

    With `in_index`, `tag` and `digest` refer to the index that contains the artifact, and the
    command is `imagetools inspect`. Falls back to `oras pull` if the kind's command needs a tag or
    subject that is missing.
    """
    template = _IN_INDEX_COMMANDS.get(kind, _INSPECT_COMMAND) if in_index else kind.command
    if ("{version}" in template and not tag) or ("{subject}" in template and not subject):
        template = ARTIFACT.command
    return template.format(
        where=repository,
        reference=f":{tag}" if tag else f"@{digest}" if digest else "",
        version=tag.replace("_", "+"),  # tags have no +, so Helm writes _
        subject=subject,
    )
