"""Organisations: making one, its members, its settings."""

from collections.abc import Sequence
from functools import partial
from typing import Any

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import AlreadyExists, Conflict, InvalidArgument, NotFound
from sampan.hub.accounts import invitations, organisations, teams, users
from sampan.hub.accounts.names import OFFICIAL
from sampan.hub.accounts.organisations import Organisation
from sampan.hub.accounts.permissions import OrgRole
from sampan.hub.automation.handover import Answer, WouldStop, change_member, change_rights
from sampan.hub.repositories.figures import Holdings
from sampan.hub.web.visit import TOKEN_FIELD, Visit

ROLES = {
    OrgRole.OWNER: "Owner: everything",
    OrgRole.EDITOR: "Editor: makes and changes repositories",
    OrgRole.MEMBER: "Member: what teams give",
}


def read_answer(form: dict[str, str]) -> Answer:
    """Return the form's choice for webhooks and builds that a change would stop, or ASK."""
    given = form.get("automation", "")
    return Answer(given) if given in set(Answer) else Answer.ASK


def ask(
    visit: Visit, form: dict[str, str], error: WouldStop, title: str, path: str
) -> web.Response:
    """Ask what becomes of the webhooks and builds that a change would stop, by the same form
    again.
    """
    given = {name: value for name, value in form.items() if name != TOKEN_FIELD}
    return visit.render(
        "handover.html",
        title=title,
        path=path,
        given=given,
        stopping=error.stopping,
        tokens=error.tokens,
    )


def enter(
    connection: Connection, visit: Visit, *, as_owner: bool = False
) -> tuple[Organisation, bool]:
    """Call organisations.enter for the path's organisation. Also raises SignInNeeded."""
    visit.account()
    return organisations.enter(connection, visit.caller, visit.text("name"), as_owner=as_owner)


async def show_new(visit: Visit) -> web.StreamResponse:
    """Render the form for a new organisation."""
    visit.account()
    return visit.render("new_organisation.html", name="", full_name="", wrong="")


async def create(visit: Visit) -> web.StreamResponse:
    """Create an organisation from the form, owned by the signed-in account."""
    form, account = await visit.form(), visit.account()
    name, full_name = form.get("name", "").lower(), form.get("full_name", "")

    def work(connection: Connection) -> None:
        if name == OFFICIAL and not account.is_admin:
            raise InvalidArgument(f"only administrators make the organisation {OFFICIAL}")
        organisations.create(connection, name, owner=account, full_name=full_name)

    try:
        await visit.write(work)
    except (InvalidArgument, AlreadyExists) as error:
        return visit.render(
            "new_organisation.html",
            status=400,
            name=name,
            full_name=full_name,
            wrong=error.message,
        )
    return visit.redirect(f"/u/{name}", note="organisation")


async def show_members_page(
    visit: Visit,
    *,
    status: int = 200,
    wrong: str = "",
    name: str = "",
    made: Sequence[tuple[str, str]] = (),
) -> web.Response:
    """Show the members; `made` are the addresses and links of new invitations."""

    def work(connection: Connection) -> dict[str, Any]:
        found, owns = enter(connection, visit)
        unguarded = organisations.list_unguarded(connection, found.id) if found.needs_codes else ()
        return {
            "organisation": found,
            "owner": found,
            "owns": owns,
            "members": organisations.list_members(connection, found.id),
            "unguarded": unguarded,
            "invited": invitations.list_invitations(connection, found) if owns else [],
            "teams": teams.list_teams(connection, found.id),
        }

    values = await visit.read(work)
    return visit.render(
        "members.html",
        status=status,
        tab="members",
        role=True,
        roles=ROLES,
        wrong=wrong,
        given=name,
        made=made,
        **values,
    )


async def set_member(visit: Visit) -> web.StreamResponse:
    """Add an account to the organisation, change its role, or remove it."""
    form = await visit.form()
    name = form.get("member", "").lower()

    def work(connection: Connection) -> str:
        found, _ = enter(connection, visit, as_owner=True)
        role = None if form.get("role") == "none" else invitations.check_role(form.get("role", ""))
        change_member(connection, found, name, role, read_answer(form))
        return found.name

    try:
        organisation = await visit.write(work)
    except WouldStop as error:
        what = "Remove" if form.get("role") == "none" else "Change the role of"
        return ask(visit, form, error, f"{what} {name}?", f"/u/{visit.text('name')}/members")
    except (users.UserNotFound, organisations.MemberNotFound, Conflict) as error:
        return await show_members_page(visit, status=400, wrong=error.message, name=name)
    return visit.redirect(f"/u/{organisation}/members", note="member")


async def show_settings(visit: Visit, *, status: int = 200, wrong: str = "") -> web.Response:
    """Render the organisation's settings for an owner, with the error message `wrong`."""
    plan = visit.services.plan

    def work(connection: Connection) -> tuple[Organisation, Holdings]:
        found, _ = enter(connection, visit, as_owner=True)
        return found, visit.services.census.read_holdings(connection, found, plan)

    found, held = await visit.read(work)
    return visit.render(
        "organisation_settings.html",
        status=status,
        tab="settings",
        role=True,
        owns=True,
        organisation=found,
        owner=found,
        held=held,
        wrong=wrong,
    )


async def save(visit: Visit) -> web.StreamResponse:
    """Save the organisation's full name and its repositories' default visibility."""
    form = await visit.form()

    def work(connection: Connection) -> str:
        found, _ = enter(connection, visit, as_owner=True)
        organisations.edit(
            connection,
            found.id,
            full_name=form.get("full_name", ""),
            private_by_default=form.get("visibility") == "private",
        )
        return found.name

    return visit.redirect(f"/u/{await visit.write(work)}/settings", note="saved")


async def set_codes(visit: Visit) -> web.StreamResponse:
    """Set whether the organisation's members need two-factor codes."""
    form, account = await visit.form(), visit.account()

    def work(connection: Connection) -> str:
        found, _ = enter(connection, visit, as_owner=True)
        needed = form.get("needed") == "yes"
        change = partial(organisations.require_codes, connection, found, needed, by=account)
        change_rights(connection, change, read_answer(form), namespace_id=found.id)
        return found.name

    try:
        name = await visit.write(work)
    except WouldStop as error:
        title = "Require two-factor codes?"
        return ask(visit, form, error, title, f"/u/{visit.text('name')}/codes")
    return visit.redirect(f"/u/{name}/settings", note="saved")


async def remove(visit: Visit) -> web.StreamResponse:
    """Remove the organisation if the form confirms its name."""
    form = await visit.form()

    def work(connection: Connection) -> None:
        found, _ = enter(connection, visit, as_owner=True)
        if form.get("confirm") != found.name:
            raise InvalidArgument("type the organisation's name to remove it")
        organisations.remove(connection, found.name)

    try:
        await visit.write(work)
    except (InvalidArgument, Conflict, NotFound) as error:
        return await show_settings(visit, status=400, wrong=error.message)
    return visit.redirect("/", note="removed")


ROUTES = (
    ("GET", "/organisations/new", show_new),
    ("POST", "/organisations/new", create),
    ("GET", "/u/{name}/members", show_members_page),
    ("POST", "/u/{name}/members", set_member),
    ("GET", "/u/{name}/settings", show_settings),
    ("POST", "/u/{name}/settings", save),
    ("POST", "/u/{name}/codes", set_codes),
    ("POST", "/u/{name}/remove", remove),
)
