"""Invitations to the hub, or to an organisation with a role and an optional team.

Anyone with the link can accept it once, with an existing or a new account, even if sign-up is
disabled. An invitation is valid only while the inviter could still create it. It becomes invalid if
the inviter leaves or loses the role, or if the access token that created it is no longer valid.
"""

import time
import uuid
from collections.abc import Sequence

from msgspec import Struct
from sqlalchemy import Connection, delete, select

from sampan.errors import Denied, InvalidArgument, NotFound
from sampan.hub.accounts import links, organisations, teams, users
from sampan.hub.accounts.links import INVITATION, OneTimeLink
from sampan.hub.accounts.login_tables import login_links
from sampan.hub.accounts.names import InvalidField, check_email
from sampan.hub.accounts.organisations import Organisation
from sampan.hub.accounts.permissions import OrgRole
from sampan.hub.accounts.token_callers import find_caller
from sampan.hub.accounts.users import Account, Principal
from sampan.hub.audit.actors import get_actor
from sampan.hub.audit.entries import audit_action
from sampan.hub.db.rows import get_record, make_record
from sampan.hub.db.schema import namespaces


class Invitation(Struct, frozen=True):
    """An invitation with its organisation's name, which is "" for an invitation to the hub."""

    link: OneTimeLink
    organisation: str


class InvitationNotFound(NotFound):
    def __init__(self) -> None:
        super().__init__("no such invitation")


def invite(
    connection: Connection,
    email: str,
    organisation: Organisation | None = None,
    *,
    role: str = OrgRole.MEMBER.value,
    team: str = "",
) -> str:
    """Create an invitation, replacing any for the same address and target; return its secret.

    Writes an audit entry but sends no email. Raises InvalidField for an invalid address, NotFound
    for an unknown team and InvalidArgument for an unknown role.
    """
    if not check_email(email):
        raise InvalidField("email", "an email address is required")
    if organisation and team:
        teams.get(connection, organisation, team)
    organisation_id = organisation.id if organisation else None
    is_duplicate = (login_links.c.kind == INVITATION) & (login_links.c.email == email)
    is_duplicate &= login_links.c.organisation_id.is_not_distinct_from(organisation_id)
    connection.execute(delete(login_links).where(is_duplicate))
    if organisation:
        audit_action(connection, "org.member.invited", organisation.name, who=email)
    else:
        audit_action(connection, "user.invited", "", who=email)
    return links.create(
        connection,
        INVITATION,
        email=email,
        organisation_id=organisation_id,
        role=parse_role(role).value if organisation else "",
        team=team,
        **_make_inviter_columns(),
    )


def renew(connection: Connection, link: OneTimeLink) -> str:
    """Renew the invitation with the caller as its inviter, and return the new secret."""
    return links.renew(connection, link, **_make_inviter_columns())


def _make_inviter_columns() -> dict[str, str]:
    """Return the link columns `inviter` and `stamp` for the current actor.

    These hold the actor's name ("" for a CLI command) and its access token's ID without dashes.
    """
    actor = get_actor()
    return {"inviter": actor.name, "stamp": actor.token_id.replace("-", "")}


def _is_valid(connection: Connection, link: OneTimeLink, organisation: str) -> bool:
    """Return whether the inviter could still make this invitation; True if it has no inviter.

    The inviter's account must be active and not newer than the invitation, and any access token
    used must be valid. The inviter must be a hub administrator or own `organisation`.
    """
    if not link.inviter:
        return True
    if link.stamp:
        token_id = str(uuid.UUID(link.stamp))
        caller = find_caller(connection, link.inviter, token_id=token_id) or Principal()
    else:
        caller = Principal(users.find(connection, link.inviter))
    account = caller.account
    if account is None or not account.is_active or account.created_ns > link.created_ns:
        return False
    if not organisation:
        return caller.is_admin
    try:
        organisations.require_membership(connection, caller, organisation, as_owner=True)
    except (Denied, NotFound):
        return False
    return True


def parse_role(role: str) -> OrgRole:
    """Parse a role name, ignoring case. Raises InvalidArgument for an unknown role."""
    try:
        return OrgRole(role.lower())
    except ValueError:
        raise InvalidArgument("role must be owner, editor or member") from None


def list_invitations(
    connection: Connection, organisation: Organisation | None
) -> list[OneTimeLink]:
    """Return the valid, unexpired invitations to `organisation` (None: the hub), newest first."""
    organisation_id = organisation.id if organisation else None
    rows = connection.execute(
        select(login_links)
        .where(
            login_links.c.kind == INVITATION,
            login_links.c.organisation_id.is_not_distinct_from(organisation_id),
            login_links.c.expires_ns > time.time_ns(),
        )
        .order_by(login_links.c.created_ns.desc())
    )
    name = organisation.name if organisation else ""
    invitation_links = (make_record(OneTimeLink, row) for row in rows)
    return [link for link in invitation_links if _is_valid(connection, link, name)]


def get(connection: Connection, invitation_id: str) -> Invitation:
    """Return the invitation, even if it has expired. Raises InvitationNotFound."""
    query = select(login_links).filter_by(id=invitation_id, kind=INVITATION)
    link = get_record(connection, OneTimeLink, query, InvitationNotFound)
    return _add_organisation(connection, link)


def _add_organisation(connection: Connection, link: OneTimeLink) -> Invitation:
    """Pair an invitation's link with its organisation's name, or "" if it has none."""
    name = select(namespaces.c.name).filter_by(id=link.organisation_id)
    return Invitation(link, connection.scalar(name) or "")


def revoke(connection: Connection, invitation_id: str, organisation: Organisation | None) -> None:
    """Delete an invitation to this organisation (None: to the hub), and write an audit entry.

    Raises InvitationNotFound.
    """
    invitation = get(connection, invitation_id)
    if invitation.link.organisation_id != (organisation.id if organisation else None):
        raise InvitationNotFound
    connection.execute(delete(login_links).filter_by(id=invitation_id))
    action = "org.member.uninvited" if organisation else "user.uninvited"
    audit_action(connection, action, invitation.organisation, who=invitation.link.email)


def find(connection: Connection, secret: str) -> Invitation:
    """Return the valid invitation with this secret. Raises LinkExpired, NotFound."""
    invitation = _add_organisation(connection, links.get_by_secret(connection, INVITATION, secret))
    if not _is_valid(connection, invitation.link, invitation.organisation):
        raise NotFound(
            f"this invitation is no longer valid because {invitation.link.inviter} may no longer "
            "invite people: ask for a new one"
        )
    return invitation


def accept(connection: Connection, secret: str, account: Account) -> str:
    """Consume the invitation and add the account to its organisation and team.

    An existing member's role is unchanged, and a deleted team is skipped. Returns the
    organisation's name, or "" for an invitation to the hub. Raises LinkExpired or NotFound.
    """
    invitation = find(connection, secret)
    links.remove(connection, INVITATION, secret)
    if not invitation.organisation:
        return ""
    organisation = organisations.get(connection, invitation.organisation)
    if organisations.find_role(connection, organisation.id, account.id) is None:
        organisations.set_member(connection, organisation, account, OrgRole(invitation.link.role))
    if invitation.link.team and (
        team := teams.find(connection, organisation, invitation.link.team)
    ):
        teams.add_member(connection, organisation, team, account)
    return organisation.name


def split_addresses(text: str) -> Sequence[str]:
    """Split email addresses at commas, semicolons and whitespace, and remove duplicates."""
    return list(dict.fromkeys(text.replace(",", " ").replace(";", " ").split()))
