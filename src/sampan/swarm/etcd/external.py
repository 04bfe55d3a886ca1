"""Connection settings and prefix ownership for an external etcd.

    <prefix>owner    the id of the cluster whose objects these are; written once, by `init`
    <prefix>leader   see election
    <prefix>...      the objects, see store.etcd

Managers that use an external etcd start no member of their own. Its operator is responsible for
membership, quorum, certificates and backups. Several swarms can share it under distinct prefixes.
"""

import re
import ssl
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlsplit

from msgspec import Struct

from sampan.errors import Conflict, InvalidArgument, Unavailable
from sampan.lib.tls import make_client_context
from sampan.swarm.etcd.client import (
    EtcdClient,
    EtcdCredentials,
    EtcdUnavailable,
    encode_base64,
    make_put_if_absent,
    read_value,
    select_prefix,
)

# So that an endpoint cut off from its cluster ends watches, instead of staying silent.
REQUIRE_LEADER = {"Grpc-Metadata-hasleader": "true"}
DEFAULT_PREFIX = "/sampan/v1/"


class PrefixInUse(Conflict):
    def __init__(self, prefix: str, cluster_id: str) -> None:
        super().__init__(
            f"the external etcd already holds a swarm under {prefix} ({cluster_id}): join that "
            "swarm, or use a different swarm-etcd-prefix"
        )


class PrefixOwnerMismatch(Unavailable):
    def __init__(self, prefix: str, cluster_id: str) -> None:
        super().__init__(
            f"the external etcd doesn't hold the swarm {cluster_id} under {prefix}: all managers "
            "of a swarm need the same swarm-etcd-endpoints and swarm-etcd-prefix"
        )


class EmbeddedEtcdInUse(InvalidArgument):
    def __init__(self) -> None:
        super().__init__(
            "this manager stores the swarm in its own etcd, and swarm-etcd-endpoints only "
            "applies to swarms created with it: leave the swarm, or remove the setting"
        )


class ExternalEtcdInUse(InvalidArgument):
    def __init__(self) -> None:
        super().__init__(
            "this manager stores the swarm in an external etcd, but swarm-etcd-endpoints isn't "
            "set: restore the setting, or leave the swarm"
        )


class ForceNewClusterUnsupported(InvalidArgument):
    def __init__(self) -> None:
        super().__init__(
            "force-new-cluster can't be used with an external etcd: restore the quorum of that "
            "etcd, and the managers recover automatically"
        )


class ExternalEtcd(Struct, frozen=True):
    """The settings of an external etcd.

    `prefix` begins and ends with a slash. Without `ca`, the system's root CAs are trusted.
    """

    endpoints: tuple[str, ...]
    prefix: str = DEFAULT_PREFIX
    ca: str = ""
    certificate: str = ""
    key: str = ""
    user: str = ""
    password_file: str = ""

    def create_client(self) -> EtcdClient:
        """Return a client with the TLS files and any login, whose requests need an etcd leader."""
        credentials = EtcdCredentials(self.user, self._read_password) if self.user else None
        return EtcdClient(self.endpoints, _TlsCache(self).get_context, REQUIRE_LEADER, credentials)

    def _read_password(self) -> str:
        return Path(self.password_file).read_text().rstrip("\n")


def parse_external_etcd(
    endpoints: Sequence[str],
    *,
    prefix: str,
    ca: str,
    certificate: str,
    key: str,
    user: str = "",
    password_file: str = "",
) -> ExternalEtcd | None:
    """Return the validated settings, or None without endpoints.

    The prefix defaults to `DEFAULT_PREFIX`, and gets a trailing slash. Raises InvalidArgument for
    an invalid endpoint or prefix, settings without endpoints, or half of a certificate/key or
    user/password pair.
    """
    if not endpoints:
        if prefix or ca or certificate or key or user or password_file:
            raise InvalidArgument("swarm-etcd settings need swarm-etcd-endpoints")
        return None
    for endpoint in endpoints:
        parts = urlsplit(endpoint)
        if parts.scheme not in {"http", "https"} or not parts.hostname or parts.path.strip("/"):
            raise InvalidArgument(f"invalid etcd endpoint {endpoint}: must be http(s)://HOST:PORT")
    if bool(certificate) != bool(key):
        raise InvalidArgument("swarm-etcd-cert and swarm-etcd-key must be used together")
    if bool(user) != bool(password_file):
        raise InvalidArgument("swarm-etcd-user and swarm-etcd-password-file must be used together")
    if prefix and not re.fullmatch(r"(/[\w.-]+)+/?", prefix):
        raise InvalidArgument(f"invalid swarm-etcd-prefix {prefix}: must be like /sampan/v1/")
    normalized_prefix = f"{prefix.rstrip('/')}/" if prefix else DEFAULT_PREFIX
    return ExternalEtcd(
        tuple(endpoints), normalized_prefix, ca, certificate, key, user, password_file
    )


class _TlsCache:
    """Caches the TLS context, and rebuilds it when its files change."""

    def __init__(self, etcd: ExternalEtcd) -> None:
        self._etcd = etcd
        self._is_used = any(endpoint.startswith("https:") for endpoint in etcd.endpoints)
        self._context: ssl.SSLContext | None = None
        self._mtimes: list[int] = []

    def get_context(self) -> ssl.SSLContext | None:
        """Return the current context; None for plain HTTP. Raises EtcdUnavailable."""
        if not self._is_used:
            return None
        etcd = self._etcd
        try:
            files = [name for name in (etcd.ca, etcd.certificate, etcd.key) if name]
            mtimes = [Path(name).stat().st_mtime_ns for name in files]
            if self._context is None or mtimes != self._mtimes:
                context = make_client_context(etcd.ca)
                if etcd.certificate:
                    context.load_cert_chain(etcd.certificate, etcd.key or None)
                self._context = context
                self._mtimes = mtimes
        except OSError as error:  # includes ssl.SSLError
            raise EtcdUnavailable(f"its certificates can't be used: {error}") from error
        return self._context


class PrefixOwnership:
    """The key that says which swarm a prefix holds."""

    def __init__(self, client: EtcdClient, prefix: str) -> None:
        self._client = client
        self._prefix = prefix
        self._key = f"{prefix}owner"

    async def check_free(self) -> None:
        """Raise PrefixInUse if a swarm owns the prefix. Also raises EtcdUnavailable."""
        if owner := await self._read_owner():
            raise PrefixInUse(self._prefix, owner)

    async def claim(self, cluster_id: str) -> None:
        """Make the swarm the prefix's owner. Idempotent. Raises PrefixInUse, EtcdUnavailable."""
        response = await self._client.call("/v3/kv/txn", make_put_if_absent(self._key, cluster_id))
        if response.get("succeeded"):
            return
        owner = read_value(response["responses"][0]["response_range"])
        if owner != cluster_id:
            raise PrefixInUse(self._prefix, owner)

    async def check_owner(self, cluster_id: str) -> None:
        """Raise PrefixOwnerMismatch unless this swarm owns the prefix.

        Also raises EtcdUnavailable.
        """
        if await self._read_owner() != cluster_id:
            raise PrefixOwnerMismatch(self._prefix, cluster_id)

    async def erase(self, cluster_id: str) -> None:
        """Delete all keys under the prefix, if this swarm owns it. Raises EtcdUnavailable."""
        is_owner = {
            "key": encode_base64(self._key),
            "target": "VALUE",
            "value": encode_base64(cluster_id),
        }
        body = {
            "compare": [is_owner],
            "success": [{"request_delete_range": select_prefix(self._prefix)}],
        }
        await self._client.call("/v3/kv/txn", body)

    async def _read_owner(self) -> str:
        query = {"key": encode_base64(self._key)}
        return read_value(await self._client.call("/v3/kv/range", query))
