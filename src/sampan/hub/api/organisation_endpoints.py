"""Organisations, their members and teams ("groups" in this API).

Members see an organisation's people; owners (and administrators of the hub) change them. To
everybody else the members don't exist, though the organisation's profile does.
"""

import csv
import io
from collections.abc import Callable
from typing import Any, TypeVar

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import organisations, teams, users
from sampan.hub.accounts.invitations import check_role
from sampan.hub.accounts.organisations import Organisation
from sampan.hub.accounts.teams import Team
from sampan.hub.api import shapes
from sampan.hub.api.calls import ApiCall, answer, answer_empty
from sampan.hub.automation.handover import Answer, change_member

Result = TypeVar("Result")


class _TeamBody(msgspec.Struct, frozen=True):
    name: str | None = None
    description: str | None = None


class _MemberBody(msgspec.Struct, frozen=True):
    member: str = ""


class _RoleBody(msgspec.Struct, frozen=True):
    role: str = ""


async def change(call: ApiCall, work: Callable[[Connection, Organisation], Result]) -> Result:
    """Run `work` in a write transaction, if the caller owns the path's organisation."""
    call.account()
    name = call.text("org_name")

    def enter(connection: Connection) -> Result:
        found, _ = organisations.enter(connection, call.caller, name, as_owner=True)
        return work(connection, found)

    return await call.write(enter)


async def _look(call: ApiCall, work: Callable[[Connection, Organisation], Result]) -> Result:
    """Run `work` in a read transaction, if the caller is a member of the path's organisation."""
    call.account()
    name = call.text("org_name")
    return await call.read(
        lambda connection: work(connection, organisations.enter(connection, call.caller, name)[0])
    )


async def get_organisation(call: ApiCall) -> web.Response:
    name = call.text("org_name")
    found = await call.read(lambda connection: organisations.get(connection, name))
    return answer(shapes.describe_organisation(found))


async def list_members(call: ApiCall) -> web.Response:
    """Answer with a page of the organisation's members, filtered by search text and role."""
    part = call.part()
    members = await _look(
        call, lambda connection, found: organisations.list_members(connection, found.id)
    )
    wanted, role = call.query("search").lower(), call.query("role").lower()
    chosen = [
        each
        for each in members
        if wanted in f"{each.name} {each.full_name} {each.email}".lower()
        and (not role or each.role.value == role)
    ]
    rows = [shapes.describe_member(each) for each in part.cut(chosen)]
    return call.page(part, len(chosen), rows)


async def export_members(call: ApiCall) -> web.Response:
    """Answer with the organisation's members as a CSV file."""
    members = await change(
        call, lambda connection, found: organisations.list_members(connection, found.id)
    )
    out = io.StringIO()
    rows = csv.writer(out)
    rows.writerow(["Name", "Username", "Email", "Type", "Role", "Teams"])
    for each in members:
        cells = [each.full_name, each.name, each.email, "User", each.role.value]
        rows.writerow([_defuse(cell) for cell in (*cells, ", ".join(each.teams))])
    return web.Response(
        text=out.getvalue(),
        content_type="text/csv",
        headers={"Content-Disposition": 'attachment; filename="members.csv"'},
    )


def _defuse(cell: str) -> str:
    """Quote a cell that a spreadsheet would run as a formula."""
    return f"'{cell}" if cell[:1] in {"=", "+", "-", "@", "\t", "\r"} else cell


def read_answer(call: ApiCall) -> Answer:
    """Read from the query what becomes of webhooks and builds that a change would stop.

    By default they stop, since scripts written for Docker Hub don't know the question.
    """
    given = call.query("automation", Answer.LEAVE)
    if given not in set(Answer):
        raise InvalidArgument(f"automation is {', '.join(Answer)}")
    return Answer(given)


async def set_member(call: ApiCall, given: _RoleBody) -> web.Response:
    """Set an account's role in the organisation, and answer with the member."""
    role, name = check_role(given.role), call.text("username")

    def work(connection: Connection, found: Organisation) -> dict[str, Any]:
        change_member(connection, found, name, role, read_answer(call))
        members = organisations.list_members(connection, found.id)
        return shapes.describe_member(next(each for each in members if each.name == name))

    return answer(await change(call, work))


async def remove_member(call: ApiCall) -> web.Response:
    name = call.text("username")
    await change(
        call, lambda connection, org: change_member(connection, org, name, None, read_answer(call))
    )
    return answer_empty()


async def list_teams(call: ApiCall) -> web.Response:
    part = call.part()
    found = await _look(call, lambda connection, org: teams.list_teams(connection, org.id))
    chosen = part.cut(found)
    return call.page(part, len(found), list(map(shapes.describe_team, chosen)))


async def create_team(call: ApiCall, given: _TeamBody) -> web.Response:
    made = await change(
        call,
        lambda connection, org: teams.create(
            connection, org, given.name or "", given.description or ""
        ),
    )
    return answer(shapes.describe_team(made), 201)


def _get_team(connection: Connection, call: ApiCall, org: Organisation) -> Team:
    return teams.get(connection, org, call.text("group_name"))


async def get_team(call: ApiCall) -> web.Response:
    found = await _look(call, lambda connection, org: _get_team(connection, call, org))
    return answer(shapes.describe_team(found))


async def edit_team(call: ApiCall, given: _TeamBody) -> web.Response:

    def work(connection: Connection, org: Organisation) -> Team:
        found = _get_team(connection, call, org)
        name = found.name if given.name is None else given.name
        kept = "" if call.request.method == "PUT" else found.description
        text = kept if given.description is None else given.description
        teams.edit(connection, found, name=name, description=text)
        return teams.get(connection, org, name)

    return answer(shapes.describe_team(await change(call, work)))


async def remove_team(call: ApiCall) -> web.Response:
    await change(
        call, lambda connection, org: teams.remove(connection, _get_team(connection, call, org))
    )
    return answer_empty()


async def list_team_members(call: ApiCall) -> web.Response:
    part = call.part()
    found = await _look(
        call,
        lambda connection, org: teams.list_members(connection, _get_team(connection, call, org)),
    )
    rows = [
        {"username": name, "full_name": full_name, "email": email}
        for name, full_name, email in part.cut(found)
    ]
    return call.page(part, len(found), rows)


async def add_team_member(call: ApiCall, given: _MemberBody) -> web.Response:

    def work(connection: Connection, org: Organisation) -> None:
        account = users.get(connection, given.member)
        teams.add_member(connection, org, _get_team(connection, call, org), account)

    await change(call, work)
    return answer({"username": given.member})


async def remove_team_member(call: ApiCall) -> web.Response:
    def work(connection: Connection, org: Organisation) -> None:
        account = users.get(connection, call.text("username"))
        teams.remove_member(connection, _get_team(connection, call, org), account)

    await change(call, work)
    return answer_empty()
