"""The annotations that clients request, and the document that each belongs in.

    annotation.NAME                        the manifest of each image
    annotation[linux/arm64].NAME           the manifest of one platform
    annotation-index.NAME                  the image index
    annotation-manifest-descriptor.NAME    an image's entry in the index, or in an OCI layout
    annotation-index-descriptor.NAME       the index's own entry in a layout

Pure.
"""

import re

from sampan.errors import InvalidArgument
from sampan.oci.platform import Platform
from sampan.wire.buildkit.control import Exporter

MANIFEST_LEVEL = "manifest"
INDEX_LEVEL = "index"
MANIFEST_DESCRIPTOR_LEVEL = "manifest-descriptor"
INDEX_DESCRIPTOR_LEVEL = "index-descriptor"
_ANNOTATION = re.compile(
    r"annotation(?:-(?P<level>(?:manifest|index)(?:-descriptor)?))?"
    r"(?:\[(?P<platform>[^]]*)\])?\.(?P<name>.+)",
    re.DOTALL,
)


class IndexAnnotationsUnsupported(InvalidArgument):
    def __init__(self) -> None:
        super().__init__("index annotations not supported for single platform export")


def is_annotation(name: str) -> bool:
    """Return whether an exporter attribute is an annotation."""
    return _ANNOTATION.fullmatch(name) is not None


def select_annotations(
    exporter: Exporter, level: str, platform: Platform | None = None
) -> dict[str, str]:
    """Return the annotations of one level by name; a `platform` omits other platforms' ones."""
    annotations = {}
    for name, value in exporter.Attrs.items():
        match = _ANNOTATION.fullmatch(name)
        if match is None or (match["level"] or MANIFEST_LEVEL) != level:
            continue
        if platform is None or match["platform"] in {None, str(platform)}:
            annotations[match["name"]] = value
    return annotations


def select_image_annotations(exporter: Exporter, level: str = MANIFEST_LEVEL) -> dict[str, str]:
    """Return the annotations of an image without an index.

    Raises IndexAnnotationsUnsupported if some need one.
    """
    if select_annotations(exporter, INDEX_LEVEL) or select_annotations(
        exporter, INDEX_DESCRIPTOR_LEVEL
    ):
        raise IndexAnnotationsUnsupported
    return select_annotations(exporter, level)
