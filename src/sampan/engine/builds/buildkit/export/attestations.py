"""Attestations of an image: how it was made (provenance), and its packages (SBOM).

    attest:provenance = mode=min|max,builder-id=URL     SLSA provenance
                        version=v1|v0.2,filename=NAME,reproducible=true
    attest:sbom       =                                 SPDX, by the built-in scanner (sbom/)
    attest:sbom       = generator=IMAGE,NAME=VALUE      by that image (sbom_generator.py)

Both are in-toto statements about the image's manifest. Clients request provenance by default with
`inline-only`, meaning only if it has no cost. It has a cost in this engine, so provenance is
generated only on explicit request. This module does no I/O.
"""

from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import quote

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.go import gotime
from sampan.lib.go.gobool import BOOLEANS
from sampan.lib.web.url_secrets import redact_credentials
from sampan.oci.digest import Digest, get_hex
from sampan.oci.platform import Platform, host_platform
from sampan.oci.reference import Reference, parse_reference
from sampan.store.images import Image

_PROVENANCE_TYPE = "https://slsa.dev/provenance/"
SBOM_TYPE = "https://spdx.dev/Document"
_BUILD_TYPE = "https://github.com/moby/buildkit/blob/master/docs/attestations/slsa-definitions.md"
_V02_BUILD_TYPE = "https://mobyproject.org/buildkit@v1"  # in version 0.2
_PROVENANCE_OPTIONS = frozenset({"mode", "builder-id", "filename", "version", "reproducible"})
_SENSITIVE_PREFIXES = ("build-arg:", "label:", "context:")  # attributes that mode=min leaves out


class AttestationOptions(Struct, frozen=True):
    """The requested attestations.

    `provenance` is the provenance mode, or "" if disabled. `generator` is the image that generates
    the SBOM using `parameters`, or "" for the built-in scanner.
    """

    provenance: str = ""
    version: str = "v1"
    filename: str = "provenance.json"
    builder_id: str = ""
    is_reproducible: bool = False
    sbom: bool = False
    generator: str = ""
    parameters: Mapping[str, str] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return bool(self.provenance or self.sbom)


class GeneratedSbom(Struct, frozen=True):
    """An SPDX document that a generator wrote into the file `name`."""

    name: str
    predicate: object


class AttestationInputs(Struct, frozen=True, kw_only=True):
    """The details of one build that its attestations report.

    `bases` are its base images by name, `bases_by_platform` those of each of several platforms;
    `attributes` are the request's; `scans` are the generator's results by image id.
    """

    options: AttestationOptions = field(default_factory=AttestationOptions)
    bases: Mapping[str, Image]
    filename: str
    dockerfile_text: str
    attributes: Mapping[str, str] = field(default_factory=dict)
    started_ns: int
    bases_by_platform: Mapping[Platform, Mapping[str, Image]] = field(default_factory=dict)
    scans: Mapping[Digest, Sequence[GeneratedSbom]] = field(default_factory=dict)

    def for_platform(self, platform: Platform) -> "AttestationInputs":
        """Return a copy with the base images of one platform."""
        return replace(self, bases=self.bases_by_platform.get(platform, self.bases))


def parse_attestation_options(attributes: Mapping[str, str]) -> AttestationOptions:
    """Parse the `attest:` attributes, by type; skip `disabled` and `inline-only` ones.

    Raises Unsupported for an unknown type or option, and InvalidArgument for an invalid value.
    """
    result = AttestationOptions()
    for kind, text in attributes.items():
        options = dict(part.partition("=")[::2] for part in text.split(",") if part)
        options.pop("type", "")
        if options.pop("disabled", "") == "true" or options.pop("inline-only", "") == "true":
            continue
        match kind:
            case "provenance":
                result = _add_provenance(result, options)
            case "sbom":
                generator = options.pop("generator", "")
                if options and not generator:
                    name = next(iter(options))
                    text = f"{name} of SBOM attestations is not supported by the built-in scanner"
                    raise Unsupported(text)
                result = replace(result, sbom=True, generator=generator, parameters=options)
            case _:
                raise Unsupported(f"attestations of type {kind} are not supported by this engine")
    return result


def _add_provenance(attested: AttestationOptions, options: Mapping[str, str]) -> AttestationOptions:
    """Return `attested` with the checked options of a provenance attestation."""
    for name in options.keys() - _PROVENANCE_OPTIONS:
        raise Unsupported(f"{name} of provenance attestations is not supported by this engine")
    mode = options.get("mode", "") or "min"
    if mode not in {"min", "max"}:
        raise InvalidArgument(f"invalid mode {mode!r}")
    version = options.get("version", "") or attested.version
    if version not in {"v1", "v0.2"}:
        raise InvalidArgument(f"invalid provenance SLSA version: {version}")
    filename = options.get("filename", "") or attested.filename
    if "/" in filename or filename in {".", ".."}:
        raise InvalidArgument(f"invalid filename {filename!r} of a provenance attestation")
    reproducible = options.get("reproducible", "false")
    if reproducible not in BOOLEANS:
        raise InvalidArgument(f"invalid reproducible value: {reproducible}")
    return replace(
        attested,
        provenance=mode,
        version=version,
        filename=filename,
        builder_id=options.get("builder-id", ""),
        is_reproducible=BOOLEANS[reproducible],
    )


def make_statement(kind: str, predicate: object, subjects: Mapping[str, str]) -> bytes:
    """Return an in-toto statement as JSON; `subjects` are names with their sha256."""
    statement = {
        "_type": "https://in-toto.io/Statement/v1",
        "predicateType": kind,
        "subject": [{"name": name, "digest": {"sha256": hex_}} for name, hex_ in subjects.items()],
        "predicate": predicate,
    }
    return msgspec.json.encode(statement)


def make_subjects(image: Image, manifest: Digest, names: Sequence[Reference]) -> dict[str, str]:
    """Return an image's package URLs with its manifest's hex digest, as subjects of statements.

    An image without names has the single subject "_".
    """
    platform = quote(str(image.spec.platform), safe="")
    purls = [f"{_format_purl(name)}?platform={platform}" for name in names] or ["_"]
    return dict.fromkeys(purls, get_hex(manifest))


def make_provenance(
    inputs: AttestationInputs, *, reference: str, digests: Mapping[str, str]
) -> tuple[str, dict[str, object]]:
    """Return the type and the content of the SLSA provenance predicate, finished now.

    Credentials in attributes are redacted. Only `mode=max` includes build arguments, labels, named
    contexts and the Dockerfile. `digests` are those of the base images, by name, as registries know
    them.
    """
    is_max = inputs.options.provenance == "max"
    args = {
        name: redact_credentials(value)
        for name, value in inputs.attributes.items()
        if not name.startswith("attest:") and (is_max or not name.startswith(_SENSITIVE_PREFIXES))
    }
    metadata: dict[str, object] = {
        "invocationId": reference,
        "startedOn": gotime.format_ns(inputs.started_ns),
        "finishedOn": gotime.format_ns(gotime.now_ns()),
        "buildkit_completeness": {"request": is_max, "resolvedDependencies": False},
    }
    if is_max:
        source = {
            "filename": inputs.filename,
            "language": "Dockerfile",
            "data": inputs.dockerfile_text.encode("utf-8", "surrogateescape"),
        }
        metadata["buildkit_metadata"] = {"source": {"infos": [source]}}
    if inputs.options.is_reproducible:
        metadata["buildkit_reproducible"] = True
    locals_ = [{"name": name} for name in ("context", "dockerfile")]
    request = {"frontend": "dockerfile.v0", "args": args, "locals": locals_}
    dependencies = [
        _describe_base(name, image, digests.get(name, "")) for name, image in inputs.bases.items()
    ]
    builder = {"id": inputs.options.builder_id}
    platform = str(host_platform())
    kind = f"{_PROVENANCE_TYPE}{inputs.options.version}"
    if inputs.options.version == "v0.2":
        return kind, {
            "builder": builder,
            "buildType": _V02_BUILD_TYPE,
            "invocation": {
                "configSource": {"entryPoint": inputs.filename},
                "parameters": request,
                "environment": {"platform": platform},
            },
            "materials": dependencies,
            "metadata": _convert_to_v02(metadata),
        }
    return kind, {
        "buildDefinition": {
            "buildType": _BUILD_TYPE,
            "externalParameters": {"configSource": {"path": inputs.filename}, "request": request},
            "internalParameters": {"builderPlatform": platform},
            "resolvedDependencies": dependencies,
        },
        "runDetails": {"builder": builder, "metadata": metadata},
    }


def _convert_to_v02(metadata: Mapping[str, Any]) -> dict[str, object]:
    """Convert the metadata of provenance version 1 to version 0.2."""
    complete = metadata["buildkit_completeness"]
    return {
        "buildInvocationID": metadata["invocationId"],
        "buildStartedOn": metadata["startedOn"],
        "buildFinishedOn": metadata["finishedOn"],
        "completeness": {
            "parameters": complete["request"],
            "environment": True,
            "materials": complete["resolvedDependencies"],
        },
        "reproducible": metadata.get("buildkit_reproducible", False),
        f"{_V02_BUILD_TYPE}#metadata": metadata.get("buildkit_metadata", {}),
    }


def _describe_base(name: str, image: Image, digest: str) -> dict[str, object]:
    """Return a base image's `uri` (package URL) and `digest`, which defaults to the image's id."""
    platform = quote(str(image.spec.platform), safe="")
    base_digest = Digest(digest) if digest else image.id
    try:
        purl = _format_purl(parse_reference(name).with_default_tag())
    except InvalidArgument:  # FROM named an image id
        purl = f"pkg:docker/{get_hex(image.id)}"
    return {"uri": f"{purl}?platform={platform}", "digest": {"sha256": get_hex(base_digest)}}


def _format_purl(name: Reference) -> str:
    """Return `pkg:docker/NAME@VERSION`, where the version is the tag, digest or "latest"."""
    familiar = quote(name.familiar_name, safe="/")
    return f"pkg:docker/{familiar}@{name.tag or name.digest or 'latest'}"
