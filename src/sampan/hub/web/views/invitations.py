"""Pages that create and accept invitations to an organisation or to the hub."""

from functools import partial

from sqlalchemy import Connection

from sampan.errors import InvalidArgument, NotFound
from sampan.hub.accounts import invitations
from sampan.hub.accounts.organisations import Organisation
from sampan.hub.web.views.admin import show_users_page
from sampan.hub.web.views.organisations import show_members_page
from sampan.hub.web.web_request import View, ViewResult, WebRequest, rerender_on_error

MAX_INVITEES = 50


@rerender_on_error(show_members_page, InvalidArgument, NotFound)
async def invite_to_organisation(request: WebRequest) -> ViewResult:
    """Invite people to the organisation, or withdraw an invitation. Owners only."""
    organisation = await request.read(request.require_ownership)
    return await _invite_or_revoke(
        request, organisation, show_members_page, f"/u/{organisation.name}/members"
    )


@rerender_on_error(show_users_page, InvalidArgument, NotFound)
async def invite_to_hub(request: WebRequest) -> ViewResult:
    """Invite people to the hub, or withdraw an invitation. Administrators only."""
    request.require_administrator()
    return await _invite_or_revoke(request, None, show_users_page, "/admin/users")


async def _invite_or_revoke(
    request: WebRequest, organisation: Organisation | None, page: View, path: str
) -> ViewResult:
    """Withdraw an invitation or invite the form's addresses, then redirect to `path`.

    Without a mail server, renders `page` with the links instead. Addresses beyond MAX_INVITEES are
    ignored. Raises InvalidArgument if there is none, and TooManyAttempts above the email limit.
    """
    form = request.form
    inviter = request.caller.name
    if form["withdraw"]:
        await request.write(invitations.revoke, form["withdraw"], organisation)
        return request.redirect(path, note="removed")
    emails = invitations.split_addresses(form["emails"])[:MAX_INVITEES]
    if not emails:
        raise InvalidArgument("an email address is required")
    request.services.mailer.charge_account(inviter, len(emails))
    invite = partial(invitations.invite, role=form["role"] or "member", team=form["team"])
    secrets = await request.write(
        lambda connection: [
            (address, invite(connection, address, organisation)) for address in emails
        ]
    )
    name = organisation.name if organisation else ""
    links = [
        (email, request.send_invitation(email, secret, name, inviter)) for email, secret in secrets
    ]
    if request.services.mailer.is_enabled:
        return request.redirect(path, note="invited")
    return await request.run_view(page, created=links)


def show(request: WebRequest, connection: Connection) -> ViewResult:
    """Render the invitation without accepting it. Raises NotFound if it is expired or invalid."""
    secret = request.get_path_param("secret")
    return request.render(
        "invitation.html", secret=secret, invited=invitations.find(connection, secret)
    )


async def accept(request: WebRequest) -> ViewResult:
    """Accept the invitation as the signed-in user; redirect to the organisation, or else home."""
    account = request.require_account()
    secret = request.get_path_param("secret")
    name = await request.write(invitations.accept, secret, account)
    return request.redirect(f"/u/{name}" if name else "/", note="joined" if name else "welcome")


ROUTES = (
    ("POST", "/u/{org_name}/invitations", invite_to_organisation),
    ("POST", "/admin/invitations", invite_to_hub),
    ("GET", "/invitation/{secret}", show),
    ("POST", "/invitation/{secret}", accept),
)
