"""Inviting people, to an organisation or to the hub, and taking an invitation up."""

from collections.abc import Sequence

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument, NotFound
from sampan.hub.accounts import invitations
from sampan.hub.accounts.organisations import Organisation
from sampan.hub.web.views.admin import show_users_page
from sampan.hub.web.views.organisations import enter, show_members_page
from sampan.hub.web.visit import Visit

MOST_AT_ONCE = 50


async def invite_to_organisation(visit: Visit) -> web.StreamResponse:
    form = await visit.form()
    organisation = await visit.read(lambda c: enter(c, visit, as_owner=True)[0])
    try:
        made = await _change(visit, form, organisation)
    except (InvalidArgument, NotFound) as error:
        return await show_members_page(visit, status=400, wrong=error.message)
    if made:
        return await show_members_page(visit, made=made)
    return visit.redirect(f"/u/{organisation.name}/members", note=_note(form))


async def invite_to_hub(visit: Visit) -> web.StreamResponse:
    form = await visit.form()
    visit.administrator()
    try:
        made = await _change(visit, form, None)
    except (InvalidArgument, NotFound) as error:
        return await show_users_page(visit, status=400, wrong=error.message)
    if made:
        return await show_users_page(visit, made=made)
    return visit.redirect("/admin/users", note=_note(form))


def _note(form: dict[str, str]) -> str:
    """Return the key of the notice to show after the invitation form: removed or invited."""
    return "removed" if form.get("withdraw") else "invited"


async def _change(
    visit: Visit, form: dict[str, str], organisation: Organisation | None
) -> Sequence[tuple[str, str]]:
    """Withdraw an invitation or invite people; return address and link of those not mailed."""
    if withdrawn := form.get("withdraw"):
        await visit.write(lambda c: invitations.withdraw(c, withdrawn, organisation))
        return ()
    wanted = invitations.split_addresses(form.get("emails", ""))[:MOST_AT_ONCE]
    if not wanted:
        raise InvalidArgument("an e-mail address is needed")
    visit.services.post.count_caused(visit.account().name, len(wanted))
    role, team = form.get("role") or "member", form.get("team", "")

    def work(connection: Connection) -> list[tuple[str, str]]:
        return [
            (each, invitations.invite(connection, each, organisation, role=role, team=team))
            for each in wanted
        ]

    made = await visit.write(work)
    post, name = visit.services.post, organisation.name if organisation else ""
    if not post.is_on:
        base = visit.services.base_url(visit.request)
        return [(email, f"{base}/invitation/{secret}") for email, secret in made]
    for email, secret in made:
        inviter = visit.account().name
        post.send(post.writer.invitation(email, secret, organisation=name, inviter=inviter))
    return ()


async def show(visit: Visit) -> web.StreamResponse:
    """Render the page of the invitation whose secret is in the URL."""
    secret = visit.text("secret")
    found = await visit.read(lambda connection: invitations.find(connection, secret))
    return visit.render("invitation.html", secret=secret, invited=found)


async def accept(visit: Visit) -> web.StreamResponse:
    """Accept the invitation whose secret is in the URL, for the signed-in account."""
    await visit.form()
    account, secret = visit.account(), visit.text("secret")
    name = await visit.write(lambda c: invitations.accept(c, secret, account))
    return visit.redirect(f"/u/{name}" if name else "/", note="joined" if name else "welcome")


ROUTES = (
    ("POST", "/u/{name}/invitations", invite_to_organisation),
    ("POST", "/admin/invitations", invite_to_hub),
    ("GET", "/invitation/{secret}", show),
    ("POST", "/invitation/{secret}", accept),
)
