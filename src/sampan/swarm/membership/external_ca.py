"""A client for external CAs that sign node certificates instead of the managers.

Like Docker, it uses CFSSL's API: POST {hosts, certificate_request, subject, profile} to the
configured HTTPS URL (`.../api/v1/cfssl/sign`), offering the manager's client certificate. The
server's certificate must come from that CA or a system root.

`cacert` names the root that a URL signs for, by default the swarm's current root. A returned
certificate must have the requested key and names and be signed by that root.
"""

import logging
import ssl
from collections.abc import Callable, Sequence

import aiohttp
import msgspec

from sampan.errors import InvalidArgument, Unavailable
from sampan.lib.log import fields
from sampan.lib.tls import make_client_context
from sampan.lib.web.bodies import open_session, read_up_to
from sampan.lib.web.failures import describe_failure
from sampan.swarm import ca
from sampan.swarm.ca import NodeSubject
from sampan.swarm.control.rpc_errors import RpcInvalidArgument
from sampan.swarm.etcd.process import NodeTlsFiles
from sampan.swarm.model import Cluster
from sampan.wire.swarm import ExternalCA

log = logging.getLogger(__name__)

CFSSL = "cfssl"
REQUEST_TIMEOUT_S = 5.0
MAX_RESPONSE_BYTES = 256 << 10
CROSS_PROFILE = "CA"  # the CFSSL profile that Docker requests for cross-signing a root
SIGN_PATH = "/sign"
INFO_PATH = "/info"


class SigningFailed(Unavailable):
    def __init__(self, url: str, reason: str) -> None:
        super().__init__(f"the external CA at {url} didn't sign: {reason}")


class NoExternalCA(RpcInvalidArgument):
    def __init__(self, label: str) -> None:
        super().__init__(
            f"there must be at least one valid, reachable external CA corresponding to the {label} "
            "CA certificate"
        )


class _CfsslError(msgspec.Struct, frozen=True):
    message: str = ""


class _CfsslResult(msgspec.Struct, frozen=True):
    certificate: str = ""


class _CfsslResponse(msgspec.Struct, frozen=True):
    success: bool = False
    result: _CfsslResult | None = None
    errors: list[_CfsslError] | None = None


def check_external_cas(authorities: Sequence[ExternalCA]) -> None:
    """Raise RpcInvalidArgument unless each CA has an https:// URL and the protocol CFSSL or ""."""
    for authority in authorities:
        if authority.Protocol not in {"", CFSSL}:
            raise RpcInvalidArgument(
                f"unknown external CA protocol {authority.Protocol}: only {CFSSL} is supported"
            )
        if not authority.URL.startswith("https://"):
            raise RpcInvalidArgument(f"external CA {authority.URL}: invalid HTTP scheme")


def list_signer_urls(cluster: Cluster, root: str) -> list[str]:
    """Return the URLs of the external CAs that sign for a root."""
    normalized_root = ca.normalize(root)
    return [
        authority.URL
        for authority in cluster.spec.CAConfig.ExternalCAs or ()
        if ca.normalize(authority.CACert or cluster.ca_certificate) == normalized_root
    ]


class ExternalSigner(msgspec.Struct, frozen=True):
    """Calls external CAs. `tls` returns the manager's own certificate, once it has one."""

    tls: Callable[[], NodeTlsFiles | None]

    async def sign(
        self, urls: Sequence[str], root: str, csr: str, identity: NodeSubject, address: str
    ) -> str:
        """Return a node's certificate from the first URL that signs it.

        Raises SigningFailed. A certificate with another key, identity or root counts as a failure;
        each failure is logged.
        """
        hosts = [identity.node_id, ca.ROLE_UNITS[identity.role], "localhost", "127.0.0.1"]
        names = {"O": identity.cluster_id, "OU": ca.ROLE_UNITS[identity.role]}
        request = {
            "hosts": [*hosts, address] if address else hosts,
            "certificate_request": csr,
            "subject": {"CN": identity.node_id, "names": [names]},
        }

        def validate(signed: str) -> str:
            is_valid = ca.is_issued_for(signed.encode(), csr.encode(), identity, root.encode())
            return (
                "" if is_valid else "it returned a certificate from another CA or for another node"
            )

        return await self._try_urls(urls, root, request, validate)

    async def cross_sign(self, urls: Sequence[str], root: str, other: ca.KeyPair) -> str:
        """Have another root signed as an intermediate of `root`. Raises SigningFailed."""
        csr, common_name, constraints = ca.make_root_csr(other)
        extension = {"id": ca.BASIC_CONSTRAINTS_OID, "critical": True, "value": constraints.hex()}
        request = {
            "certificate_request": csr.decode(),
            "subject": {"CN": common_name, "names": []},
            "profile": CROSS_PROFILE,
            "extensions": [extension],
        }

        def validate(signed: str) -> str:
            is_valid = ca.is_ca_with_same_key(signed.encode(), other.certificate)
            return "" if is_valid else f"its profile {CROSS_PROFILE!r} doesn't sign CAs"

        return await self._try_urls(urls, root, request, validate)

    async def _try_urls(
        self, urls: Sequence[str], root: str, request: object, validate: Callable[[str], str]
    ) -> str:
        """Return the first certificate for which `validate` returns "".

        Logs each URL's failure, and raises the last SigningFailed if none succeeds.
        """
        failure = SigningFailed("", "no URL is known")
        for url in urls:
            try:
                signed = await self._post(url, root, request)
            except SigningFailed as error:
                failure = error
            else:
                if not (reason := validate(signed)):
                    return signed
                failure = SigningFailed(url, reason)
            log.warning(fields("external CA", url=url, reason=failure.message))
        raise failure

    async def check_reachable(self, urls: Sequence[str], root: str, label: str) -> None:
        """Raise NoExternalCA unless a URL answers a GET, with any status; log failures."""
        for url in urls:
            try:
                async with self._open_session(root) as session, session.get(url) as response:
                    await read_up_to(response, MAX_RESPONSE_BYTES)
            except (TimeoutError, aiohttp.ClientError, OSError, ValueError) as error:
                log.warning(fields("external CA", url=url, reason=describe_failure(error)))
            else:
                return
        raise NoExternalCA(label)

    async def fetch_root(self, url: str) -> str:
        """Ask the CA's server for its own certificate at `/info`, trusting the host's root CAs.

        Raises InvalidArgument unless the URL ends in `/sign`, and SigningFailed.
        """
        if not url.endswith(SIGN_PATH):
            raise InvalidArgument(f"external CA {url}: specify its certificate with cacert=FILE")
        certificate = await self._post(url.removesuffix(SIGN_PATH) + INFO_PATH, "", {"label": ""})
        return ca.normalize(certificate)

    async def _post(self, url: str, root: str, request: object) -> str:
        """Post a request to a CFSSL server, trusting `root`; return the certificate in its reply.

        Raises SigningFailed for a connection failure, or a malformed or unsuccessful reply.
        """
        try:
            async with (
                self._open_session(root) as session,
                session.post(url, data=msgspec.json.encode(request)) as response,
            ):
                body = await read_up_to(response, MAX_RESPONSE_BYTES)
                status = response.status
        except (TimeoutError, aiohttp.ClientError, OSError, ValueError) as error:
            raise SigningFailed(url, describe_failure(error)) from error
        try:
            reply = msgspec.json.decode(body, type=_CfsslResponse)
        except msgspec.DecodeError as error:
            raise SigningFailed(url, f"its response ({status}) is not a CFSSL response") from error
        if not reply.success or reply.result is None or not reply.result.certificate:
            reason = ", ".join(error.message for error in reply.errors or ()) or f"status {status}"
            raise SigningFailed(url, reason)
        return reply.result.certificate

    def _open_session(self, root: str) -> aiohttp.ClientSession:
        connector = aiohttp.TCPConnector(ssl=self._make_context(root))
        headers = {"Content-Type": "application/json"}
        return open_session(
            connector, aiohttp.ClientTimeout(total=REQUEST_TIMEOUT_S), headers=headers
        )

    def _make_context(self, root: str) -> ssl.SSLContext:
        """Build a TLS context that also trusts `root` and offers this manager's certificate."""
        context = make_client_context()
        if root:
            context.load_verify_locations(cadata=root)
        files = self.tls()
        if files is not None:
            context.load_cert_chain(files.certificate, files.key)
        return context
