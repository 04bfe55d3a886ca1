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
_MAX_CLIENT_AGENT_CHARS = 256

# The list is cleared when the API call returns, because the tasks that it spawned may outlive it.
_client_agents: ContextVar[list[str] | None] = ContextVar("client_agent", default=None)


@contextmanager
def use_client_agent(client_agent: str) -> Iterator[None]:
    """Add the client's User-Agent to the registry requests that the block makes."""
    clients = [client_agent] if client_agent else []
    token = _client_agents.set(clients)
    try:
        yield
    finally:
        _client_agents.reset(token)
        clients.clear()


def format_user_agent() -> str:
    """Return the User-Agent for a request of the running task.

    Within `use_client_agent`, it ends with `UpstreamClient(...)`: the client's agent, cut to 256
    characters and escaped.
    """
    clients = _client_agents.get()
    if not clients:
        return ENGINE_AGENT
    printable = re.sub(r"[^ -~]", "?", clients[0][:_MAX_CLIENT_AGENT_CHARS])
    escaped = re.sub(r"[();\\]", r"\\\g<0>", printable)
    return f"{ENGINE_AGENT} UpstreamClient({escaped})"
