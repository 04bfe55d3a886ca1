"""Organisations, their members and teams ("groups" in this API).

Members can list an organisation's members; owners and hub administrators can change them. Other
users see only the organisation's profile.
"""

import csv
import io

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import organisations, teams, users
from sampan.hub.accounts.invitations import parse_role
from sampan.hub.accounts.teams import Team
from sampan.hub.api import serializers
from sampan.hub.api.calls import ApiCall, Json
from sampan.hub.automation.ownership_transfer import (
    TakeoverChoice,
    change_member,
    change_two_factor_required,
)


class _TeamBody(msgspec.Struct, frozen=True):
    name: str | None = None
    description: str | None = None


class _MemberBody(msgspec.Struct, frozen=True):
    member: str = ""


class _RoleBody(msgspec.Struct, frozen=True):
    role: str = ""


class _OrganisationBody(msgspec.Struct, frozen=True):
    two_factor_required: bool


def get_organisation(call: ApiCall, connection: Connection) -> Json:
    """Describe the path's organisation. Needs no login. Raises OrganisationNotFound."""
    return serializers.describe_organisation(
        organisations.get(connection, call.get_path_param("org_name"))
    )


def edit_organisation(call: ApiCall, connection: Connection, body: _OrganisationBody) -> Json:
    """Set whether members need two-factor authentication, and describe the organisation.

    `?automation=` decides about webhooks and builds that the change would stop.
    """
    organisation = call.require_ownership(connection)
    required = body.two_factor_required
    change_two_factor_required(
        connection, organisation, required, parse_automation_choice(call), by=call.require_account()
    )
    return get_organisation(call, connection)


def list_members(call: ApiCall, connection: Connection) -> Json:
    """Describe a page of the organisation's members, filtered by `search` and `role`.

    Requires membership. Both filters ignore case; `search` matches the name, full name or email
    address.
    """
    search = call.query("search").lower()
    role = call.query("role").lower()
    members = [
        member
        for member in organisations.list_members(
            connection, call.require_membership(connection)[0].id
        )
        if search in f"{member.name} {member.full_name} {member.email}".lower()
        and (not role or member.role.value == role)
    ]
    return call.paginate(members, serializers.describe_member)


def export_members(call: ApiCall, connection: Connection) -> web.Response:
    """Return the members as the download members.csv, with formulas escaped. Owners only."""
    members = organisations.list_members(connection, call.require_ownership(connection).id)
    out = io.StringIO()
    writer = csv.writer(out)
    writer.writerow(["Name", "Username", "Email", "Type", "Role", "Teams"])
    for member in members:
        cells = [member.full_name, member.name, member.email, "User", member.role.value]
        writer.writerow([_escape_formula(cell) for cell in (*cells, ", ".join(member.teams))])
    return web.Response(
        text=out.getvalue(),
        content_type="text/csv",
        headers={"Content-Disposition": 'attachment; filename="members.csv"'},
    )


def _escape_formula(cell: str) -> str:
    """Prefix an apostrophe to a cell that a spreadsheet would run as a formula."""
    return f"'{cell}" if cell[:1] in {"=", "+", "-", "@", "\t", "\r"} else cell


def parse_automation_choice(call: ApiCall) -> TakeoverChoice:
    """Return the `automation` query parameter, for webhooks and builds that a change would stop.

    The default lets them stop, because scripts written for Docker Hub do not send the parameter.
    Raises InvalidArgument for an unknown value.
    """
    choice = call.query("automation", TakeoverChoice.LEAVE)
    if choice not in set(TakeoverChoice):
        raise InvalidArgument(f"automation is {', '.join(TakeoverChoice)}")
    return TakeoverChoice(choice)


def set_member(call: ApiCall, connection: Connection, body: _RoleBody) -> Json:
    """Add a member or change their role, and describe the member.

    `?automation=` decides about webhooks and builds that the change would stop.
    """
    role = parse_role(body.role)
    name = call.get_path_param("username")
    organisation = call.require_ownership(connection)
    change_member(connection, organisation, name, role, parse_automation_choice(call))
    members = organisations.list_members(connection, organisation.id)
    return serializers.describe_member(next(member for member in members if member.name == name))


def remove_member(call: ApiCall, connection: Connection) -> None:
    """Remove a member; `?automation=` decides about their webhooks and builds."""
    change_member(
        connection,
        call.require_ownership(connection),
        call.get_path_param("username"),
        None,
        parse_automation_choice(call),
    )


def list_teams(call: ApiCall, connection: Connection) -> Json:
    """Describe a page of the organisation's teams, sorted by name. Requires membership."""
    all_teams = teams.list_teams(connection, call.require_membership(connection)[0].id)
    return call.paginate(all_teams, serializers.describe_team)


def create_team(call: ApiCall, connection: Connection, body: _TeamBody) -> Json:
    """Create a team, write an audit entry, and describe the team. Owners only."""
    team = teams.create(
        connection, call.require_ownership(connection), body.name or "", body.description or ""
    )
    return serializers.describe_team(team)


def _get_team(call: ApiCall, connection: Connection) -> Team:
    """Return the team in the path. GET requires membership; other methods require ownership."""
    organisation, _ = call.require_membership(connection, as_owner=call.request.method != "GET")
    return teams.get(connection, organisation, call.get_path_param("group_name"))


def get_team(call: ApiCall, connection: Connection) -> Json:
    return serializers.describe_team(_get_team(call, connection))


def edit_team(call: ApiCall, connection: Connection, body: _TeamBody) -> Json:
    """Update the team and describe it. PUT clears an omitted description; PATCH keeps it."""
    team = _get_team(call, connection)
    name = team.name if body.name is None else body.name
    fallback = "" if call.request.method == "PUT" else team.description
    description = fallback if body.description is None else body.description
    teams.edit(connection, team, name=name, description=description)
    return serializers.describe_team(
        teams.get(connection, call.require_ownership(connection), name)
    )


def remove_team(call: ApiCall, connection: Connection) -> None:
    """Delete the path's team and write an audit entry. Owners only."""
    teams.remove(connection, _get_team(call, connection))


def list_team_members(call: ApiCall, connection: Connection) -> Json:
    """Return a page of the team's members, each as `{"username", "full_name", "email"}`."""
    members = teams.list_members(connection, _get_team(call, connection))
    fields = ("username", "full_name", "email")
    return call.paginate(members, lambda member: dict(zip(fields, member, strict=True)))


def add_team_member(call: ApiCall, connection: Connection, body: _MemberBody) -> Json:
    """Add an organisation member to the team, unless already in it, and return `{"username"}`."""
    team = _get_team(call, connection)
    teams.add_member(
        connection, call.require_ownership(connection), team, users.get(connection, body.member)
    )
    return {"username": body.member}


def remove_team_member(call: ApiCall, connection: Connection) -> None:
    """Remove the path's user from the team, with an audit entry. Owners only."""
    team = _get_team(call, connection)
    teams.remove_member(connection, team, users.get(connection, call.get_path_param("username")))
