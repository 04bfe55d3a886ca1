"""TLS contexts for connections that the program opens."""

import ssl
from pathlib import Path


def make_client_context(ca: Path | str | None = None) -> ssl.SSLContext:
    """Return a context that verifies certificate and host name against `ca` or the system CAs.

    Python 3.13's strict X.509 verification is disabled, because it requires more of a CA than Go
    and OpenSSL's tools do. For example, a CA created by following Docker's manual has no key usage.

    Raises OSError, including ssl.SSLError.
    """
    context = ssl.create_default_context(cafile=ca or None)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
