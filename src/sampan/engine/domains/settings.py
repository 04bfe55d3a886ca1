"""The daemon's setting `domains`."""

import re
from collections.abc import Mapping
from ipaddress import ip_network

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.wire.extensions.domain_names import is_internal_domain

INTERNAL_CA = "internal"
# Set explicitly, or Caddy would try a second CA, whose error hides that of the first CA.
LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"
_PRIVATE_RANGES = "private_ranges"
# Values become tokens of a Caddyfile: no spaces, quotes or braces.
_FORMATS = {
    "email": (r"[\w.+=-]+@[\w.-]+", "an email address"),
    "acme": (
        rf"{INTERNAL_CA}|https://[\w.:/%~@+=\[\]-]+",
        f"an https:// address, or {INTERNAL_CA}",
    ),
    "acme-root": (r"/.*", "the absolute path of a certificate"),
    "folder": (r"/.*", "an absolute path"),
    "trusted-proxies": (
        r"[\w.:/,\s]+",
        f"comma-separated addresses and networks, or {_PRIVATE_RANGES}",
    ),
}


class DomainSettings(Struct, frozen=True):
    """`acme_root` signs the ACME server's certificate; `folder` has the administrator's files."""

    email: str = ""
    acme: str = LETS_ENCRYPT
    acme_root: str = ""
    # The directory of the administrator's files; named after the setting's key.
    folder: str = ""
    trusted_proxies: str = ""  # space-separated networks

    def is_internal(self, name: str) -> bool:
        """Return whether Caddy's own CA issues the domain's certificate.

        It does with `acme=internal`, and for .localhost, .internal, .local and .home.arpa.
        """
        return self.acme == INTERNAL_CA or is_internal_domain(name)


def parse_settings(setting: Mapping[str, str], directory: str = "") -> DomainSettings:
    """Parse the setting; empty values mean the default, and `directory` is that of `folder`.

    Raises InvalidArgument for an unknown key or a malformed value.
    """
    for key, text in setting.items():
        if key not in _FORMATS:
            raise InvalidArgument(f"domains has no setting {key}: use one of {', '.join(_FORMATS)}")
        if text and not re.fullmatch(_FORMATS[key][0], text):
            raise InvalidArgument(f"invalid domains setting {key}={text}: use {_FORMATS[key][1]}")
    values = {key.replace("-", "_"): text for key, text in setting.items() if text}
    proxies = values.get("trusted_proxies", "").replace(",", " ").split()
    values["trusted_proxies"] = " ".join(map(_normalize_network, proxies))
    return DomainSettings(**{"folder": directory, **values})


def _normalize_network(text: str) -> str:
    """Return an address or network in CIDR form, or `private_ranges`. Raises InvalidArgument."""
    try:
        return text if text == _PRIVATE_RANGES else str(ip_network(text, strict=False))
    except ValueError as error:
        expected = _FORMATS["trusted-proxies"][1]
        raise InvalidArgument(
            f"invalid domains setting trusted-proxies={text}: use {expected}"
        ) from error
