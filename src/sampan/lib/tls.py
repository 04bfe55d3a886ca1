"""TLS contexts for connections that the program opens."""

import importlib
import os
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


def import_aiohttp_without_cas() -> None:
    """Import aiohttp without letting it parse the system's CA bundle, which it would do twice.

    The program must then pass its own context for each TLS request. Call this before starting
    threads, because it changes the environment temporarily.
    """
    configured = os.environ.get("SSL_CERT_FILE")
    os.environ["SSL_CERT_FILE"] = os.devnull
    try:
        importlib.import_module("aiohttp")
    finally:
        if configured is None:
            del os.environ["SSL_CERT_FILE"]
        else:
            os.environ["SSL_CERT_FILE"] = configured
