"""Docker Hub-compatible invitation endpoints.

If email is not configured, the response has the link in `invite_url` for the inviter to forward.
"""

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import invitations, organisations, users
from sampan.hub.accounts.invitations import Invitation
from sampan.hub.accounts.organisations import Organisation
from sampan.hub.api import serializers
from sampan.hub.api.calls import ApiCall, Json, make_json_response

MAX_INVITEES = 50


class _BulkInviteBody(msgspec.Struct, frozen=True):
    org: str
    invitees: list[str]
    team: str = ""
    role: str = "member"
    dry_run: bool = False


def _describe(invitation: Invitation) -> Json:
    return {
        "id": invitation.link.id,
        "inviter_username": invitation.link.inviter,
        "invitee": invitation.link.email,
        "org": invitation.organisation,
        "team": invitation.link.team,
        "role": invitation.link.role,
        "created_at": serializers.format_time(invitation.link.created_ns),
    }


def _send(call: ApiCall, invitation: Invitation, secret: str) -> Json:
    """Email the invitation and describe it, including the link if email is not configured."""
    url = call.send_invitation(
        invitation.link.email, secret, invitation.organisation, invitation.link.inviter
    )
    return _describe(invitation) | ({"invite_url": url} if url else {})


async def invite(call: ApiCall, body: _BulkInviteBody) -> Json:
    """Create and send invitations, unless `dry_run` is set. Owners only.

    Returns `{"invitees": [{"invitee", "status", "invite"}]}`, with `invite` only for a created
    invitation. Raises InvalidArgument for an unknown role or more than MAX_INVITEES, and
    TooManyAttempts if the caller exceeds the email rate limit.
    """
    account = call.require_account()
    if len(body.invitees) > MAX_INVITEES:
        raise InvalidArgument(f"at most {MAX_INVITEES} invitees at once")
    if not body.dry_run:
        call.services.mailer.charge_account(account.name, len(body.invitees))
    invitations.parse_role(body.role)

    def create_invitations(connection: Connection) -> list[tuple[str, str, Invitation | None, str]]:
        organisation, _ = organisations.require_membership(
            connection, call.caller, body.org, as_owner=True
        )
        rows = []
        for invitee in body.invitees:
            status, secret = _invite_one(connection, organisation, body, invitee)
            invitation = invitations.find(connection, secret) if secret else None
            rows.append((invitee, status, invitation, secret))
        return rows

    results = []
    for invitee, status, invitation, secret in await call.write(create_invitations):
        invite = {"invite": _send(call, invitation, secret)} if invitation else {}
        results.append({"invitee": invitee, "status": status, **invite})
    return {"invitees": results}


def _invite_one(
    connection: Connection, organisation: Organisation, body: _BulkInviteBody, invitee: str
) -> tuple[str, str]:
    """Invite an email address or a user name; return a status, and the link's secret or "".

    The status is "invited", "existing_org_member" or "invalid_email_or_docker_id". A dry run
    creates nothing and does not validate the address.
    """
    is_address = "@" in invitee
    account = (users.find_by_email if is_address else users.find)(connection, invitee.lower())
    if account and organisations.find_role(connection, organisation.id, account.id):
        return "existing_org_member", ""
    email = invitee if is_address else (account.email if account else "")
    try:
        if body.dry_run and email:
            return "invited", ""
        options = {"role": body.role, "team": body.team}
        return "invited", invitations.invite(connection, email, organisation, **options)
    except InvalidArgument:
        return "invalid_email_or_docker_id", ""


def list_invitations(call: ApiCall, connection: Connection) -> Json:
    """Return the organisation's valid invitations as `{"data": [...]}`, unpaged. Owners only."""
    organisation = call.require_ownership(connection)
    pending = invitations.list_invitations(connection, organisation)
    return {"data": [_describe(Invitation(link, organisation.name)) for link in pending]}


def _get_managed_invitation(
    connection: Connection, call: ApiCall
) -> tuple[Invitation, Organisation | None]:
    """Return the path's invitation and its organisation, or None for an invitation to the hub.

    Raises NotFound or Denied unless the caller owns the organisation or is a hub administrator.
    """
    invitation = invitations.get(connection, call.get_path_param("id"))
    if invitation.organisation:
        return invitation, organisations.require_membership(
            connection, call.caller, invitation.organisation, as_owner=True
        )[0]
    if not call.caller.is_admin:
        raise invitations.InvitationNotFound
    return invitation, None


def revoke(call: ApiCall, connection: Connection) -> None:
    """Delete the path's invitation, with an audit entry. Owners and hub administrators only."""
    invitation, organisation = _get_managed_invitation(connection, call)
    invitations.revoke(connection, invitation.link.id, organisation)


async def resend(call: ApiCall) -> web.Response | None:
    """Send the invitation again with a new link and expiry, and the caller as its inviter.

    Counts against the caller's email rate limit. Returns None, or the invitation with `invite_url`
    if email is not configured.
    """
    call.services.mailer.charge_account(call.require_account().name)

    def renew(connection: Connection) -> tuple[Invitation, str]:
        invitation, _ = _get_managed_invitation(connection, call)
        return invitation, invitations.renew(connection, invitation.link)

    invitation, secret = await call.write(renew)
    body = _send(call, invitation, secret)
    return make_json_response(body) if "invite_url" in body else None
