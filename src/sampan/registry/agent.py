"""The User-Agent of registry requests, which names the engine and the requesting client.

It has dockerd's format. Gateways redirect such agents to the real registry and proxy all others,
which then share the gateway's pull rate limit.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from sampan.wire.versions import REPORTED_VERSION

ENGINE_AGENT = f"docker/{REPORTED_VERSION} os/linux"
_LONGEST_CLIENT = 256

# The list is cleared when the API call returns, because the tasks that it spawned may outlive it.
_clients: ContextVar[list[str] | None] = ContextVar("client_agent", default=None)


@contextmanager
def asking_for(client_agent: str) -> Iterator[None]:
    """Add the client's User-Agent to the registry requests that the block makes."""
    clients = [client_agent] if client_agent else []
    token = _clients.set(clients)
    try:
        yield
    finally:
        _clients.reset(token)
        clients.clear()


def format_agent() -> str:
    """Return the User-Agent for a request of the running task."""
    clients = _clients.get()
    if not clients:
        return ENGINE_AGENT
    printable = re.sub(r"[^ -~]", "?", clients[0][:_LONGEST_CLIENT])
    escaped = re.sub(r"[();\\]", r"\\\g<0>", printable)
    return f"{ENGINE_AGENT} UpstreamClient({escaped})"
