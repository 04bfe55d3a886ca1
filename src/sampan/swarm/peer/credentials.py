"""TLS contexts for a node's certificate, key and roots.

etcd reads the same files. After a renewal, role change or root rotation replaces them, `refresh`
reloads them for new connections. Managers are identified by the DNS name `swarm-manager` in their
certificates, not by address.
"""

import ssl

from sampan.swarm.etcd.process import ROLE_NAME, NodeTlsFiles

MANAGER_NAME = ROLE_NAME


class NodeCredentials:
    """A member's TLS contexts. Raises OSError, ssl.SSLError for unusable files."""

    def __init__(self, files: NodeTlsFiles) -> None:
        self.files = files
        self.refresh()
        self._server = self._make_context(ssl.PROTOCOL_TLS_SERVER)
        self._server.sni_callback = self._select_context

    def refresh(self) -> None:
        """Read the files again; new connections use the result."""
        self._client = self._make_context(ssl.PROTOCOL_TLS_CLIENT)
        self._current_server = self._make_context(ssl.PROTOCOL_TLS_SERVER)

    def get_client_context(self) -> ssl.SSLContext:
        """Return the context for calls to other nodes and to the local etcd."""
        return self._client

    def get_server_context(self) -> ssl.SSLContext:
        """Return the server's context: always the same object, but with the current certificate."""
        return self._server

    def _select_context(
        self, connection: ssl.SSLObject, name: str | None, outer: ssl.SSLContext
    ) -> None:
        """Switch a new TLS connection to the current context, as an SNI callback."""
        connection.context = self._current_server

    def _make_context(self, purpose: int) -> ssl.SSLContext:
        """Build a TLS 1.3 context from the files; a server's client certificates are optional."""
        context = ssl.SSLContext(purpose)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.load_verify_locations(self.files.ca)
        context.load_cert_chain(self.files.certificate, self.files.key)
        if purpose == ssl.PROTOCOL_TLS_SERVER:
            # Joining nodes have no certificate yet; each route does its own authorization.
            context.verify_mode = ssl.CERT_OPTIONAL
        return context


def make_anonymous_context(root: bytes | None) -> ssl.SSLContext:
    """Return an anonymous client context that trusts only `root`; None disables verification."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    if root is None:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    else:
        context.load_verify_locations(cadata=root.decode())
    return context
