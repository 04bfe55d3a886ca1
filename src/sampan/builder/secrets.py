"""The secrets and ssh agents that a step may borrow from the build's client.

The default lends nothing, so steps that require a secret fail and others go without. A value is
asked for when a step that mounts it runs: it is in no key, layer, history or log.
"""

from pathlib import Path
from typing import Protocol

from msgspec import Struct, field


class BuildSecrets(Protocol):
    async def get(self, id: str) -> bytes | None:  # noqa: A002 - BuildKit's word
        """Return a secret's value, or None if the client has no such secret."""
        ...


class SshAgents(Protocol):
    async def open(self, id: str) -> Path | None:  # noqa: A002 - BuildKit's word
        """Return a socket for a step, which lives as long as the build; None without such an
        agent.
        """
        ...


class NoSecrets:
    async def get(self, id: str) -> bytes | None:  # noqa: A002 - BuildKit's word
        return None


class NoSshAgents:
    async def open(self, id: str) -> Path | None:  # noqa: A002 - BuildKit's word
        return None


class ClientSecrets(Struct, frozen=True):
    """The secrets and agents that the client lends to one build."""

    secrets: BuildSecrets = field(default_factory=NoSecrets)
    ssh: SshAgents = field(default_factory=NoSshAgents)
