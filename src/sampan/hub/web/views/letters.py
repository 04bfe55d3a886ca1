"""Password reset and email confirmation pages.

Opening a link changes nothing, because email clients open links automatically. The user must press
a button on the page.
"""

from sqlalchemy import Connection

from sampan.errors import InvalidArgument, Unsupported
from sampan.hub.accounts import links, users
from sampan.hub.accounts.users import Account
from sampan.hub.mail.messages import Letter, LetterWriter
from sampan.hub.web.visit import Reply, WebRequest, refilling

MOST_AT_ONCE = 5  # accounts of one address


async def show_forgot(visit: WebRequest) -> Reply:
    return visit.render("forgot.html", sent=False, name=visit.query("name"))


async def send_reset_link(visit: WebRequest) -> Reply:
    """Email a link for a new password; the response doesn't reveal whether the account exists."""
    post = visit.services.post
    given = visit.form["name"].lower()
    if not post.is_on:
        raise Unsupported("this hub doesn't send email: an administrator can set a new password")
    post.count_request(visit.address)
    letters = await visit.write(_write_letters, post.writer, given)
    for letter in letters:
        post.send(letter)
    return visit.render("forgot.html", sent=True, name=given)


def _write_letters(connection: Connection, writer: LetterWriter, given: str) -> list[Letter]:
    """Create reset links and compose emails for the accounts with this name or address."""
    if "@" in given:
        accounts = users.list_by_email(connection, given)
    else:
        accounts = [account for account in [users.find(connection, given)] if account]
    letters = [
        _write_letter(connection, writer, account)
        for account in accounts[:MOST_AT_ONCE]
        if account.email and account.is_active
    ]
    if not letters:  # do the same work, so timing does not reveal whether the account exists
        links.create(connection, links.PASSWORD)
    return letters


def _write_letter(connection: Connection, writer: LetterWriter, account: Account) -> Letter:
    """Create a reset link and compose its email; an SSO account gets a notice instead."""
    if account.password_hash is None and (account.by_ldap or account.by_oidc):
        return writer.company_password(account)
    secret = links.create_for(connection, links.PASSWORD, account)
    return writer.new_password(account, secret)


def show_password(visit: WebRequest, connection: Connection) -> Reply:
    account = links.find_account(connection, links.PASSWORD, visit.text("secret"))
    return visit.render("new_password.html", secret=visit.text("secret"), account=account)


@refilling(show_password, InvalidArgument)
async def set_password(visit: WebRequest) -> Reply:
    """Consume the reset link, set the password and revoke the account's sessions."""
    secret = visit.text("secret")
    account = await visit.read(links.find_account, links.PASSWORD, secret)
    hashed = await visit.hash_password(visit.form["new_password"], account.name)
    await visit.write(links.set_new_password, secret, hashed)
    return visit.redirect("/login", note="new-password")


def show_confirm(visit: WebRequest, connection: Connection) -> Reply:
    account = links.find_account(connection, links.CONFIRM, visit.text("secret"))
    return visit.render("confirm.html", secret=visit.text("secret"), account=account)


def confirm(visit: WebRequest, connection: Connection) -> Reply:
    links.confirm_address(connection, visit.text("secret"))
    return visit.redirect("/settings" if visit.caller.account else "/login", note="confirmed")


ROUTES = (
    ("GET", "/forgot", show_forgot),
    ("POST", "/forgot", send_reset_link),
    ("GET", "/password/{secret}", show_password),
    ("POST", "/password/{secret}", set_password),
    ("GET", "/confirm/{secret}", show_confirm),
    ("POST", "/confirm/{secret}", confirm),
)
