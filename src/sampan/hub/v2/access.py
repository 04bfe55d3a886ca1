"""The protocol by which the registry's endpoints check rights; accounts implement it.

Repository names are canonical: `namespace/name`, and a name without a slash is in `library`. Every
endpoint checks before it looks whether anything exists. A refusal doesn't reveal existence either:
anonymous callers are challenged, others get the same failure as for a missing repository. An
allowed push to a missing repository creates it.
"""

from collections.abc import Sequence
from typing import Literal, Protocol

from aiohttp import web

from sampan.errors import Unauthenticated
from sampan.lib.dataclass import dataclass

Action = Literal["pull", "push", "delete"]


@dataclass(frozen=True, slots=True)
class RegistryCaller:
    """The caller; `name` is None for anonymous, and `is_admin` marks an administrator of the
    hub.
    """

    name: str | None = None
    is_admin: bool = False


class Challenged(Unauthenticated):
    """401 with `challenge` as the value of WWW-Authenticate."""

    def __init__(self, challenge: str, message: str = "authentication required") -> None:
        super().__init__(message)
        self.challenge = challenge


class Access(Protocol):
    """Checks rights, on the event loop and before the request's body is read."""

    async def authenticate(self, request: web.Request) -> RegistryCaller:
        """Return the caller of `GET /v2/`. Raises Challenged without good credentials."""
        ...

    async def require(
        self, request: web.Request, repository: str, action: Action
    ) -> RegistryCaller:
        """Return the caller if they may do the action. Raises Challenged, Denied, NotFound."""
        ...

    async def may_list(self, request: web.Request, repositories: Sequence[str]) -> frozenset[str]:
        """Return the repositories that the caller may see in the catalog. Raises Challenged."""
        ...


class AllowAll:
    """A hub without accounts: everybody may do everything."""

    async def authenticate(self, request: web.Request) -> RegistryCaller:
        return RegistryCaller()

    async def require(
        self, request: web.Request, repository: str, action: Action
    ) -> RegistryCaller:
        return RegistryCaller()

    async def may_list(self, request: web.Request, repositories: Sequence[str]) -> frozenset[str]:
        return frozenset(repositories)
