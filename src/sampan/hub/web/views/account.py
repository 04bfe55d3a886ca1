"""Somebody's own settings: profile and password."""

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import links, users
from sampan.hub.accounts.logins import LoginAttempt, WrongCredentials
from sampan.hub.accounts.names import check_password
from sampan.hub.accounts.throttle import TooManyAttempts
from sampan.hub.accounts.users import Account
from sampan.hub.web.views.entry import ask_to_confirm
from sampan.hub.web.visit import Visit


async def show(
    visit: Visit, *, status: int = 200, field: str = "", wrong: str = ""
) -> web.Response:
    """Render the user's profile settings, with the error message `wrong` at `field`."""
    account, plan = visit.account(), visit.services.plan
    held, confirmed = await visit.read(
        lambda connection: (
            visit.services.census.read_holdings(connection, account, plan),
            links.is_confirmed(connection, account),
        )
    )
    return visit.render(
        "profile.html",
        status=status,
        tab="profile",
        field_name=field,
        wrong=wrong,
        held=held,
        confirmed=confirmed,
    )


async def save(visit: Visit) -> web.StreamResponse:
    """Save the user's profile form, and ask them to confirm a changed e-mail address."""
    form, account = await visit.form(), visit.account()

    def work(connection: Connection) -> Account:
        users.set_profile(
            connection,
            account.id,
            full_name=form.get("full_name", ""),
            email=form.get("email", ""),
            private_by_default=form.get("visibility") == "private",
        )
        return users.get(connection, account.name)

    try:
        changed = await visit.write(work)
    except InvalidArgument as error:
        return await show(visit, status=400, field=getattr(error, "field", ""), wrong=error.message)
    if changed.email and changed.email != account.email:
        await ask_to_confirm(visit, changed)
    return visit.redirect("/settings", note="saved")


async def send_confirmation(visit: Visit) -> web.StreamResponse:
    """Send the e-mail that confirms the account's address once more."""
    await visit.form()
    await ask_to_confirm(visit, visit.account())
    return visit.redirect("/settings", note="letter")


async def change_password(visit: Visit) -> web.StreamResponse:
    form, account = await visit.form(), visit.account()
    services, wanted = visit.services, form.get("new_password", "")
    attempt = LoginAttempt(account.name, form.get("password", ""), visit.request.remote or "")
    try:
        await services.workers.run(services.logins.check_password, attempt)
        check_password(wanted, name=account.name)
    except (WrongCredentials, TooManyAttempts):
        return await show(visit, status=400, field="password", wrong="that isn't your password")
    except InvalidArgument as error:
        return await show(visit, status=400, field="new_password", wrong=error.message)
    hashed = await services.workers.run(services.passwords.hash, wanted)

    def work(connection: Connection) -> Account:
        users.set_password(connection, account.id, hashed)
        return users.get(connection, account.name)

    changed = await visit.write(work)
    await visit.open_session(changed)
    return visit.redirect("/settings", note="password")


ROUTES = (
    ("GET", "/settings", show),
    ("POST", "/settings", save),
    ("POST", "/settings/confirm", send_confirmation),
    ("POST", "/settings/password", change_password),
)
