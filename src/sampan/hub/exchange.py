"""Request handling shared by the HTTP API and the web UI: caller, pagination, error statuses.

A handler of either has one of two forms:

    def handler(request, connection)    runs in one transaction, which writes unless it is for GET
                                        or HEAD; it may run more than once (db/engine.py)
    async def handler(request)          waits for something else, and runs its own transactions
"""

import inspect
import itertools
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, TypedDict, TypeVar

from aiohttp import web
from msgspec import Struct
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
from sampan.hub.accounts import organisations, users
from sampan.hub.accounts.names import check_password
from sampan.hub.accounts.organisations import Organisation
from sampan.hub.accounts.permissions import Right
from sampan.hub.accounts.repository_access import VisibleRepository, require_readable, require_right
from sampan.hub.accounts.throttle import TooManyAttempts
from sampan.hub.accounts.users import Account, Principal
from sampan.hub.automation.builds import queue
from sampan.hub.automation.builds.queue import AutomatedBuild, BuildStatus
from sampan.hub.retention.rules import check_namespace_owner
from sampan.hub.services import HubServices

Result = TypeVar("Result")

_ERROR_STATUSES: tuple[tuple[type[SampanError], int, str], ...] = (
    (TooManyAttempts, 429, "Too many requests"),
    (Unauthenticated, 401, "Please sign in"),
    (Denied, 403, "Not allowed"),
    (NotFound, 404, "Not found"),
    (AlreadyExists, 409, "Already exists"),
    (Conflict, 409, "Not possible right now"),
    (InvalidArgument, 400, "Invalid request"),
    (Unsupported, 501, "Not supported"),
    (Unavailable, 503, "Not available now"),
)


class LimitOffset(TypedDict):
    limit: int
    offset: int


class Paging(Struct, frozen=True):
    """One page of a list of `count` items; pages are numbered from 1."""

    page: int
    size: int
    count: int = 0

    @property
    def offset(self) -> int:
        return (self.page - 1) * self.size

    @property
    def limit_offset(self) -> LimitOffset:
        """The `limit` and `offset` keyword arguments that select this page."""
        return {"limit": self.size, "offset": self.offset}

    def with_count(self, count: int) -> "Paging":
        """Return a copy with the total item count set."""
        return Paging(self.page, self.size, count)

    def slice_items(self, items: Sequence[Result]) -> Sequence[Result]:
        """Return this page's part of a whole list."""
        return items[self.offset : self.offset + self.size]

    @property
    def last(self) -> int:
        """The number of the last page; 1 for an empty list."""
        return max(1, -(-self.count // self.size))

    @property
    def numbers(self) -> list[int]:
        """The pages to link to: the first, the last and those around this one; 0 marks a gap."""
        near = range(self.page - 2, self.page + 3)
        linked = sorted({1, self.last, *(number for number in near if 1 <= number <= self.last)})
        numbers = [1]
        for previous, number in itertools.pairwise(linked):
            numbers += [number] if number == previous + 1 else [0, number]
        return numbers


class HubRequest:
    """One request with its caller and the services that answer it."""

    def __init__(self, request: web.Request, services: HubServices, caller: Principal) -> None:
        self.request = request
        self.services = services
        self.caller = caller
        self.read = services.database.read
        self.write = services.database.write
        self.after_commit: Callable[[], None] | None = None  # called on the event loop

    def get_path_param(self, name: str) -> str:
        """Return a path parameter, with each `~` decoded as a slash (for repository names)."""
        return self.request.match_info[name].replace("~", "/")

    def query(self, name: str, default: str = "") -> str:
        """Return the value of the URL's query parameter `name`, or `default`."""
        return self.request.query.get(name, default)

    @property
    def address(self) -> str:
        return self.request.remote or ""

    @property
    def base_url(self) -> str:
        return self.services.get_base_url(self.request)

    @property
    def repository(self) -> tuple[str, str]:
        """The namespace and the name of the repository in the request's path."""
        return self.get_path_param("namespace"), self.get_path_param("repository")

    def require_account(self) -> Account:
        """Return the account that is signed in. Raises Unauthenticated."""
        if self.caller.account is None:
            raise Unauthenticated("authentication credentials were not provided")
        return self.caller.account

    def require_administrator(self) -> Account:
        """Return the account of an administrator. Raises Unauthenticated, Denied."""
        account = self.require_account()
        if not self.caller.is_admin:
            raise Denied("only administrators of the hub may do that")
        return account

    def require_readable(self, connection: Connection) -> VisibleRepository:
        """Return the path's repository if the caller may read it. Raises RepositoryNotFound."""
        return require_readable(connection, self.caller, *self.repository)

    def require_right(self, connection: Connection, right: Right = Right.EDIT) -> VisibleRepository:
        """Return the path's repository if the caller is signed in and has the right on it.

        Raises Unauthenticated, RepositoryNotFound, MissingRight.
        """
        self.require_account()
        return require_right(connection, self.caller, *self.repository, right)

    def require_membership(
        self, connection: Connection, *, as_owner: bool = False
    ) -> tuple[Organisation, bool]:
        """Return the organisation in the path, and whether the caller owns it.

        Raises Unauthenticated, OrganisationNotFound for non-members, Denied or TwoFactorRequired.
        """
        self.require_account()
        return organisations.require_membership(
            connection, self.caller, self.get_path_param("org_name"), as_owner=as_owner
        )

    def require_ownership(self, connection: Connection) -> Organisation:
        """Return the path's organisation if the caller owns it.

        Raises like `require_membership`.
        """
        return self.require_membership(connection, as_owner=True)[0]

    def require_namespace_owner(self, connection: Connection, param_name: str) -> str:
        """Return the namespace in the path parameter if the caller owns it.

        Raises Unauthenticated or Denied.
        """
        self.require_account()
        check_namespace_owner(connection, self.caller, self.get_path_param(param_name))
        return self.get_path_param(param_name)

    async def hash_password(self, password: str, name: str) -> str:
        """Check and hash a new password for the account `name`. Raises InvalidField."""
        check_password(password, name=name)
        return await self.services.workers.run(self.services.passwords.hash, password)

    async def set_password(self, name: str, password: str) -> Account:
        """Set an account's password, revoke its sessions and return the updated account.

        Does not check permissions. Raises InvalidField, UserNotFound, or Conflict for an LDAP
        account.
        """
        password_hash = await self.hash_password(password, name)

        def store(connection: Connection) -> Account:
            users.set_password(connection, users.get(connection, name).id, password_hash)
            return users.get(connection, name)

        return await self.write(store)

    def send_invitation(self, email: str, secret: str, organisation: str, inviter: str) -> str:
        """Queue an invitation email and return ""; if email is not configured, return the link."""
        mailer = self.services.mailer
        if not mailer.is_enabled:
            return f"{self.base_url}/invitation/{secret}"
        mailer.send(
            mailer.composer.compose_invitation(
                email, secret, organisation=organisation, inviter=inviter
            )
        )
        return ""

    def cancel_build(self, connection: Connection, build: AutomatedBuild) -> None:
        """Cancel a build; a running build stops after the commit. Raises Conflict if finished."""
        queue.request_cancel(connection, build)
        if build.state == BuildStatus.RUNNING:
            self.after_commit = partial(self.services.automation.cancel_running, build.id)

    def wake_automation(self) -> None:
        """Wake the build runner and the webhook dispatcher after the transaction commits."""
        self.after_commit = self.services.automation.wake

    async def run_handler(self, handler: Callable[..., Any], *args: object, writes: bool) -> Any:
        """Await an async handler, or run a sync handler in a transaction; return its result.

        `after_commit` is called only for a sync handler.
        """
        if inspect.iscoroutinefunction(handler):
            return await handler(self, *args)
        transact = self.write if writes else self.read
        result = await transact(lambda connection: handler(self, connection, *args))
        if self.after_commit is not None:
            self.after_commit()
        return result


def get_error_status(error: SampanError) -> tuple[int, str]:
    """Return the HTTP status of an error and the title of its page; 500 for an unknown kind."""
    matches = (
        (status, title) for kind, status, title in _ERROR_STATUSES if isinstance(error, kind)
    )
    return next(matches, (500, "Something went wrong"))


def describe_error(error: SampanError) -> str:
    """Return the error's message with its hint in parentheses."""
    return f"{error.message} ({error.hint})" if error.hint else error.message
