"""Password reset and email confirmation pages.

Opening a link changes nothing, because email clients open links automatically. The user must press
a button on the page.
"""

from sqlalchemy import Connection

from sampan.errors import InvalidArgument, Unsupported
from sampan.hub.accounts import links, users
from sampan.hub.accounts.users import Account
from sampan.hub.mail.messages import Email, EmailComposer
from sampan.hub.web.web_request import ViewResult, WebRequest, rerender_on_error

MAX_ACCOUNTS_PER_ADDRESS = 5  # accounts of one address


async def show_forgot(request: WebRequest) -> ViewResult:
    """Render the password reset form, prefilled from `?name=`."""
    return request.render("forgot.html", sent=False, name=request.query("name"))


async def send_reset_link(request: WebRequest) -> ViewResult:
    """Email a link for a new password; the response doesn't reveal whether the account exists.

    Raises Unsupported if email is not configured, and TooManyAttempts above the client's hourly
    limit.
    """
    mailer = request.services.mailer
    login = request.form["name"].lower()
    if not mailer.is_enabled:
        raise Unsupported("this hub doesn't send email: an administrator can set a new password")
    mailer.charge_reset_request(request.address)
    emails = await request.write(_compose_reset_emails, mailer.composer, login)
    for email in emails:
        mailer.send(email)
    return request.render("forgot.html", sent=True, name=login)


def _compose_reset_emails(
    connection: Connection, composer: EmailComposer, login: str
) -> list[Email]:
    """Create reset links and compose emails for the accounts with this name or address.

    Considers at most MAX_ACCOUNTS_PER_ADDRESS, skipping those disabled or without an address. If
    none remains, creates a dummy link so that timing reveals nothing.
    """
    if "@" in login:
        accounts = users.list_by_email(connection, login)
    else:
        accounts = [account for account in [users.find(connection, login)] if account]
    emails = [
        _compose_reset_email(connection, composer, account)
        for account in accounts[:MAX_ACCOUNTS_PER_ADDRESS]
        if account.email and account.is_active
    ]
    if not emails:  # do the same work, so timing does not reveal whether the account exists
        links.create(connection, links.PASSWORD)
    return emails


def _compose_reset_email(
    connection: Connection, composer: EmailComposer, account: Account
) -> Email:
    """Create a reset link and compose its email; a passwordless SSO account gets a notice."""
    if account.password_hash is None and (account.by_ldap or account.by_oidc):
        return composer.compose_sso_password_notice(account)
    secret = links.create_for_account(connection, links.PASSWORD, account)
    return composer.compose_password_reset(account, secret)


def show_password(request: WebRequest, connection: Connection) -> ViewResult:
    """Render the new-password form without consuming the link. Raises LinkExpired."""
    account = links.get_account(connection, links.PASSWORD, request.get_path_param("secret"))
    return request.render(
        "new_password.html", secret=request.get_path_param("secret"), account=account
    )


@rerender_on_error(show_password, InvalidArgument)
async def set_password(request: WebRequest) -> ViewResult:
    """Consume the reset link, set the password, revoke the sessions, and redirect to sign-in."""
    secret = request.get_path_param("secret")
    account = await request.read(links.get_account, links.PASSWORD, secret)
    password_hash = await request.hash_password(request.form["new_password"], account.name)
    await request.write(links.reset_password, secret, password_hash)
    return request.redirect("/login", note="new-password")


def show_confirm(request: WebRequest, connection: Connection) -> ViewResult:
    """Render the confirmation form without consuming the link. Raises LinkExpired."""
    account = links.get_account(connection, links.CONFIRM, request.get_path_param("secret"))
    return request.render("confirm.html", secret=request.get_path_param("secret"), account=account)


def confirm(request: WebRequest, connection: Connection) -> ViewResult:
    """Consume the link and confirm the address; redirect to the settings, or else to sign-in."""
    links.confirm_address(connection, request.get_path_param("secret"))
    return request.redirect("/settings" if request.caller.account else "/login", note="confirmed")


ROUTES = (
    ("GET", "/forgot", show_forgot),
    ("POST", "/forgot", send_reset_link),
    ("GET", "/password/{secret}", show_password),
    ("POST", "/password/{secret}", set_password),
    ("GET", "/confirm/{secret}", show_confirm),
    ("POST", "/confirm/{secret}", confirm),
)
