"""Pages behind links in e-mails: set a new password, confirm an address; and asking for a link.

Opening a link changes nothing, since mail programs open links by themselves: its page has a button.
"""

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument, Unsupported
from sampan.hub.accounts import links, users
from sampan.hub.accounts.names import check_password
from sampan.hub.accounts.users import Account
from sampan.hub.mail.letters import Letter, LetterWriter
from sampan.hub.web.visit import Visit

MOST_AT_ONCE = 5  # accounts of one address


async def show_forgot(visit: Visit) -> web.StreamResponse:
    """Render the form that asks for a link to reset a forgotten password."""
    return visit.render("forgot.html", sent=False, name=visit.query("name"))


async def send_reset_link(visit: Visit) -> web.StreamResponse:
    """E-mail a link for a new password; the answer doesn't reveal whether the account exists."""
    form, post = await visit.form(), visit.services.post
    if not post.is_on:
        raise Unsupported("this hub sends no mail: an administrator can set a new password")
    post.count_request(visit.request.remote or "")
    given = form.get("name", "").lower()
    letters = await visit.write(lambda connection: _write_letters(connection, post.writer, given))
    for letter in letters:
        post.send(letter)
    return visit.render("forgot.html", sent=True, name=given)


def _write_letters(connection: Connection, writer: LetterWriter, given: str) -> list[Letter]:
    """Write password-reset e-mails for the accounts with the name or address `given`."""
    if "@" in given:
        found = users.list_by_email(connection, given)
    else:
        found = [each for each in [users.find(connection, given)] if each]
    letters = [
        _write_letter(connection, writer, account)
        for account in found[:MOST_AT_ONCE]
        if account.email and account.is_active
    ]
    if not letters:  # as much work as for somebody: the time doesn't tell either
        links.create(connection, links.PASSWORD)
    return letters


def _write_letter(connection: Connection, writer: LetterWriter, account: Account) -> Letter:
    """Write the account's password-reset e-mail, or one that points to the company's sign-in."""
    if account.password_hash is None and (account.by_ldap or account.by_oidc):
        return writer.company_password(account)
    secret = links.create_for(connection, links.PASSWORD, account)
    return writer.new_password(account, secret)


async def show_password(visit: Visit, *, status: int = 200, wrong: str = "") -> web.Response:
    """Render the form for a new password that a reset link leads to."""
    secret = visit.text("secret")
    account = await visit.read(lambda c: links.find_account(c, links.PASSWORD, secret))
    return visit.render(
        "new_password.html", status=status, secret=secret, account=account, wrong=wrong
    )


async def set_password(visit: Visit) -> web.StreamResponse:
    """Set a new password for the account that the reset link's secret belongs to."""
    form, services, secret = await visit.form(), visit.services, visit.text("secret")
    wanted = form.get("new_password", "")
    account = await visit.read(lambda c: links.find_account(c, links.PASSWORD, secret))
    try:
        check_password(wanted, name=account.name)
    except InvalidArgument as error:
        return await show_password(visit, status=400, wrong=error.message)
    hashed = await services.workers.run(services.passwords.hash, wanted)
    await visit.write(lambda connection: links.set_new_password(connection, secret, hashed))
    return visit.redirect("/login", note="new-password")


async def show_confirm(visit: Visit) -> web.StreamResponse:
    """Render the page that asks to confirm an e-mail address."""
    secret = visit.text("secret")
    account = await visit.read(lambda c: links.find_account(c, links.CONFIRM, secret))
    return visit.render("confirm.html", secret=secret, account=account)


async def confirm(visit: Visit) -> web.StreamResponse:
    """Confirm the e-mail address that the link's secret belongs to."""
    await visit.form()
    secret = visit.text("secret")
    await visit.write(lambda connection: links.confirm_address(connection, secret))
    return visit.redirect("/settings" if visit.caller.account else "/login", note="confirmed")


ROUTES = (
    ("GET", "/forgot", show_forgot),
    ("POST", "/forgot", send_reset_link),
    ("GET", "/password/{secret}", show_password),
    ("POST", "/password/{secret}", set_password),
    ("GET", "/confirm/{secret}", show_confirm),
    ("POST", "/confirm/{secret}", confirm),
)
