"""Administration pages: failures, users, storage usage and garbage collection.

Every view requires a hub administrator.
"""

import shutil
from collections.abc import Sequence
from functools import partial

from sqlalchemy import Connection, func, select

from sampan.errors import AlreadyExists, Conflict, InvalidArgument, SampanError
from sampan.hub.accounts import invitations, links, two_factor, users
from sampan.hub.accounts.repository_access import select_repositories
from sampan.hub.accounts.schema import organisations
from sampan.hub.accounts.users import Account
from sampan.hub.automation.ownership_transfer import change_rights
from sampan.hub.db.rows import count_rows
from sampan.hub.db.schema import blobs, tags
from sampan.hub.repositories import stats
from sampan.hub.sso import identities
from sampan.hub.web.attention import list_failures
from sampan.hub.web.web_request import ViewResult, WebRequest, rerender_on_error

PAGE_SIZE = 50


def show(request: WebRequest, connection: Connection, collected: str = "") -> ViewResult:
    """Render the overview: totals, pulls, failures, disk and storage usage.

    `collected` is the result of a garbage collection.
    """
    request.require_administrator()
    return request.render(
        "admin.html",
        tab="overview",
        accounts=users.list_accounts(connection, limit=1)[1],
        organisations=count_rows(connection, select(organisations)),
        repositories=count_rows(connection, select_repositories()),
        tags=count_rows(connection, select(tags)),
        stored=int(connection.scalar(select(func.sum(blobs.c.size))) or 0),
        pulls=stats.list_pulls(connection),
        troubles=list_failures(connection),
        usage=shutil.disk_usage(request.services.root_path),
        shares=request.services.storage_usage.read(connection),
        disk_is_short=request.services.disk_space.is_low(),
        collected=collected,
    )


@rerender_on_error(show, SampanError, status=200)
async def collect(request: WebRequest) -> ViewResult:
    """Prune the audit log, apply retention rules, collect garbage and show the result."""
    request.require_administrator()
    return await request.run_view(show, collected=await request.services.collect_garbage())


def show_users_page(
    request: WebRequest, connection: Connection, created: Sequence[tuple[str, str]] = ()
) -> ViewResult:
    """Render a page of the accounts that match `?filter=`, and the open invitations to the hub.

    `created` are the addresses and links of new invitations.
    """
    request.require_administrator()
    paging = request.parse_paging(PAGE_SIZE)
    search = request.query("filter")
    accounts, count = users.list_accounts(connection, search=search, **paging.limit_offset)
    return request.render(
        "users.html",
        tab="users",
        accounts=accounts,
        words=search,
        part=paging.with_count(count),
        invited=invitations.list_invitations(connection, None),
        made=created,
    )


@rerender_on_error(show_users_page, InvalidArgument, AlreadyExists)
async def add_user(request: WebRequest) -> ViewResult:
    """Create the form's account, with its name in lower case, and redirect to the user list."""
    request.require_administrator()
    form = request.form
    name = request.form["name"].lower()
    password_hash = await request.hash_password(form["password"], name)
    create = partial(users.create, email=form["email"], is_admin=form["admin"] == "yes")
    await request.write(create, name, password_hash=password_hash)
    return request.redirect("/admin/users", note="saved")


def _get_user(request: WebRequest, connection: Connection) -> Account:
    """Return the account in the path, after checking that the caller is an administrator."""
    request.require_administrator()
    return users.get(connection, request.get_path_param("name"))


@rerender_on_error(show_users_page, Conflict, status=409)
def change_user(request: WebRequest, connection: Connection) -> ViewResult:
    """Promote, demote, enable, disable or (after confirmation) delete another account.

    Asks first if webhooks or builds would stop. The caller's own account is refused with a
    Conflict, and an unknown action raises InvalidArgument.
    """
    account = _get_user(request, connection)
    action = request.form["action"]
    name = account.name
    if account.id == request.caller.id:
        raise Conflict("administrators can't change their own account here")
    match action:
        case "admin" | "no-admin":
            users.set_flags(connection, account.id, is_admin=action == "admin")
        case "on" | "off":
            change = partial(users.set_flags, connection, account.id, is_active=action == "on")
            change_rights(
                connection, change, request.read_takeover_choice(f"Disable {name}?"), holder=name
            )
        case "remove" if request.form["sure"] == "yes":
            change = partial(users.remove, connection, name)
            change_rights(
                connection, change, request.read_takeover_choice(f"Remove {name}?"), holder=name
            )
        case "remove":
            return request.render("remove_user.html", tab="users", name=name)
        case _:
            raise InvalidArgument(f"unknown action {action!r}")
    return request.redirect("/admin/users", note="removed" if action == "remove" else "saved")


def show_user(request: WebRequest, connection: Connection) -> ViewResult:
    """Render the path's user and whether their email address is confirmed. Raises UserNotFound."""
    account = _get_user(request, connection)
    confirmed = links.is_confirmed(connection, account)
    return request.render("person.html", tab="users", account=account, confirmed=confirmed)


@rerender_on_error(show_user, InvalidArgument)
async def set_password(request: WebRequest) -> ViewResult:
    """Set the user's password, revoke their sessions, and redirect to their page."""
    request.require_administrator()
    account = await request.set_password(
        request.get_path_param("name"), request.form["new_password"]
    )
    return request.redirect(f"/admin/users/{account.name}", note="saved")


def disable_two_factor(request: WebRequest, connection: Connection) -> ViewResult:
    """Disable the user's two-factor authentication, revoke their sessions, and redirect."""
    two_factor.disable(connection, _get_user(request, connection))
    return request.redirect(f"/admin/users/{request.get_path_param('name')}", note="codes-off")


def unlink(request: WebRequest, connection: Connection) -> ViewResult:
    """Unlink an account from single sign-on, revoking its tokens, sessions and admin status."""
    identities.release_account(connection, _get_user(request, connection))
    return request.redirect(f"/admin/users/{request.get_path_param('name')}", note="saved")


ROUTES = (
    ("GET", "/admin", show),
    ("POST", "/admin/collect", collect),
    ("GET", "/admin/users", show_users_page),
    ("POST", "/admin/users", add_user),
    ("POST", "/admin/users/{name}", change_user),
    ("GET", "/admin/users/{name}", show_user),
    ("POST", "/admin/users/{name}/password", set_password),
    ("POST", "/admin/users/{name}/codes", disable_two_factor),
    ("POST", "/admin/users/{name}/unlink", unlink),
)
