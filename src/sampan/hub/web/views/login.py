"""Signing up, in and out."""

from sqlalchemy import Connection

from sampan.errors import AlreadyExists, InvalidArgument, SampanError, Unauthenticated, Unavailable
from sampan.hub.accounts import invitations, links, sessions
from sampan.hub.accounts.logins import LoginAttempt
from sampan.hub.accounts.names import check_email, check_namespace, check_password
from sampan.hub.accounts.throttle import TooManyAttempts
from sampan.hub.accounts.two_factor import TicketOver, WrongCode
from sampan.hub.accounts.users import Account
from sampan.hub.web.visit import SESSION, Reply, WebRequest, keep_local_path


async def ask_to_confirm(visit: WebRequest, account: Account) -> None:
    """Email the account a link that confirms its address, if email is configured.

    Raises TooManyAttempts if the account has triggered too many emails.
    """
    post = visit.services.post
    if post.is_on:
        post.count_caused(account.name)
        secret = await visit.write(links.create_for, links.CONFIRM, account)
        post.send(post.writer.confirmation(account, secret))


async def show_login(visit: WebRequest) -> Reply:
    after = keep_local_path(visit.query("next"))
    return visit.redirect(after) if visit.caller.account else visit.render("login.html", next=after)


async def log_in(visit: WebRequest) -> Reply:
    """Verify the password, then start a session or ask for a two-factor code."""
    form = visit.form
    services = visit.services
    after = keep_local_path(visit.form["next"])
    attempt = LoginAttempt(form["name"], form["password"], visit.address)
    try:
        account = await services.workers.run(services.logins.check_password, attempt)
    except (Unauthenticated, Unavailable, TooManyAttempts) as error:
        return refuse(visit, "login.html", error, next=after)
    if account.has_codes:
        return visit.render("code.html", ticket=services.second_step.ticket(account), next=after)
    await visit.open_session(account)
    return visit.redirect(after)


def refuse(visit: WebRequest, page: str, error: SampanError, **values: str) -> Reply:
    """Re-render a sign-in form with the error and a matching HTTP status."""
    status = 503 if isinstance(error, Unavailable) else 401
    visit.refuse(error, status=429 if isinstance(error, TooManyAttempts) else status)
    return visit.render(page, **values)


async def give_code(visit: WebRequest) -> Reply:
    """Finish a sign-in with a two-factor code."""
    ticket = visit.form["ticket"]
    after = keep_local_path(visit.form["next"])
    check = visit.services.second_step.check
    try:
        account = await visit.services.workers.run(check, ticket, visit.form["code"], visit.address)
    except TicketOver as error:
        return refuse(visit, "login.html", error, next=after)
    except (WrongCode, TooManyAttempts) as error:
        return refuse(visit, "code.html", error, ticket=ticket, next=after)
    await visit.open_session(account)
    return visit.redirect(after)


def log_out(visit: WebRequest, connection: Connection) -> Reply:
    """End the session, and offer OpenID Connect users to sign out at the provider too."""
    sessions.close_session(connection, visit.session_id)
    visit.keep(SESSION, "", 0)
    if visit.services.company and visit.account().by_oidc:
        return visit.redirect("/logout/company")
    return visit.redirect("/", note="signed-out")


async def show_sign_up(visit: WebRequest) -> Reply:
    if visit.caller.account is not None:
        return visit.redirect("/")
    secret = visit.query("invitation")
    return visit.render("signup.html", email=await _check_way_in(visit, secret), invitation=secret)


async def _check_way_in(visit: WebRequest, secret: str) -> str:
    """Return the invited address, or "" without an invitation. Raises Denied, LinkExpired."""
    if not secret:
        visit.services.sign_ups.check_open()
        return ""
    return (await visit.read(invitations.find, secret)).link.email


async def sign_up(visit: WebRequest) -> Reply:
    """Create an account and accept the invitation, if any.

    Unless the account needs approval, also signs it in and requests email confirmation. Raises
    Denied if sign-up is closed without an invitation, and TooManySignUps if rate-limited.
    """
    form = visit.form
    services = visit.services
    sign_ups = visit.services.sign_ups
    name = form["name"].lower()
    email = form["email"]
    secret = form["invitation"]
    await _check_way_in(visit, secret)

    def work(connection: Connection) -> Account:
        account = sign_ups.create(
            connection, name, email=email, password_hash=hashed, is_invited=bool(secret)
        )
        if secret:
            invitations.accept(connection, secret, account)
        return account

    try:
        check_namespace(name)
        check_email(email)
        check_password(form["password"], name=name)
        sign_ups.count(visit.address)
        hashed = await services.workers.run(services.passwords.hash, form["password"])
        account = await visit.write(work)
    except (InvalidArgument, AlreadyExists) as error:
        visit.refuse(error)
        return visit.render("signup.html", email=email, invitation=secret)
    if not account.is_active:
        return visit.redirect("/login", note="approval")
    await visit.open_session(account)
    if account.email:
        await ask_to_confirm(visit, account)
    return visit.redirect("/", note="captain" if account.is_admin else "welcome")


ROUTES = (
    ("GET", "/login", show_login),
    ("POST", "/login", log_in),
    ("POST", "/login/code", give_code),
    ("POST", "/logout", log_out),
    ("GET", "/signup", show_sign_up),
    ("POST", "/signup", sign_up),
)
