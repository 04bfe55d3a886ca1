"""The names that a container has recently looked up, as evidence for `why`. Kept in memory."""

from sampan.network.dns import dns

_MAX_NAMES = 32
_MAX_NAME_LENGTH = 253  # RFC 1035


class LookupHistory:
    """One resolver's recent lookups. `server_ports` are its own TCP ports in the sandbox."""

    def __init__(self, server_ports: frozenset[int] = frozenset()) -> None:
        self.server_ports = server_ports
        self._is_resolved: dict[str, bool] = {}  # by name, oldest first

    def record(self, question: dns.DnsQuestion, response: bytes | None) -> None:
        """Remember the result of an A query. Some servers fail AAAA queries for valid names."""
        if question.kind != dns.A:
            return
        name = question.name[:_MAX_NAME_LENGTH].lower()
        self._is_resolved.pop(name, None)
        self._is_resolved[name] = response is not None and dns.is_success(response)
        if len(self._is_resolved) > _MAX_NAMES:
            del self._is_resolved[next(iter(self._is_resolved))]

    def list_resolved(self) -> list[str]:
        return [name for name, is_resolved in self._is_resolved.items() if is_resolved]

    def list_unresolved(self) -> list[str]:
        """Return the names that failed, oldest first.

        A name and its retries with search domains count as one lookup.
        """
        resolved = self.list_resolved()
        unresolved = []
        for name, is_resolved in self._is_resolved.items():
            is_retry = any(name.startswith(f"{other}.") for other in self._is_resolved)
            has_resolved_retry = any(other.startswith(f"{name}.") for other in resolved)
            if not (is_resolved or is_retry or has_resolved_retry):
                unresolved.append(name)
        return unresolved
