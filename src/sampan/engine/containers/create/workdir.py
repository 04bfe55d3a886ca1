"""Create the working directory with the container, so that `cp` works before the start."""

import os
from collections.abc import Iterable
from pathlib import Path

from sampan.errors import InvalidArgument
from sampan.linux.beneath import make_dirs_beneath, open_beneath, resolve_beneath


def is_in_layers(layers: Iterable[Path], path: str) -> bool:
    """Return whether one of the layers has the directory, without mounting them."""
    flags = os.O_PATH | os.O_DIRECTORY
    for layer in layers:
        try:
            os.close(open_beneath(layer, path, flags))
        except OSError:
            continue
        return True
    return False


def ensure(rootfs: Path, path: str) -> None:
    """Create the directory if it is missing. Raises InvalidArgument if a file is in the way."""
    directory = resolve_beneath(rootfs, path)
    if directory.is_dir():
        return
    try:
        make_dirs_beneath(rootfs, path)
    except (FileExistsError, NotADirectoryError) as error:
        raise InvalidArgument(f"Cannot mkdir: {path} is not a directory") from error
