"""Report a site's certificate, and explain why it is missing or isn't renewed.

Caddy has no API for this, so its storage and log are read. An internet-facing program writes both,
so symlinks can't escape the directory and reads are limited in size. All reads block.
"""

import os
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec
from cryptography import x509
from msgspec import Struct

from sampan.engine.domains.caddyfile import CERTIFICATE_LOG, STORAGE
from sampan.engine.domains.orders import OrderState
from sampan.engine.domains.settings import DomainSettings
from sampan.engine.domains.sites import DomainSite
from sampan.linux.beneath import open_regular_beneath

_MAX_READ_BYTES = 1 << 20
_INTERNAL_ISSUER = "local"  # its directory in the storage
_CANCELLED_ERROR = "context canceled"  # caused by a reload, after which Caddy orders again
_ACME_ERROR_PREFIX = "urn:ietf:params:acme:error:"
_CUSTOM_EXPIRY_WARNING = timedelta(days=14)
_OVERDUE_DIVISOR = 6  # Caddy renews in the last third of a lifetime; this is the last sixth
# ACME problem types (RFC 8555, 6.7), then Caddy's own messages. The first match wins.
_CAUSES = {
    "error:dns": "the domain has no address in DNS",
    "error:connection": "the domain doesn't point here, or a firewall blocks ports 80 and 443",
    "error:unauthorized": "the domain doesn't point here: another server answers",
    "error:tls": "the domain doesn't point here: another server answers",
    "error:caa": "a CAA record in DNS forbids this CA",
    "error:rateLimited": "the CA's rate limit was reached",
    "error:rejectedIdentifier": "the CA doesn't issue certificates for this domain",
    "x509:": "the CA's own certificate isn't trusted",
    "performing request": "the CA can't be reached",
}


class CertificateState(Struct, frozen=True):
    """`expires` is None without a certificate."""

    issuer: str = ""
    expires: datetime | None = None
    error: str = ""


class _LogEntry(Struct):
    ts: float = 0.0
    level: str = ""
    logger: str = ""
    msg: str = ""
    identifier: str = ""
    error: str = ""


class CertificateReader:
    """Reads certificate state from Caddy's directory. The log is read once, on creation."""

    def __init__(self, directory: Path, settings: DomainSettings) -> None:
        self._directory = directory
        self._settings = settings
        self._failed_at: dict[str, float] = {}  # when each domain's order last failed
        self._errors: dict[str, str] = {}
        self._challenge_errors: dict[str, str] = {}
        for line in self._read(CERTIFICATE_LOG).splitlines():
            with suppress(msgspec.DecodeError):  # a line that is being written
                self._record_log_entry(msgspec.json.decode(line, type=_LogEntry))

    def _record_log_entry(self, entry: _LogEntry) -> None:
        """Record a domain's failed order with its time, or clear the error after a success.

        Cancelled orders are ignored. A challenge's error replaces "no solvers available".
        """
        name = entry.identifier
        if entry.msg == "validating authorization":  # another kind of challenge may still pass
            self._challenge_errors[name] = entry.error
        elif _CANCELLED_ERROR in entry.error:
            return
        elif entry.level == "error" and entry.logger in {"tls.obtain", "tls.renew"}:
            has_no_cause = "no solvers available" in entry.error  # all challenges have failed
            self._errors[name] = (has_no_cause and self._challenge_errors.get(name)) or entry.error
            self._failed_at[name] = entry.ts
        elif entry.msg.endswith("successfully"):
            self._errors.pop(name, None)

    def find_order(self, name: str, loaded_at: float) -> OrderState | None:
        """Return the state of a domain's order, or None if it has a stored certificate.

        `loaded_at` is when Caddy last loaded the domain. An ACME problem in the log counts as a
        rejection by the CA.
        """
        if any(map(self._load, self._list_stored(name))):
            return None
        return OrderState(
            loaded_at,
            self._failed_at.get(name, 0),
            _ACME_ERROR_PREFIX in self._errors.get(name, ""),
        )

    def describe(self, name: str, site: DomainSite) -> CertificateState:
        """Return the issuer, expiry and any error of the site's longest-valid certificate.

        A custom certificate takes precedence. An order's error is dropped during the first half of
        the lifetime. Near the expiry, the error says that the file expires or the renewal is
        overdue. A `.ts.net` domain without a certificate is told to supply files.
        """
        custom_path = site.files.certificate if site.files else ""
        certificates = [
            certificate
            for certificate in map(
                self._load, [custom_path] if custom_path else self._list_stored(name)
            )
            if certificate
        ]
        error = "" if custom_path else explain_failure(self._errors.get(name, ""))
        if not certificates and name.endswith(".ts.net"):
            return CertificateState(
                error="Caddy leaves this domain's certificate to Tailscale: supply the certificate "
                "files"
            )
        if not certificates:
            return CertificateState(error=error)
        leaf = max(certificates, key=lambda certificate: certificate.not_valid_after_utc)
        expires = leaf.not_valid_after_utc
        remaining = expires - datetime.now(UTC)
        lifetime = expires - leaf.not_valid_before_utc
        if remaining > lifetime / 2:  # so the failure is older than this certificate
            error = ""
        elif custom_path and remaining < min(_CUSTOM_EXPIRY_WARNING, lifetime / _OVERDUE_DIVISOR):
            error = f"your certificate file is valid only until {expires:%Y-%m-%d}"
        elif remaining < lifetime / _OVERDUE_DIVISOR and not (
            error or self._settings.is_internal(name)
        ):
            error = f"its renewal is overdue: it is valid only until {expires:%Y-%m-%d}"
        return CertificateState(_get_issuer_name(leaf), expires, error)

    def _list_stored(self, name: str) -> list[str]:
        """Return the paths at which the current CA may have stored a certificate.

        The files may not exist. Returns [] if the storage can't be listed.
        """
        is_internal = self._settings.is_internal(name)
        issuer_name = (
            _INTERNAL_ISSUER if is_internal else self._settings.acme.removeprefix("https://")
        )
        with suppress(OSError):
            return [
                f"{STORAGE}/certificates/{issuer.name}/{name}/{name}.crt"
                for issuer in (self._directory / STORAGE / "certificates").iterdir()
                if _strip_to_alnum(issuer.name) == _strip_to_alnum(issuer_name)
            ]
        return []

    def _load(self, path: str) -> x509.Certificate | None:
        """Return the PEM certificate at a path in Caddy's directory; None if missing or invalid."""
        with suppress(ValueError):
            return x509.load_pem_x509_certificate(self._read(path))
        return None

    def _read(self, path: str) -> bytes:
        """Return the last MiB of one of Caddy's files, or empty bytes if it can't be read."""
        with (
            suppress(OSError),
            os.fdopen(open_regular_beneath(self._directory, path), "rb") as file,
        ):
            file.seek(max(os.fstat(file.fileno()).st_size - _MAX_READ_BYTES, 0))
            return file.read(_MAX_READ_BYTES)
        return b""


def _strip_to_alnum(text: str) -> str:
    """Return only letters and digits: Caddy names a directory after the CA's address."""
    return "".join(filter(str.isalnum, text.lower()))


def explain_failure(error: str) -> str:
    """Return the cause of an ACME failure in plain words, with the CA's message in parentheses.

    The message is cut at 300 characters, and stands alone if the cause is unknown.
    """
    cause = next((text for marker, text in _CAUSES.items() if marker in error), "")
    detail = " ".join(error.partition(" - ")[2].split() or error.split())[:300]
    return f"{cause} ({detail})" if cause else detail


def _get_issuer_name(leaf: x509.Certificate) -> str:
    """Return the issuer's organization, else its common name, else "unnamed CA"."""
    kinds = (x509.NameOID.ORGANIZATION_NAME, x509.NameOID.COMMON_NAME)
    names = (
        str(attribute.value)
        for kind in kinds
        for attribute in leaf.issuer.get_attributes_for_oid(kind)
    )
    return next(names, "unnamed CA")
