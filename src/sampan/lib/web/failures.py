"""Describe failed HTTP requests with the messages of Go's net package, which users search for.

aiohttp's own messages contain the reprs of Python objects.
"""

import errno
import os
import ssl
from typing import Any

import aiohttp

_UNKNOWN_AUTHORITY_CODES = frozenset({2, 18, 19, 20, 21})  # X509_V_ERR_* of OpenSSL
_EXPIRED_CODES = frozenset({9, 10})


def describe_failure(error: Any) -> str:
    """Return why a request got no response (DNS, TCP, TLS, timeout), with Go's message."""
    if isinstance(error, aiohttp.ClientConnectorDNSError):
        return f"dial tcp: lookup {error.host}: no such host"
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return f"tls: failed to verify certificate: x509: {_describe_x509(error.certificate_error)}"
    if isinstance(error, aiohttp.ClientSSLError):
        cause = error.os_error
        if isinstance(cause, ssl.SSLError) and cause.reason == "WRONG_VERSION_NUMBER":
            return "http: server gave HTTP response to HTTPS client"
        return f"tls: {cause}"
    if isinstance(error, aiohttp.ClientConnectorError):
        via = "proxyconnect tcp: " if isinstance(error, aiohttp.ClientProxyConnectionError) else ""
        reason = _describe_os_error(error.os_error)
        return f"{via}dial tcp {error.host}:{error.port}: connect: {reason}"
    if isinstance(error, aiohttp.ServerTimeoutError | TimeoutError):
        return "net/http: request canceled (Client.Timeout exceeded while awaiting headers)"
    if isinstance(error, aiohttp.ServerDisconnectedError | aiohttp.ClientPayloadError):
        return "unexpected EOF"
    return _describe_other(error)


def _describe_other(error: BaseException) -> str:
    """Describe a proxy, OS or hostname error as Go would; otherwise return its text or type.

    Never includes a proxy's password.
    """
    if isinstance(error, aiohttp.ClientHttpProxyError):  # its own text has the proxy's password
        return f"proxyconnect: {error.status} {error.message}"
    if isinstance(error, OSError):
        return _describe_os_error(error)
    if isinstance(error, UnicodeError):  # the IDNA codec rejected the hostname
        return "dial tcp: lookup: no such host"
    return str(error) or type(error).__name__


def _describe_os_error(error: OSError) -> str:
    """Return the errno's message in lower case, or the error's text if it has no errno."""
    if error.errno == errno.ECONNRESET:
        return "connection reset by peer"
    return os.strerror(error.errno).lower() if error.errno else str(error)


def _describe_x509(error: Exception) -> str:
    """Describe a certificate error as Go's crypto/x509 does."""
    code = getattr(error, "verify_code", 0)
    if code in _UNKNOWN_AUTHORITY_CODES:
        return "certificate signed by unknown authority"
    if code in _EXPIRED_CODES:
        return "certificate has expired or is not yet valid"
    return str(getattr(error, "verify_message", "") or error)
