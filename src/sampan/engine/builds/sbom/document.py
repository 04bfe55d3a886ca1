"""Packages as an SPDX 2.3 document, which is deterministic except for its creation time."""

import hashlib

from sampan.engine.builds.sbom.scan import ScannedPackages
from sampan.lib.go import gotime

_NO_ASSERTION = "NOASSERTION"
_ROOT_ID = "SPDXRef-DocumentRoot"


def make_document(name: str, scanned: ScannedPackages) -> dict[str, object]:
    """Return the SPDX document of the image whose id is `name`.

    It has a root package for the image, which contains one package, with its package URL, for each
    scanned one.
    """
    packages: list[dict[str, object]] = [
        {
            "SPDXID": _ROOT_ID,
            "name": scanned.title or name,
            "downloadLocation": _NO_ASSERTION,
            "filesAnalyzed": False,
            "primaryPackagePurpose": "CONTAINER",
        }
    ]
    relationships = [_make_relationship("SPDXRef-DOCUMENT", "DESCRIBES", _ROOT_ID)]
    for package in scanned.packages:
        purl = package.purl(scanned.distribution, scanned.release)
        suffix = hashlib.sha256(f"{purl}\0{package.source}".encode()).hexdigest()[:16]
        identifier = f"SPDXRef-Package-{package.kind}-{suffix}"
        packages.append(
            {
                "SPDXID": identifier,
                "name": package.name,
                "versionInfo": package.version,
                "downloadLocation": _NO_ASSERTION,
                "filesAnalyzed": False,
                "licenseConcluded": _NO_ASSERTION,
                "licenseDeclared": _NO_ASSERTION,
                "licenseComments": package.licence,
                "sourceInfo": f"found in /{package.source}",
                "externalRefs": [
                    {
                        "referenceCategory": "PACKAGE-MANAGER",
                        "referenceType": "purl",
                        "referenceLocator": purl,
                    }
                ],
            }
        )
        relationships.append(_make_relationship(_ROOT_ID, "CONTAINS", identifier))
    return {
        "spdxVersion": "SPDX-2.3",
        "dataLicense": "CC0-1.0",
        "SPDXID": "SPDXRef-DOCUMENT",
        "name": name,
        "documentNamespace": f"https://sampan.invalid/spdx/{name}",
        "creationInfo": {
            "created": gotime.format_ns(gotime.now_ns() // 10**9 * 10**9),
            "creators": ["Tool: sampan"],
        },
        "packages": packages,
        "relationships": relationships,
    }


def _make_relationship(element_id: str, kind: str, related_id: str) -> dict[str, str]:
    """Build an SPDX relationship of type `kind` from element `element_id` to `related_id`."""
    return {"spdxElementId": element_id, "relationshipType": kind, "relatedSpdxElement": related_id}
