"""Invitations as on Docker Hub; and what administrators do for people who can't sign in.

Where the hub sends no mail, an invitation carries its link in `invite_url`, to be handed over.
"""

from functools import partial
from typing import Any

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import Denied, InvalidArgument
from sampan.hub.accounts import invitations, organisations, two_factor, users
from sampan.hub.accounts.invitations import Invited
from sampan.hub.accounts.names import check_password
from sampan.hub.accounts.organisations import Organisation
from sampan.hub.api import shapes
from sampan.hub.api.calls import ApiCall, answer, answer_empty
from sampan.hub.api.organisation_endpoints import change, read_answer
from sampan.hub.automation.handover import change_rights

INVITEES_MOST = 50


class _Invitations(msgspec.Struct, frozen=True):
    org: str
    invitees: list[str]
    team: str = ""
    role: str = "member"
    dry_run: bool = False


class _Password(msgspec.Struct, frozen=True):
    password: str = ""


class _Organisation(msgspec.Struct, frozen=True):
    two_factor_required: bool


def _describe(found: Invited) -> dict[str, Any]:
    return {
        "id": found.link.id,
        "inviter_username": found.link.inviter,
        "invitee": found.link.email,
        "org": found.organisation,
        "team": found.link.team,
        "role": found.link.role,
        "created_at": shapes.format_time(found.link.created_ns),
    }


def _send(call: ApiCall, found: Invited, secret: str) -> dict[str, Any]:
    """Mail the invitation and return its description, which has the link if there is no mail."""
    post, link = call.services.post, found.link
    if not post.is_on:
        base = call.services.base_url(call.request)
        return {**_describe(found), "invite_url": f"{base}/invitation/{secret}"}
    names = {"organisation": found.organisation, "inviter": link.inviter}
    post.send(post.writer.invitation(link.email, secret, **names))
    return _describe(found)


async def invite(call: ApiCall, given: _Invitations) -> web.Response:
    account = call.account()
    if len(given.invitees) > INVITEES_MOST:
        raise InvalidArgument(f"at most {INVITEES_MOST} invitees at once")
    if not given.dry_run:
        call.services.post.count_caused(account.name, len(given.invitees))
    invitations.check_role(given.role)

    def work(connection: Connection) -> list[tuple[str, str, Invited | None, str]]:
        organisation, _ = organisations.enter(connection, call.caller, given.org, as_owner=True)
        rows = []
        for each in given.invitees:
            status, secret = _invite_one(connection, organisation, given, each)
            made = invitations.find(connection, secret) if secret else None
            rows.append((each, status, made, secret))
        return rows

    shown = []
    for invitee, status, made, secret in await call.write(work):
        invite = {"invite": _send(call, made, secret)} if made else {}
        shown.append({"invitee": invitee, "status": status, **invite})
    return answer({"invitees": shown}, 202)


def _invite_one(
    connection: Connection, organisation: Organisation, given: _Invitations, invitee: str
) -> tuple[str, str]:
    """Invite one person; return the status in Docker Hub's words, and the link's secret."""
    is_address = "@" in invitee
    account = (users.find_by_email if is_address else users.find)(connection, invitee.lower())
    if account and organisations.find_role(connection, organisation.id, account.id):
        return "existing_org_member", ""
    email = invitee if is_address else (account.email if account else "")
    try:
        if given.dry_run and email:
            return "invited", ""
        options = {"role": given.role, "team": given.team}
        return "invited", invitations.invite(connection, email, organisation, **options)
    except InvalidArgument:
        return "invalid_email_or_docker_id", ""


async def list_invitations(call: ApiCall) -> web.Response:
    def work(connection: Connection, found: Organisation) -> list[dict[str, Any]]:
        pending = invitations.list_invitations(connection, found)
        return [_describe(Invited(link, found.name)) for link in pending]

    return answer({"data": await change(call, work)})


def _get_own(connection: Connection, call: ApiCall) -> tuple[Invited, Organisation | None]:
    """Return the path's invitation and its organisation, if the caller may change it."""
    found = invitations.get(connection, call.text("id"))
    if found.organisation:
        return found, organisations.enter(
            connection, call.caller, found.organisation, as_owner=True
        )[0]
    if not call.caller.is_admin:
        raise invitations.InvitationNotFound
    return found, None


async def withdraw(call: ApiCall) -> web.Response:
    """Withdraw the pending invitation that the request names."""
    call.account()

    def work(connection: Connection) -> None:
        found, organisation = _get_own(connection, call)
        invitations.withdraw(connection, found.link.id, organisation)

    await call.write(work)
    return answer_empty()


async def resend(call: ApiCall) -> web.Response:
    """Send the invitation again with a new link, which replaces the old one."""
    call.services.post.count_caused(call.account().name)

    def work(connection: Connection) -> tuple[Invited, str]:
        found, _ = _get_own(connection, call)
        return found, invitations.renew(connection, found.link)

    found, secret = await call.write(work)
    shape = _send(call, found, secret)
    return answer(shape) if "invite_url" in shape else answer_empty()


def _demand_administrator(call: ApiCall) -> None:
    call.account()
    if not call.caller.is_admin:
        raise Denied("only administrators of the hub may do that")


async def set_password(call: ApiCall, given: _Password) -> web.Response:
    """Set the named user's password; only administrators may do so."""
    _demand_administrator(call)
    name = call.text("username")
    services = call.services
    hashed = await services.workers.run(
        services.passwords.hash, check_password(given.password, name=name)
    )
    await call.write(lambda c: users.set_password(c, users.get(c, name).id, hashed))
    return answer_empty()


async def turn_codes_off(call: ApiCall) -> web.Response:
    """Turn off the named user's two-factor codes; only administrators may do so."""
    _demand_administrator(call)
    name = call.text("username")
    await call.write(
        lambda connection: two_factor.turn_off(connection, users.get(connection, name))
    )
    return answer_empty()


async def edit_organisation(call: ApiCall, given: _Organisation) -> web.Response:
    """Set whether the organisation requires two-factor codes of its members."""
    account = call.account()

    def work(connection: Connection, found: Organisation) -> Organisation:
        needed = given.two_factor_required
        change = partial(organisations.require_codes, connection, found, needed, by=account)
        change_rights(connection, change, read_answer(call), namespace_id=found.id)
        return organisations.get(connection, found.name)

    return answer(shapes.describe_organisation(await change(call, work)))
