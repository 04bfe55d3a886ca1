"""Finds the real destination of a mount, which symlinks may lead elsewhere than its name says.

The runtime follows the links of the image and of earlier mounts. So does this module, in the same
order, without mounting anything. A volume's users can still change its links meanwhile; the runtime
keeps every mount inside the container in any case.
"""

import os
from collections.abc import Mapping
from pathlib import Path

from sampan.linux.beneath import follow_links

Parts = tuple[str, ...]


class MountDestinations:
    """A model of `rootfs` with the mounts added so far."""

    def __init__(self, rootfs: Path) -> None:
        self._sources: dict[Parts, str | None] = {(): str(rootfs)}

    def add(self, destination: str, source: str | None) -> str:
        """Add a mount (source None: an empty file system); return its real path in the
        container.
        """
        place = tuple(
            follow_links(destination, lambda found: _read_link(self._sources, tuple(found)))
        )
        self._sources[place] = source
        return "/" + "/".join(place)


def _read_link(sources: Mapping[Parts, str | None], place: Parts) -> str | None:
    """Return the target of the symlink at `place`; None for other files and mount points."""
    if place in sources:
        return None
    covered = next(length for length in range(len(place), -1, -1) if place[:length] in sources)
    source = sources[place[:covered]]
    if source is None:
        return None
    try:
        return os.readlink("/".join([source, *place[covered:]]))  # noqa: PTH115 - no Path needed
    except OSError:  # not a link, or not there
        return None
