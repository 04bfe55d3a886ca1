"""The base that calls of the HTTP API and visits of pages share: caller, paging, error statuses."""

import itertools
from collections.abc import Callable, Sequence
from typing import TypeVar

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import (
    AlreadyExists,
    Conflict,
    Denied,
    InvalidArgument,
    NotFound,
    SampanError,
    Unauthenticated,
    Unavailable,
    Unsupported,
)
from sampan.hub.accounts.permissions import Right
from sampan.hub.accounts.repository_access import Seen, require_readable, require_right
from sampan.hub.accounts.throttle import TooManyAttempts
from sampan.hub.accounts.users import Account, Principal
from sampan.hub.services import HubServices
from sampan.lib.dataclass import dataclass

Result = TypeVar("Result")

_STATUS: tuple[tuple[type[SampanError], int, str], ...] = (
    (TooManyAttempts, 429, "Slow down"),
    (Unauthenticated, 401, "Please sign in"),
    (Denied, 403, "Not allowed"),
    (NotFound, 404, "Not found"),
    (AlreadyExists, 409, "That is taken"),
    (Conflict, 409, "That doesn't work now"),
    (InvalidArgument, 400, "That isn't right"),
    (Unsupported, 501, "Not supported"),
    (Unavailable, 503, "Not available now"),
)


@dataclass(frozen=True, slots=True)
class Paging:
    """One page of a list of `count` items; pages are numbered from 1."""

    page: int
    size: int
    count: int = 0

    @property
    def offset(self) -> int:
        return (self.page - 1) * self.size

    def cut(self, items: Sequence[Result]) -> Sequence[Result]:
        """Return this page's part of a whole list."""
        return items[self.offset : self.offset + self.size]

    @property
    def last(self) -> int:
        return max(1, -(-self.count // self.size))

    @property
    def numbers(self) -> list[int]:
        """The pages to link to: the first, the last and those around this one; 0 marks a gap."""
        near = range(self.page - 2, self.page + 3)
        shown = sorted({1, self.last, *(each for each in near if 1 <= each <= self.last)})
        found = [1]
        for before, each in itertools.pairwise(shown):
            found += [each] if each == before + 1 else [0, each]
        return found


class HubRequest:
    """One request with its caller and the services that answer it."""

    def __init__(self, request: web.Request, services: HubServices, caller: Principal) -> None:
        self.request = request
        self.services = services
        self.caller = caller

    def text(self, name: str) -> str:
        """Return a variable of the route; a slash in a repository's name is written ~ there."""
        return self.request.match_info[name].replace("~", "/")

    def query(self, name: str, default: str = "") -> str:
        """Return the value of the URL's query parameter `name`, or `default`."""
        return self.request.query.get(name, default)

    @property
    def repository(self) -> tuple[str, str]:
        """The namespace and the name of the repository in the request's path."""
        return self.text("namespace"), self.text("repository")

    def account(self) -> Account:
        """Return the account that is signed in. Raises Unauthenticated."""
        if self.caller.account is None:
            raise Unauthenticated("authentication credentials were not provided")
        return self.caller.account

    def see(self, connection: Connection) -> Seen:
        """Return the path's repository if the caller may read it. Raises RepositoryNotFound."""
        return require_readable(connection, self.caller, *self.repository)

    def demand(self, connection: Connection, right: Right = Right.EDIT) -> Seen:
        """Return the path's repository if the caller is signed in and has the right on it.

        Raises Unauthenticated, RepositoryNotFound, NotAllowed.
        """
        self.account()
        return require_right(connection, self.caller, *self.repository, right)

    async def read(self, work: Callable[[Connection], Result]) -> Result:
        return await self.services.database.read(work)

    async def write(self, work: Callable[[Connection], Result]) -> Result:
        return await self.services.database.write(work)


def find_status(error: SampanError) -> tuple[int, str]:
    """Return the HTTP status of an error, and the title of its page."""
    found = ((status, title) for kind, status, title in _STATUS if isinstance(error, kind))
    return next(found, (500, "Something went wrong"))


def describe_error(error: SampanError) -> str:
    """Return the error's message with its hint in brackets."""
    return f"{error.message} ({error.hint})" if error.hint else error.message
