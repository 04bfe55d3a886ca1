"""Pages for the user's two-factor authentication and recovery codes."""

from collections.abc import Sequence
from urllib.parse import quote

from sqlalchemy import Connection

from sampan.hub.accounts import two_factor, users
from sampan.hub.accounts.throttle import TooManyAttempts
from sampan.hub.accounts.two_factor import DIGITS, STEP_S, WrongCode
from sampan.hub.accounts.users import Account
from sampan.hub.web.web_request import ViewResult, WebRequest, rerender_on_error


def make_qr_code(secret: str, *, name: str, host: str) -> str:
    """Draw the QR code that authenticator apps scan, as the data URL of an SVG image."""
    import segno

    label = f"{quote(f'Sampan Hub {host}')}:{quote(name)}"
    parameters = (
        f"secret={secret}&issuer={quote(f'Sampan Hub {host}')}&digits={DIGITS}&period={STEP_S}"
    )
    qr_code = segno.make(f"otpauth://totp/{label}?{parameters}", error="m", micro=False)
    return str(qr_code.svg_data_uri(scale=5, light="#fff", border=3))


def show(
    request: WebRequest, connection: Connection, recovery_codes: Sequence[str] = ()
) -> ViewResult:
    """Render the settings with the number of unused recovery codes, and any new ones."""
    remaining = two_factor.count_recovery_codes(connection, request.require_account().id)
    return request.render("codes.html", tab="codes", left=remaining, made=recovery_codes, secret="")


async def begin_setup(request: WebRequest) -> ViewResult:
    """Start setting up two-factor codes, and show the secret with its QR code.

    Reuses a pending secret. Raises Conflict if two-factor authentication is already enabled.
    """
    account = request.require_account()
    codes = request.services.two_factor.codes
    secret = await request.write(codes.begin_setup, account)
    qr_code = make_qr_code(
        secret, name=account.name, host=request.services.get_registry_host(request.request)
    )
    return request.render(
        "codes.html", tab="codes", left=0, made=(), secret=secret, picture=qr_code
    )


@rerender_on_error(begin_setup, WrongCode)
async def enable(request: WebRequest) -> ViewResult:
    """Verify the code, enable two-factor authentication and show the recovery codes.

    Replaces all of the account's sessions with a new session.
    """
    account = request.require_account()
    services = request.services

    def enable_codes(connection: Connection) -> tuple[list[str], Account]:
        recovery_codes = services.two_factor.codes.enable(connection, account, request.form["code"])
        return recovery_codes, users.get(connection, account.name)

    recovery_codes, updated = await request.write(enable_codes)
    session_id = await services.workers.run(services.authenticator.open_session, updated)
    return await request.with_session(updated, session_id).run_view(
        show, recovery_codes=recovery_codes
    )


@rerender_on_error(show, WrongCode, TooManyAttempts)
async def renew_or_disable(request: WebRequest) -> ViewResult:
    """Renew the recovery codes or disable two-factor authentication; both need a valid code.

    Disabling replaces all of the account's sessions with a new session.
    """
    account = request.require_account()
    login = request.services.two_factor
    await request.services.workers.run(
        login.consume_code, account, request.form["code"], request.address
    )
    if request.form["action"] != "off":
        recovery_codes = await request.write(login.codes.renew_recovery_codes, account)
        return await request.run_view(show, recovery_codes=recovery_codes)

    def disable_codes(connection: Connection) -> Account:
        two_factor.disable(connection, account)
        return users.get(connection, account.name)

    await request.open_session(await request.write(disable_codes))
    return request.redirect("/settings/codes", note="codes-off")


ROUTES = (
    ("GET", "/settings/codes", show),
    ("POST", "/settings/codes/begin", begin_setup),
    ("POST", "/settings/codes/on", enable),
    ("POST", "/settings/codes", renew_or_disable),
)
