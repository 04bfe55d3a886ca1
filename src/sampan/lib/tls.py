"""TLS contexts for connections that the program opens."""

import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


def client_context(ca: Path | str | None = None) -> ssl.SSLContext:
    """Return a context that checks certificate and name, against `ca` or the machine's roots.

    Python 3.13 asks more of a CA than Go's programs and OpenSSL's own tools do. CAs made as
    Docker's manual says lack a key usage, for one: that strictness is switched off.

    Raises OSError, of which ssl.SSLError is one.
    """
    context = ssl.create_default_context(cafile=ca or None)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


@contextmanager
def skip_roots() -> Iterator[None]:
    """Keep TLS contexts made in the block from loading the machine's roots: they trust nobody.

    aiohttp makes two when it is loaded, for requests that name none: 30 ms and a megabyte each.
    """

    def read_nothing(self: ssl.SSLContext) -> None:
        """Replace the base class's method."""

    ssl.SSLContext.set_default_verify_paths = read_nothing  # type: ignore[method-assign]  # as meant
    try:
        yield
    finally:
        del ssl.SSLContext.set_default_verify_paths
