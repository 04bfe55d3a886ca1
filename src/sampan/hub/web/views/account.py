"""The user's own settings: profile and password."""

from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import links, users
from sampan.hub.accounts.logins import LoginAttempt, WrongCredentials
from sampan.hub.accounts.names import InvalidField
from sampan.hub.accounts.throttle import TooManyAttempts
from sampan.hub.accounts.users import Account
from sampan.hub.web.views.login import send_confirmation_email
from sampan.hub.web.web_request import ViewResult, WebRequest, rerender_on_error


def show(request: WebRequest, connection: Connection) -> ViewResult:
    """Render the user's profile with storage usage and whether the email address is confirmed."""
    account = request.require_account()
    services = request.services
    usage = services.storage_usage.read_owner_usage(connection, account, services.quotas)
    confirmed = links.is_confirmed(connection, account)
    return request.render("profile.html", tab="profile", held=usage, confirmed=confirmed)


@rerender_on_error(show, InvalidArgument)
async def save(request: WebRequest) -> ViewResult:
    """Save the profile and default visibility; email a confirmation link if the address changed."""
    form = request.form
    account = request.require_account()

    def update_profile(connection: Connection) -> Account:
        users.set_profile(
            connection,
            account.id,
            full_name=form["full_name"],
            email=form["email"],
            private_by_default=form["visibility"] == "private",
        )
        return users.get(connection, account.name)

    updated = await request.write(update_profile)
    if updated.email and updated.email != account.email:
        await send_confirmation_email(request, updated)
    return request.redirect("/settings", note="saved")


async def send_confirmation(request: WebRequest) -> ViewResult:
    """Email the user a new confirmation link, and redirect to the settings."""
    await send_confirmation_email(request, request.require_account())
    return request.redirect("/settings", note="letter")


@rerender_on_error(show, InvalidArgument, field="new_password")
async def change_password(request: WebRequest) -> ViewResult:
    """Verify the current password, set the new one, and replace all sessions with a new one.

    A wrong password or a throttled attempt re-renders the page with "incorrect password".
    """
    name = request.require_account().name
    services = request.services
    attempt = LoginAttempt(name, request.form["password"], request.address)
    try:
        await services.workers.run(services.authenticator.authenticate_password, attempt)
    except (WrongCredentials, TooManyAttempts):
        request.set_error(InvalidField("password", "incorrect password"))
        return await request.run_view(show)
    await request.open_session(await request.set_password(name, request.form["new_password"]))
    return request.redirect("/settings", note="password")


ROUTES = (
    ("GET", "/settings", show),
    ("POST", "/settings", save),
    ("POST", "/settings/confirm", send_confirmation),
    ("POST", "/settings/password", change_password),
)
