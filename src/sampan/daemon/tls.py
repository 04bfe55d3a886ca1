"""TLS configuration for the API's TCP sockets.

    --tls                     encrypted, anybody may connect
    --tlsverify               encrypted, for clients with a certificate that tlscacert signed
    neither                   plain: only on loopback addresses
    --tls=false               plain on any address: an explicit opt-out
    --tlsverify=false         as --tls, on any address

API access is equivalent to root, so a non-loopback address needs client certificates or one of the
two explicit opt-outs. Unix sockets never use TLS. Certificate files default to Docker's locations:
$DOCKER_CERT_PATH, or ~/.docker. A configuration reload rereads them (`Certificates`), but cannot
turn TLS on or off.
"""

import os
import ssl
from collections.abc import Iterable
from pathlib import Path

from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.listeners import is_loopback_host, split_address
from sampan.errors import InvalidArgument


class ApiExposed(InvalidArgument):
    """A TCP address would give root on this machine to everyone who can connect."""

    def __init__(self, address: str, *, encrypted: bool) -> None:
        missing = "without client certificates" if encrypted else "without TLS"
        opt_out_flag = "--tlsverify=false" if encrypted else "--tls=false"
        super().__init__(
            f"refusing to listen on tcp://{address} {missing}: everyone who can connect would be "
            "root on this machine. Use --tlsverify with --tlscacert, --tlscert and --tlskey, "
            f"listen on 127.0.0.1, or pass {opt_out_flag} if that is what you want"
        )


class InvalidTlsConfig(InvalidArgument):
    def __init__(self, reason: str) -> None:
        super().__init__(f"invalid TLS configuration: {reason}")


def check_exposure(config: DaemonConfig, addresses: Iterable[tuple[str, int]] = ()) -> None:
    """Raise ApiExposed if the API would be open to other machines without explicit consent.

    `addresses` are those of sockets that are bound already, such as systemd's.
    """
    encrypted = config.is_tls_enabled
    allowed = config.tls_verify is not None if encrypted else config.tls is False
    if allowed:
        return
    for host in config.hosts:
        scheme, _, rest = host.partition("://")
        if scheme == "tcp" and not is_loopback_host(split_address(rest)[0]):
            raise ApiExposed(rest, encrypted=encrypted)
    for address, port in addresses:
        if not is_loopback_host(address):
            raise ApiExposed(f"{address}:{port}", encrypted=encrypted)


class Certificates:
    """The TLS context for new connections; open connections keep theirs."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self._context = context

    def get_context(self) -> ssl.SSLContext:
        return self._context

    def reload(self, config: DaemonConfig) -> None:
        """Reload the certificates.

        On InvalidTlsConfig, the old certificates remain in use. A configuration without TLS is
        ignored. One that turns off client verification raises InvalidTlsConfig.
        """
        context = make_server_context(config)
        if context is None:
            return
        if self._context.verify_mode == ssl.CERT_REQUIRED and not config.tls_verify:
            raise InvalidTlsConfig(
                "turning tlsverify off needs a restart: everyone who can connect would be root "
                "on this machine"
            )
        self._context = context


def make_server_context(config: DaemonConfig) -> ssl.SSLContext | None:
    """Return the API's TLS context (TLS 1.2 or later), or None if TLS is off.

    Requires client certificates with `tlsverify`. Raises InvalidTlsConfig.
    """
    if not config.is_tls_enabled:
        return None
    directory = Path(os.environ.get("DOCKER_CERT_PATH") or Path.home() / ".docker")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION
    _load_key_pair(
        context,
        config.tls_cert or str(directory / "cert.pem"),
        config.tls_key or str(directory / "key.pem"),
    )
    if config.tls_verify:
        _require_client_certs(context, config.tls_ca or str(directory / "ca.pem"))
    return context


def _load_key_pair(context: ssl.SSLContext, certificate: str, key: str) -> None:
    """Load a certificate and its key from files, or raise InvalidTlsConfig."""
    try:
        context.load_cert_chain(
            _check_readable(certificate), _check_readable(key), password=_refuse_password
        )
    except (OSError, ValueError) as error:
        raise InvalidTlsConfig(
            f'could not load X509 key pair (cert: "{certificate}", key: "{key}"): '
            f"{_format_error(error)}"
        ) from error


def _require_client_certs(context: ssl.SSLContext, ca_path: str) -> None:
    """Require client certificates signed by the CA in the file `ca_path`.

    Raises InvalidTlsConfig.
    """
    context.verify_mode = ssl.CERT_REQUIRED
    try:
        context.load_verify_locations(_check_readable(ca_path))
    except OSError as error:
        raise InvalidTlsConfig(
            f'could not read CA certificate "{ca_path}": {_format_error(error)}'
        ) from error


def _check_readable(path: str) -> str:
    """Return `path` after opening it once: OpenSSL's error for a missing file doesn't name it."""
    with Path(path).open("rb"):
        return path


def _refuse_password() -> str:
    """Raise ValueError when OpenSSL asks for the password of an encrypted key."""
    raise ValueError("encrypted private keys are not supported")


def _format_error(error: Exception) -> str:
    """Return an error's text, in Go's `open FILE: reason` form for a file error."""
    if isinstance(error, OSError) and error.filename is not None:
        return f"open {error.filename}: {str(error.strerror).lower()}"
    return str(error)


def list_warnings(config: DaemonConfig) -> tuple[str, ...]:
    """Return a /info warning for each TCP host without TLS or without client certificates.

    Loopback addresses are included.
    """
    warnings = []
    for host in config.hosts:
        scheme, _, address = host.partition("://")
        if scheme == "tcp" and not config.is_tls_enabled:
            warnings.append(f"WARNING: API is accessible on http://{address} without encryption: ")
        elif scheme == "tcp" and not config.tls_verify:
            warnings.append(
                f"WARNING: API is accessible on https://{address} without client certificates: "
            )
    return tuple(text + "whoever can connect is root on this host" for text in warnings)
