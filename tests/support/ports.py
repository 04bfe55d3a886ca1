"""Choose ports for the servers of tests."""

import itertools
import random
import socket

# The kernel and the engines give out higher ones, and might take one before its server listens.
_PORTS = range(20000, 27000)
_NEXT = itertools.cycle(random.SystemRandom().sample(_PORTS, len(_PORTS)))


def find_free_port(*offsets: int) -> int:
    """Return another free port each time. The ports at `offsets` from it are free too."""
    while True:
        port = next(_NEXT)
        if all(is_free(port + offset) for offset in (0, *offsets)):
            return port


def is_free(port: int) -> bool:
    try:
        socket.create_server(("", port)).close()
    except OSError:
        return False
    return True
