"""Signing up, in and out."""

from sqlalchemy import Connection

from sampan.errors import AlreadyExists, InvalidArgument, SampanError, Unauthenticated, Unavailable
from sampan.hub.accounts import invitations, links, sessions
from sampan.hub.accounts.logins import LoginAttempt
from sampan.hub.accounts.names import check_email, check_namespace, check_password
from sampan.hub.accounts.throttle import TooManyAttempts
from sampan.hub.accounts.two_factor import TicketExpired, WrongCode
from sampan.hub.accounts.users import Account
from sampan.hub.web.web_request import (
    SESSION_COOKIE,
    ViewResult,
    WebRequest,
    sanitize_redirect_path,
)


async def send_confirmation_email(request: WebRequest, account: Account) -> None:
    """Email the account a link that confirms its address, if email is configured.

    Raises TooManyAttempts if the account has triggered too many emails.
    """
    mailer = request.services.mailer
    if mailer.is_enabled:
        mailer.charge_account(account.name)
        secret = await request.write(links.create_for_account, links.CONFIRM, account)
        mailer.send(mailer.composer.compose_confirmation(account, secret))


async def show_login(request: WebRequest) -> ViewResult:
    """Render the sign-in form, or redirect a signed-in user to the local path `?next=`."""
    next_path = sanitize_redirect_path(request.query("next"))
    return (
        request.redirect(next_path)
        if request.caller.account
        else request.render("login.html", next=next_path)
    )


async def log_in(request: WebRequest) -> ViewResult:
    """Verify the password, then start a session and redirect, or ask for a two-factor code.

    A failure re-renders the form with the error. Access tokens are not accepted.
    """
    form = request.form
    services = request.services
    next_path = sanitize_redirect_path(request.form["next"])
    attempt = LoginAttempt(form["name"], form["password"], request.address)
    try:
        account = await services.workers.run(services.authenticator.authenticate_password, attempt)
    except (Unauthenticated, Unavailable, TooManyAttempts) as error:
        return render_login_error(request, "login.html", error, next=next_path)
    if account.has_codes:
        return request.render(
            "code.html", ticket=services.two_factor.issue_ticket(account), next=next_path
        )
    await request.open_session(account)
    return request.redirect(next_path)


def render_login_error(
    request: WebRequest, template: str, error: SampanError, **values: str
) -> ViewResult:
    """Re-render a sign-in form with the error: 429 if throttled, 503 if unavailable, else 401."""
    status = 503 if isinstance(error, Unavailable) else 401
    request.set_error(error, status=429 if isinstance(error, TooManyAttempts) else status)
    return request.render(template, **values)


async def submit_code(request: WebRequest) -> ViewResult:
    """Finish a sign-in with a two-factor code: start a session and redirect to `next`.

    An expired ticket re-renders the sign-in form; a wrong or throttled code re-renders the code
    form.
    """
    ticket = request.form["ticket"]
    next_path = sanitize_redirect_path(request.form["next"])
    check = request.services.two_factor.authenticate
    try:
        account = await request.services.workers.run(
            check, ticket, request.form["code"], request.address
        )
    except TicketExpired as error:
        return render_login_error(request, "login.html", error, next=next_path)
    except (WrongCode, TooManyAttempts) as error:
        return render_login_error(request, "code.html", error, ticket=ticket, next=next_path)
    await request.open_session(account)
    return request.redirect(next_path)


def log_out(request: WebRequest, connection: Connection) -> ViewResult:
    """End the session, delete its cookie and redirect home.

    An OpenID Connect user is instead offered to sign out at the provider too.
    """
    sessions.close_session(connection, request.session_id)
    request.keep(SESSION_COOKIE, "", 0)
    if request.services.sso_title and request.require_account().by_oidc:
        return request.redirect("/logout/company")
    return request.redirect("/", note="signed-out")


async def show_sign_up(request: WebRequest) -> ViewResult:
    """Render the sign-up form, with an `?invitation=`'s address; redirect home if signed in.

    Raises Denied if sign-up is closed and there is no invitation, and NotFound for an invalid one.
    """
    if request.caller.account is not None:
        return request.redirect("/")
    secret = request.query("invitation")
    return request.render(
        "signup.html", email=await _check_sign_up_allowed(request, secret), invitation=secret
    )


async def _check_sign_up_allowed(request: WebRequest, secret: str) -> str:
    """Return the invited address, or "" without an invitation.

    Raises Denied if sign-up is closed and there is no invitation, and NotFound for an invalid one.
    """
    if not secret:
        request.services.sign_ups.check_open()
        return ""
    return (await request.read(invitations.find, secret)).link.email


async def sign_up(request: WebRequest) -> ViewResult:
    """Create an account and accept the invitation, if any.

    Invalid input or a taken name re-renders the form. Unless the account needs approval, also signs
    it in and requests email confirmation. Raises Denied if sign-up is closed without an invitation,
    and TooManySignUps if rate-limited.
    """
    form = request.form
    services = request.services
    sign_ups = request.services.sign_ups
    name = form["name"].lower()
    email = form["email"]
    secret = form["invitation"]
    await _check_sign_up_allowed(request, secret)

    def create_account(connection: Connection) -> Account:
        account = sign_ups.create(
            connection, name, email=email, password_hash=password_hash, is_invited=bool(secret)
        )
        if secret:
            invitations.accept(connection, secret, account)
        return account

    try:
        check_namespace(name)
        check_email(email)
        check_password(form["password"], name=name)
        sign_ups.count(request.address)
        password_hash = await services.workers.run(services.passwords.hash, form["password"])
        account = await request.write(create_account)
    except (InvalidArgument, AlreadyExists) as error:
        request.set_error(error)
        return request.render("signup.html", email=email, invitation=secret)
    if not account.is_active:
        return request.redirect("/login", note="approval")
    await request.open_session(account)
    if account.email:
        await send_confirmation_email(request, account)
    return request.redirect("/", note="captain" if account.is_admin else "welcome")


ROUTES = (
    ("GET", "/login", show_login),
    ("POST", "/login", log_in),
    ("POST", "/login/code", submit_code),
    ("POST", "/logout", log_out),
    ("GET", "/signup", show_sign_up),
    ("POST", "/signup", sign_up),
)
