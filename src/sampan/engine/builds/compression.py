"""The layer compression options of image exporters and build caches.

    compression=gzip|zstd|uncompressed      for new layers; existing layers are unchanged
    force-compression=true                  recompress existing layers too
    compression-level=N                     gzip 0 to 9, zstd 0 to 22

estargz and nydus are rejected. This module does no I/O.
"""

from collections.abc import Mapping

from sampan.errors import InvalidArgument
from sampan.lib.go.gobool import BOOLEANS
from sampan.store.trees.compress import LayerFormat
from sampan.store.trees.decompress import Compression

COMPRESSIONS = {
    "gzip": Compression.GZIP,
    "zstd": Compression.ZSTD,
    "uncompressed": Compression.PLAIN,
}
_MAX_LEVELS = {Compression.GZIP: 9, Compression.ZSTD: 22, Compression.PLAIN: 0}


class InvalidCompressionOptions(InvalidArgument):
    pass


def parse_compression_options(options: Mapping[str, str], *, is_oci: bool = True) -> LayerFormat:
    """Parse the compression options, with gzip as the default; `is_oci` selects OCI media types.

    Raises InvalidCompressionOptions.
    """
    name = options.get("compression", "gzip")
    compression = COMPRESSIONS.get(name)
    if compression is None:
        raise InvalidCompressionOptions(
            f"compression={name} is not supported: use one of {', '.join(COMPRESSIONS)}"
        )
    force = options.get("force-compression", "false") or "true"
    if force not in BOOLEANS:
        raise InvalidCompressionOptions(f"non-bool value specified for force-compression: {force}")
    return LayerFormat(
        compression,
        _parse_level(options.get("compression-level", ""), name, _MAX_LEVELS[compression]),
        force_compression=BOOLEANS[force],
        is_oci=is_oci,
    )


def _parse_level(text: str, name: str, max_level: int) -> int | None:
    """Parse a level from 0 to `max_level` for the compression `name`; "" gives None.

    Raises InvalidCompressionOptions.
    """
    if not text:
        return None
    if not text.isdecimal() or int(text) > max_level:
        raise InvalidCompressionOptions(
            f"compression-level={text}: {name} has levels from 0 to {max_level}"
        )
    return int(text)
