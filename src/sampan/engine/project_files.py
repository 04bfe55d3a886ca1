"""Facts about files, from which a Compose client decides what to send and what to replace.

The client may be on another machine, so it asks which paths exist here. It also compares its
secrets and configs with the copies in the containers.
"""

import hashlib
import os
from collections.abc import Sequence

from sampan.engine.containers.io import injected
from sampan.engine.containers.verb import ContainerVerb
from sampan.wire.codec import Wire


class FileFacts(Wire, frozen=True, kw_only=True):
    """`Absent` paths are missing or empty folders. `Copies` has the SHA-256 of each injected
    file, by container and path; a file that isn't listed is unknown.
    """

    Absent: list[str]
    Copies: dict[str, dict[str, str]]


async def describe_files(
    verb: ContainerVerb, paths: Sequence[str], containers: Sequence[str]
) -> FileFacts:
    """Return the facts about these paths, and about those of the containers that exist."""
    homes = {
        text: verb.paths.home(container.id)
        for text in containers
        if (container := verb.registry.find(text))
    }

    def read() -> FileFacts:
        copies = {}
        for text, home in homes.items():
            files = injected.read_files(home)
            copies[text] = {file.Path: hashlib.sha256(file.Content).hexdigest() for file in files}
        return FileFacts(Absent=list(filter(_is_absent, paths)), Copies=copies)

    return await verb.workers.run(read)


def _is_absent(path: str) -> bool:
    """Return whether a path is known to be missing, or an empty folder as `-v` makes them."""
    try:
        with os.scandir(path) as entries:
            return next(entries, None) is None
    except FileNotFoundError:
        return True
    except (OSError, ValueError):  # a file, or something that the engine may not look at
        return False
