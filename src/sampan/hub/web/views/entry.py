"""Signing up, in and out."""

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import (
    AlreadyExists,
    InvalidArgument,
    SampanError,
    Unauthenticated,
    Unavailable,
)
from sampan.hub.accounts import invitations, links, sessions
from sampan.hub.accounts.invitations import Invited
from sampan.hub.accounts.logins import LoginAttempt
from sampan.hub.accounts.names import check_email, check_namespace, check_password
from sampan.hub.accounts.throttle import TooManyAttempts
from sampan.hub.accounts.two_factor import TicketOver, WrongCode
from sampan.hub.accounts.users import Account
from sampan.hub.web.visit import Visit, keep_local_path


async def show_login(visit: Visit) -> web.StreamResponse:
    if visit.caller.account is not None:
        return visit.redirect(keep_local_path(visit.query("next", "/")))
    return visit.render(
        "login.html", name="", next=keep_local_path(visit.query("next", "/")), wrong=""
    )


async def log_in(visit: Visit) -> web.StreamResponse:
    form = await visit.form()
    name, after = form.get("name", ""), keep_local_path(form.get("next", "/"))
    attempt = LoginAttempt(name, form.get("password", ""), visit.request.remote or "")
    services = visit.services
    try:
        account = await services.workers.run(services.logins.check_password, attempt)
    except (Unauthenticated, Unavailable, TooManyAttempts) as error:
        return refuse(visit, "login.html", error, name=name, next=after)
    if account.has_codes:
        ticket = services.second_step.ticket(account)
        return visit.render("code.html", ticket=ticket, next=after, wrong="")
    await visit.open_session(account)
    return visit.redirect(after)


def refuse(visit: Visit, page: str, error: SampanError, **values: str) -> web.Response:
    """Show the form again with the error, and with the status that fits it."""
    status = 503 if isinstance(error, Unavailable) else 401
    status = 429 if isinstance(error, TooManyAttempts) else status
    wrong = f"{error.message}: {error.hint}" if error.hint else error.message
    response = visit.render(page, status=status, wrong=wrong, **values)
    if isinstance(error, TooManyAttempts):
        response.headers["Retry-After"] = str(error.wait_s)
    return response


async def give_code(visit: Visit) -> web.StreamResponse:
    """Finish a sign-in with a two-factor code."""
    form, services = await visit.form(), visit.services
    ticket, after = form.get("ticket", ""), keep_local_path(form.get("next", "/"))
    code, address = form.get("code", ""), visit.request.remote or ""
    try:
        account = await services.workers.run(services.second_step.check, ticket, code, address)
    except TicketOver as error:
        return refuse(visit, "login.html", error, name="", next=after)
    except (WrongCode, TooManyAttempts) as error:
        return refuse(visit, "code.html", error, ticket=ticket, next=after)
    await visit.open_session(account)
    return visit.redirect(after)


async def log_out(visit: Visit) -> web.StreamResponse:
    await visit.form()
    session_id = visit.session_id
    if session_id:
        await visit.write(lambda connection: sessions.close_session(connection, session_id))
    visit.sign_out()
    account = visit.caller.account
    if visit.services.company and account is not None and account.by_oidc:
        return visit.redirect("/logout/company")
    return visit.redirect("/", note="signed-out")


async def show_sign_up(visit: Visit) -> web.StreamResponse:
    if visit.caller.account is not None:
        return visit.redirect("/")
    invited = await _read_invitation(visit, visit.query("invitation"))
    email = invited.link.email if invited else ""
    return _render_sign_up(visit, name="", email=email, invitation=visit.query("invitation"))


async def _read_invitation(visit: Visit, secret: str) -> Invited | None:
    """Return the invitation with this secret, if given. Raises SignUpClosed, LinkOver."""
    if not secret:
        visit.services.sign_ups.check_open()
        return None
    return await visit.read(lambda connection: invitations.find(connection, secret))


def _render_sign_up(visit: Visit, *, status: int = 200, **values: str) -> web.Response:
    return visit.render("signup.html", status=status, **{"field_name": "", "wrong": "", **values})


async def sign_up(visit: Visit) -> web.StreamResponse:
    form = await visit.form()
    services, sign_ups = visit.services, visit.services.sign_ups
    name, email, secret = (
        form.get("name", "").lower(),
        form.get("email", ""),
        form.get("invitation", ""),
    )
    await _read_invitation(visit, secret)
    password = form.get("password", "")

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
        check_password(password, name=name)
        sign_ups.count(visit.request.remote or "")
        hashed = await services.workers.run(services.passwords.hash, password)
        account = await visit.write(work)
    except (InvalidArgument, AlreadyExists) as error:
        field = getattr(error, "field", "name")
        given = {"name": name, "email": email, "invitation": secret}
        return _render_sign_up(visit, status=400, field_name=field, wrong=error.message, **given)
    if not account.is_active:
        return visit.redirect("/login", note="approval")
    await visit.open_session(account)
    if account.email:
        await ask_to_confirm(visit, account)
    return visit.redirect("/", note="captain" if account.is_admin else "welcome")


async def ask_to_confirm(visit: Visit, account: Account) -> None:
    """E-mail the account a link that confirms its address, if the hub sends mail."""
    post = visit.services.post
    if post.is_on:
        post.count_caused(account.name)
        secret = await visit.write(lambda c: links.create_for(c, links.CONFIRM, account))
        post.send(post.writer.confirmation(account, secret))


ROUTES = (
    ("GET", "/login", show_login),
    ("POST", "/login", log_in),
    ("POST", "/login/code", give_code),
    ("POST", "/logout", log_out),
    ("GET", "/signup", show_sign_up),
    ("POST", "/signup", sign_up),
)
