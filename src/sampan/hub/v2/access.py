"""The authorization interface of the registry's endpoints, implemented in auth/access.py.

Repository names are canonical: `namespace/name`, and a name without a slash is in `library`. Every
endpoint checks permissions before it looks anything up. A refusal doesn't reveal existence either:
anonymous callers are challenged, others get the same failure as for a missing repository. An
allowed push to a missing repository creates it.
"""

from collections.abc import Sequence
from typing import Literal, Protocol

from aiohttp import web

from sampan.errors import Unauthenticated

RegistryAction = Literal["pull", "push", "delete"]


class AuthChallenge(Unauthenticated):
    """401 with `challenge` as the value of WWW-Authenticate."""

    def __init__(self, challenge: str, message: str = "authentication required") -> None:
        super().__init__(message)
        self.challenge = challenge


class RegistryAuthorizer(Protocol):
    """Checks permissions, on the event loop and before the request body is read."""

    async def authenticate(self, request: web.Request) -> str | None:
        """Return the name of the caller of `GET /v2/`, None if anonymous. Raises AuthChallenge."""
        ...

    async def require(
        self, request: web.Request, repository: str, action: RegistryAction
    ) -> str | None:
        """Authorize the action and return the caller's name, or None if anonymous.

        Raises AuthChallenge, Denied or NotFound if the action is not allowed.
        """
        ...

    async def filter_listable(
        self, request: web.Request, repositories: Sequence[str]
    ) -> frozenset[str]:
        """Return the repositories that the caller may see in the catalog. Raises AuthChallenge."""
        ...


class AllowAll:
    """A hub without accounts: everybody may do everything."""

    async def authenticate(self, request: web.Request) -> str | None:
        return None

    async def require(
        self, request: web.Request, repository: str, action: RegistryAction
    ) -> str | None:
        return None

    async def filter_listable(
        self, request: web.Request, repositories: Sequence[str]
    ) -> frozenset[str]:
        return frozenset(repositories)
