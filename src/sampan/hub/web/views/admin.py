"""For administrators: what failed, who is here, what the storage holds, garbage collection."""

import shutil
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from aiohttp import web
from sqlalchemy import Connection, FromClause, func, select

from sampan.errors import AlreadyExists, Conflict, InvalidArgument, SampanError
from sampan.hub.accounts import invitations, links, two_factor, users
from sampan.hub.accounts.names import check_password
from sampan.hub.accounts.schema import organisations
from sampan.hub.automation.handover import WouldStop, change_rights
from sampan.hub.company import people
from sampan.hub.db.schema import blobs, repositories, tags
from sampan.hub.exchange import Paging, describe_error
from sampan.hub.repositories import figures
from sampan.hub.web.attention import list_troubles
from sampan.hub.web.views.organisations import ask, read_answer
from sampan.hub.web.visit import Visit

PER_PAGE = 50


async def show(visit: Visit, *, collected: str = "", wrong: str = "") -> web.Response:
    """Render the administrators' overview, with a garbage collection's result or error."""
    visit.administrator()
    values = await visit.read(_read_figures)
    usage = await visit.services.workers.run(shutil.disk_usage, visit.services.root_path)
    return visit.render(
        "admin.html",
        tab="overview",
        usage=usage,
        shares=await visit.read(visit.services.census.read),
        disk_is_short=visit.services.room.is_short(),
        collected=collected,
        wrong=wrong,
        **values,
    )


def _read_figures(connection: Connection) -> dict[str, Any]:
    """Return the hub's totals and its ten largest repositories, for the overview page."""

    def count(table: FromClause) -> int:
        return connection.execute(select(func.count()).select_from(table)).scalar_one()

    _, accounts = users.list_accounts(connection, limit=1)
    used = func.coalesce(func.sum(blobs.c.size), 0)
    return {
        "accounts": accounts,
        "organisations": count(organisations),
        "repositories": count(select(repositories).where(~repositories.c.is_pending).subquery()),
        "tags": count(tags),
        "stored": int(connection.execute(select(used)).scalar_one()),
        "pulls": figures.list_pulls(connection),
        "troubles": list_troubles(connection),
    }


async def collect(visit: Visit) -> web.StreamResponse:
    """Run a garbage collection, and show its result on the administrators' overview."""
    await visit.form()
    visit.administrator()
    try:
        return await show(visit, collected=await visit.services.collect_garbage())
    except SampanError as error:
        return await show(visit, wrong=error.message)


async def show_users_page(
    visit: Visit,
    *,
    status: int = 200,
    wrong: str = "",
    given: Mapping[str, str] | None = None,
    made: Sequence[tuple[str, str]] = (),
) -> web.Response:
    """Show the accounts. `given` refills the form; `made` are new invitations' links."""
    visit.administrator()
    asked, words = visit.part(PER_PAGE), visit.query("filter")
    (found, count), invited = await visit.read(
        lambda connection: (
            users.list_accounts(connection, search=words, limit=asked.size, offset=asked.offset),
            invitations.list_invitations(connection, None),
        )
    )
    return visit.render(
        "users.html",
        status=status,
        tab="users",
        accounts=found,
        words=words,
        wrong=wrong,
        given=given or {},
        part=Paging(asked.page, asked.size, count),
        invited=invited,
        made=made,
    )


async def add_user(visit: Visit) -> web.StreamResponse:
    form = await visit.form()
    visit.administrator()
    name, password = form.get("name", "").lower(), form.get("password", "")
    try:
        check_password(password, name=name)
        hashed = await visit.services.workers.run(visit.services.passwords.hash, password)
        await visit.write(
            lambda connection: users.create(
                connection,
                name,
                password_hash=hashed,
                email=form.get("email", ""),
                is_admin=form.get("admin") == "yes",
            )
        )
    except (InvalidArgument, AlreadyExists) as error:
        return await show_users_page(visit, status=400, wrong=error.message, given=form)
    return visit.redirect("/admin/users", note="saved")


async def change_user(visit: Visit) -> web.StreamResponse:
    """Apply the form's action to another account: admin, no-admin, on, off or remove."""
    form, me = await visit.form(), visit.administrator()
    name, action = visit.text("name"), form.get("action", "")
    sure = form.get("sure") == "yes"

    def work(connection: Connection) -> None:
        account = users.get(connection, name)
        if account.id == me.id:
            raise Conflict("administrators don't change themselves here")
        match action:
            case "admin" | "no-admin":
                users.set_flags(connection, account.id, is_admin=action == "admin")
            case "on" | "off":
                change = partial(users.set_flags, connection, account.id, is_active=action == "on")
                change_rights(connection, change, read_answer(form), holder=name)
            case "remove" if sure:
                change = partial(users.remove, connection, name)
                change_rights(connection, change, read_answer(form), holder=name)
            case "remove":
                pass
            case _:
                raise InvalidArgument(f"unknown action {action!r}")

    try:
        await visit.write(work)
    except WouldStop as error:
        title = f"{'Remove' if action == 'remove' else 'Switch off'} {name}?"
        return ask(visit, form, error, title, f"/admin/users/{name}")
    except Conflict as error:
        return await show_users_page(visit, status=409, wrong=describe_error(error))
    if action == "remove" and not sure:
        return visit.render("remove_user.html", tab="users", name=name)
    return visit.redirect("/admin/users", note="removed" if action == "remove" else "saved")


async def show_user(
    visit: Visit, *, status: int = 200, wrong: str = "", wrong_password: str = ""
) -> web.Response:
    """Render the administrators' page of one account, with its forms' error messages."""
    visit.administrator()
    name = visit.text("name")

    def work(connection: Connection) -> tuple[users.Account, bool]:
        found = users.get(connection, name)
        return found, links.is_confirmed(connection, found)

    account, confirmed = await visit.read(work)
    return visit.render(
        "person.html",
        status=status,
        tab="users",
        account=account,
        confirmed=confirmed,
        wrong=wrong,
        wrong_password=wrong_password,
    )


async def set_password(visit: Visit) -> web.StreamResponse:
    """Set another account's password, as an administrator."""
    form = await visit.form()
    visit.administrator()
    name, wanted, services = visit.text("name"), form.get("new_password", ""), visit.services
    try:
        check_password(wanted, name=name)
    except InvalidArgument as error:
        return await show_user(visit, status=400, wrong_password=error.message)
    hashed = await services.workers.run(services.passwords.hash, wanted)
    await visit.write(lambda c: users.set_password(c, users.get(c, name).id, hashed))
    return visit.redirect(f"/admin/users/{name}", note="saved")


async def turn_codes_off(visit: Visit) -> web.StreamResponse:
    """Turn off an account's two-factor codes, as an administrator."""
    await visit.form()
    visit.administrator()
    name = visit.text("name")
    await visit.write(
        lambda connection: two_factor.turn_off(connection, users.get(connection, name))
    )
    return visit.redirect(f"/admin/users/{name}", note="codes-off")


async def unlink(visit: Visit) -> web.StreamResponse:
    """Detach an account from single sign-on, as an administrator."""
    await visit.form()
    visit.administrator()
    name = visit.text("name")
    await visit.write(lambda c: people.release_account(c, users.get(c, name)))
    return visit.redirect(f"/admin/users/{name}", note="saved")


ROUTES = (
    ("GET", "/admin", show),
    ("POST", "/admin/collect", collect),
    ("GET", "/admin/users", show_users_page),
    ("POST", "/admin/users", add_user),
    ("POST", "/admin/users/{name}", change_user),
    ("GET", "/admin/users/{name}", show_user),
    ("POST", "/admin/users/{name}/password", set_password),
    ("POST", "/admin/users/{name}/codes", turn_codes_off),
    ("POST", "/admin/users/{name}/unlink", unlink),
)
