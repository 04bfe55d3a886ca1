"""Validation of exporter attributes.

An unsupported attribute that would affect the output fails the build before it starts; otherwise
missing annotations or the wrong compression would be noticed only after the push. Unknown
attributes also fail, because they may be misspelled. See annotations.py for annotations.
"""

from collections.abc import Mapping

from sampan.engine.builds.buildkit.export.annotations import is_annotation
from sampan.engine.builds.compression import COMPRESSIONS, parse_form
from sampan.errors import Unsupported
from sampan.lib.go.gobool import BOOLEANS
from sampan.store.trees.compress import Form
from sampan.wire.buildkit.control import Exporter

TO_STORE = frozenset({"moby", "image"})
ARCHIVES = frozenset({"docker", "oci"})
FILES = frozenset({"local", "tar"})
_FALSE = frozenset(word for word, on in BOOLEANS.items() if not on)
_TRUE = frozenset({"", *BOOLEANS}) - _FALSE  # an attribute without a value is true
_SWITCH = _TRUE | _FALSE

_NONE: frozenset[str] = frozenset()

# Output format attributes; see parse_exporter_form.
_FORMS: Mapping[str, frozenset[str] | None] = {
    "oci-mediatypes": _SWITCH,
    "compression": frozenset(COMPRESSIONS),
    "compression-level": None,
    "force-compression": _SWITCH,
}

# The supported values of each attribute; None allows any value.
_ALLOWED: Mapping[frozenset[str], Mapping[str, frozenset[str] | None]] = {
    TO_STORE: {
        "name": None,
        "load": _SWITCH,  # the engine has the image anyway
        "push": _SWITCH,
        "push-by-digest": _SWITCH,
        "name-canonical": _SWITCH,
        "unpack": _SWITCH,  # the result is unpacked as it is built
        "store": _SWITCH,
        **_FORMS,
        "dangling-name-prefix": None,
        "danging-name-empty-only": _SWITCH,  # BuildKit's own spelling
        "oci-artifact": _SWITCH,
        "attestation-inline": _SWITCH,
        "prefer-image-digest": _SWITCH,  # for the client itself: which digest it shows as the id
        "prefer-nondist-layers": _FALSE,
        "rewrite-timestamp": _SWITCH,  # builds with an epoch always do
        "registry.insecure": _SWITCH,
    },
    ARCHIVES: {
        "name": None,
        "tar": _SWITCH,
        **_FORMS,
        "oci-artifact": _SWITCH,
        "attestation-inline": _FALSE,
        "prefer-nondist-layers": _FALSE,
        "rewrite-timestamp": _SWITCH,
    },
    FILES: {
        "name": None,
        "platform-split": _SWITCH,
        "attestation-prefix": None,
        "mode": frozenset({"", "copy", "delete"}),
    },
}


class AttributeUnsupported(Unsupported):
    def __init__(self, exporter: Exporter, name: str) -> None:
        value = exporter.Attrs[name]
        shown = f"{name}={value}" if value else name
        super().__init__(f"{shown} of exporter {exporter.Type} is not supported")


def check_attributes(exporter: Exporter) -> None:
    """Check that the exporter's type supports each attribute and value.

    Raises AttributeUnsupported.
    """
    allowed = next(known for kinds, known in _ALLOWED.items() if exporter.Type in kinds)
    for name, value in exporter.Attrs.items():
        if is_annotation(name) and exporter.Type not in FILES:
            continue
        values = allowed.get(name, _NONE)
        if values is not None and value not in values:
            raise AttributeUnsupported(exporter, name)
    if exporter.Type not in FILES:
        parse_exporter_form(exporter)


def parse_exporter_form(exporter: Exporter) -> Form:
    """Return the requested compression and media types.

    Raises BadForm for incompatible values.
    """
    is_oci = "oci-mediatypes" not in exporter.Attrs or is_on(exporter, "oci-mediatypes")
    return parse_form(exporter.Attrs, is_oci=is_oci)


def has_form(exporter: Exporter) -> bool:
    """Return whether the client requests a compression or media types."""
    return any(name in exporter.Attrs for name in _FORMS)


def is_on(exporter: Exporter, name: str) -> bool:
    """Return whether a boolean attribute is set to true, or is set without a value."""
    return name in exporter.Attrs and exporter.Attrs[name] in _TRUE


def is_off(exporter: Exporter, name: str) -> bool:
    """Return whether a boolean attribute is explicitly set to false."""
    return exporter.Attrs.get(name) in _FALSE
