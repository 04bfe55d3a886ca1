"""Validation of exporter attributes.

An unsupported attribute that would affect the output fails the build before it starts; otherwise
missing annotations or the wrong compression would be noticed only after the push. Unknown
attributes also fail, because they may be misspelled. See annotations.py for annotations.
"""

from collections.abc import Mapping

from sampan.engine.builds.buildkit.export.annotations import is_annotation
from sampan.engine.builds.compression import COMPRESSIONS, parse_compression_options
from sampan.errors import Unsupported
from sampan.lib.go.gobool import BOOLEANS
from sampan.store.trees.compress import LayerFormat
from sampan.wire.buildkit.control import Exporter

IMAGE_EXPORTERS = frozenset({"moby", "image"})
ARCHIVE_EXPORTERS = frozenset({"docker", "oci"})
FILE_EXPORTERS = frozenset({"local", "tar"})
_FALSE = frozenset(word for word, on in BOOLEANS.items() if not on)
_TRUE = frozenset({"", *BOOLEANS}) - _FALSE  # an attribute without a value is true
_BOOLEAN = _TRUE | _FALSE

_NO_VALUES: frozenset[str] = frozenset()

# Output format attributes; see parse_exporter_format.
_FORMAT_ATTRIBUTES: Mapping[str, frozenset[str] | None] = {
    "oci-mediatypes": _BOOLEAN,
    "compression": frozenset(COMPRESSIONS),
    "compression-level": None,
    "force-compression": _BOOLEAN,
}

# The supported values of each attribute; None allows any value.
_ALLOWED: Mapping[frozenset[str], Mapping[str, frozenset[str] | None]] = {
    IMAGE_EXPORTERS: {
        "name": None,
        "load": _BOOLEAN,  # the engine has the image anyway
        "push": _BOOLEAN,
        "push-by-digest": _BOOLEAN,
        "name-canonical": _BOOLEAN,
        "unpack": _BOOLEAN,  # the result is unpacked as it is built
        "store": _BOOLEAN,
        **_FORMAT_ATTRIBUTES,
        "dangling-name-prefix": None,
        "danging-name-empty-only": _BOOLEAN,  # BuildKit's own spelling
        "oci-artifact": _BOOLEAN,
        "attestation-inline": _BOOLEAN,
        "prefer-image-digest": _BOOLEAN,  # for the client itself: which digest it shows as the id
        "prefer-nondist-layers": _FALSE,
        "rewrite-timestamp": _BOOLEAN,  # builds with an epoch always do
        "registry.insecure": _BOOLEAN,
    },
    ARCHIVE_EXPORTERS: {
        "name": None,
        "tar": _BOOLEAN,
        **_FORMAT_ATTRIBUTES,
        "oci-artifact": _BOOLEAN,
        "attestation-inline": _FALSE,
        "prefer-nondist-layers": _FALSE,
        "rewrite-timestamp": _BOOLEAN,
    },
    FILE_EXPORTERS: {
        "name": None,
        "platform-split": _BOOLEAN,
        "attestation-prefix": None,
        "mode": frozenset({"", "copy", "delete"}),
    },
}


class AttributeUnsupported(Unsupported):
    def __init__(self, exporter: Exporter, name: str) -> None:
        value = exporter.Attrs[name]
        attribute = f"{name}={value}" if value else name
        super().__init__(f"{attribute} of exporter {exporter.Type} is not supported")


def check_attributes(exporter: Exporter) -> None:
    """Check that the exporter's type supports each attribute and value.

    Annotations are allowed except for `local` and `tar`. Raises AttributeUnsupported, and
    InvalidCompressionOptions.
    """
    allowed = next(attributes for kinds, attributes in _ALLOWED.items() if exporter.Type in kinds)
    for name, value in exporter.Attrs.items():
        if is_annotation(name) and exporter.Type not in FILE_EXPORTERS:
            continue
        values = allowed.get(name, _NO_VALUES)
        if values is not None and value not in values:
            raise AttributeUnsupported(exporter, name)
    if exporter.Type not in FILE_EXPORTERS:
        parse_exporter_format(exporter)


def parse_exporter_format(exporter: Exporter) -> LayerFormat:
    """Return the requested compression and media types, which are OCI's by default.

    Raises InvalidCompressionOptions for incompatible values.
    """
    is_oci = "oci-mediatypes" not in exporter.Attrs or is_enabled(exporter, "oci-mediatypes")
    return parse_compression_options(exporter.Attrs, is_oci=is_oci)


def has_format(exporter: Exporter) -> bool:
    """Return whether the client requests a compression or media types."""
    return any(name in exporter.Attrs for name in _FORMAT_ATTRIBUTES)


def is_enabled(exporter: Exporter, name: str) -> bool:
    """Return whether a boolean attribute is set to true, or is set without a value."""
    return name in exporter.Attrs and exporter.Attrs[name] in _TRUE


def is_disabled(exporter: Exporter, name: str) -> bool:
    """Return whether a boolean attribute is explicitly set to false."""
    return exporter.Attrs.get(name) in _FALSE
