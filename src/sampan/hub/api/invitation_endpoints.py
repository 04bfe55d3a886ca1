"""Docker Hub-compatible invitation endpoints.

If email is not configured, the response has the link in `invite_url` for the inviter to forward.
"""

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import invitations, organisations, users
from sampan.hub.accounts.invitations import Invited
from sampan.hub.accounts.organisations import Organisation
from sampan.hub.api import shapes
from sampan.hub.api.calls import ApiCall, Json, answer

INVITEES_MOST = 50


class _Invitations(msgspec.Struct, frozen=True):
    org: str
    invitees: list[str]
    team: str = ""
    role: str = "member"
    dry_run: bool = False


def _describe(invitation: Invited) -> Json:
    return {
        "id": invitation.link.id,
        "inviter_username": invitation.link.inviter,
        "invitee": invitation.link.email,
        "org": invitation.organisation,
        "team": invitation.link.team,
        "role": invitation.link.role,
        "created_at": shapes.format_time(invitation.link.created_ns),
    }


def _send(call: ApiCall, invitation: Invited, secret: str) -> Json:
    """Email the invitation and describe it, including the link if email is not configured."""
    url = call.deliver(
        invitation.link.email, secret, invitation.organisation, invitation.link.inviter
    )
    return _describe(invitation) | ({"invite_url": url} if url else {})


async def invite(call: ApiCall, given: _Invitations) -> Json:
    """Create and send invitations, unless `dry_run` is set; return a status per invitee.

    Owners only. Raises TooManyAttempts if the caller exceeds the email rate limit.
    """
    account = call.account()
    if len(given.invitees) > INVITEES_MOST:
        raise InvalidArgument(f"at most {INVITEES_MOST} invitees at once")
    if not given.dry_run:
        call.services.post.count_caused(account.name, len(given.invitees))
    invitations.check_role(given.role)

    def work(connection: Connection) -> list[tuple[str, str, Invited | None, str]]:
        organisation, _ = organisations.enter(connection, call.caller, given.org, as_owner=True)
        rows = []
        for invitee in given.invitees:
            status, secret = _invite_one(connection, organisation, given, invitee)
            made = invitations.find(connection, secret) if secret else None
            rows.append((invitee, status, made, secret))
        return rows

    shown = []
    for invitee, status, made, secret in await call.write(work):
        invite = {"invite": _send(call, made, secret)} if made else {}
        shown.append({"invitee": invitee, "status": status, **invite})
    return {"invitees": shown}


def _invite_one(
    connection: Connection, organisation: Organisation, given: _Invitations, invitee: str
) -> tuple[str, str]:
    """Invite one person; return Docker Hub's status string, and the link's secret or ""."""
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


def list_invitations(call: ApiCall, connection: Connection) -> Json:
    organisation = call.own(connection)
    pending = invitations.list_invitations(connection, organisation)
    return {"data": [_describe(Invited(link, organisation.name)) for link in pending]}


def _get_own(connection: Connection, call: ApiCall) -> tuple[Invited, Organisation | None]:
    """Return the path's invitation and its organisation.

    Raises NotFound or Denied if the caller may not change the invitation.
    """
    invitation = invitations.get(connection, call.text("id"))
    if invitation.organisation:
        return invitation, organisations.enter(
            connection, call.caller, invitation.organisation, as_owner=True
        )[0]
    if not call.caller.is_admin:
        raise invitations.InvitationNotFound
    return invitation, None


def withdraw(call: ApiCall, connection: Connection) -> None:
    invitation, organisation = _get_own(connection, call)
    invitations.withdraw(connection, invitation.link.id, organisation)


async def resend(call: ApiCall) -> web.Response | None:
    """Send the invitation again with a new link, which replaces the old one."""
    call.services.post.count_caused(call.account().name)

    def work(connection: Connection) -> tuple[Invited, str]:
        invitation, _ = _get_own(connection, call)
        return invitation, invitations.renew(connection, invitation.link)

    invitation, secret = await call.write(work)
    shape = _send(call, invitation, secret)
    return answer(shape) if "invite_url" in shape else None
