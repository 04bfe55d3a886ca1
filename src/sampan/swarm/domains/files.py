"""Read a domain's Caddy directives and certificate from the config and secrets that labels name."""

from base64 import b64decode
from functools import lru_cache
from typing import TypeVar

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from sampan.errors import InvalidArgument
from sampan.lib.text.textfile import NotText, decode_text
from sampan.swarm.domains.claims import DomainClaim, list_claims
from sampan.swarm.model import Config, Secret
from sampan.swarm.store.tables import Tables
from sampan.wire.services import ServiceSpec

Item = TypeVar("Item", Secret, Config)


def list_domain_file_ids(tables: Tables, spec: ServiceSpec) -> set[str]:
    """Return the ids of the existing configs and secrets that the spec's domain labels name."""
    files: list[Config | Secret | None] = []
    for claim in list_claims(spec):
        files.append(_find_file(tables, Config, claim.stack, claim.config))
        files += [_find_file(tables, Secret, claim.stack, name) for name in _list_secrets(claim)]
    return {file.id for file in files if file}


def read_directives(tables: Tables, stack: str, config: str) -> str:
    """Return the text of a config, or "" if none is named. Raises InvalidArgument."""
    return _read_text(tables, Config, stack, config) if config else ""


def read_certificate(tables: Tables, claim: DomainClaim) -> str:
    """Return the PEM chain and key from the claim's secrets, or "" if it names none.

    Raises InvalidArgument unless they exist, belong together and cover the domain.
    """
    if not claim.certificate:
        return ""
    pem = "\n".join(_read_text(tables, Secret, claim.stack, name) for name in _list_secrets(claim))
    covered = _list_covered_names(pem)
    if not covered:
        raise InvalidArgument(
            f"secret {claim.certificate} must contain a PEM certificate with domain names, "
            "and its unencrypted key"
        )
    if covered.isdisjoint({claim.name, f"*.{claim.name.partition('.')[2]}"}):
        raise InvalidArgument(
            f"the certificate in secret {claim.certificate} doesn't cover {claim.name}"
        )
    return pem


@lru_cache(maxsize=256)  # loading an RSA key is slow, and each change of a task plans the sites
def _list_covered_names(pem: str) -> frozenset[str]:
    """Return the first certificate's DNS names; none if it is invalid or its key is missing."""
    try:
        leaf = x509.load_pem_x509_certificate(pem.encode())
        key = load_pem_private_key(pem.encode(), password=None)
        names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        if key.public_key() != leaf.public_key():
            return frozenset()
    except (ValueError, TypeError, UnsupportedAlgorithm, x509.ExtensionNotFound):
        return frozenset()
    return frozenset(name.lower() for name in names.get_values_for_type(x509.DNSName))


def _list_secrets(claim: DomainClaim) -> list[str]:
    return claim.certificate.split(",") if claim.certificate else []


def _find_file(tables: Tables, kind: type[Item], stack: str, name: str) -> Item | None:
    """Return the stack's object of this name, or else the object with exactly this name."""
    in_stack = tables.find_named(kind, f"{stack}_{name}") if stack else None
    return in_stack or tables.find_named(kind, name)


def _read_text(tables: Tables, kind: type[Item], stack: str, name: str) -> str:
    """Return a config's or secret's text with LF line endings. Raises InvalidArgument."""
    file = _find_file(tables, kind, stack, name)
    if file is None:
        raise InvalidArgument(f"{kind.KIND} {name} doesn't exist")
    if file.spec.Templating and file.spec.Templating.Name:
        raise InvalidArgument(f"{kind.KIND} {name} is a template, which only tasks can use")
    try:
        return decode_text(b64decode(file.spec.Data or "")).replace("\r\n", "\n")
    except NotText as error:
        raise InvalidArgument(f"can't read {kind.KIND} {name}: {error}") from error
