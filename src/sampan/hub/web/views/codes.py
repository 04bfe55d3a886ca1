"""Two-factor codes of one's own account: turning them on and off, recovery codes."""

from urllib.parse import quote

from aiohttp import web
from sqlalchemy import Connection

from sampan.hub.accounts import two_factor, users
from sampan.hub.accounts.throttle import TooManyAttempts
from sampan.hub.accounts.two_factor import DIGITS, STEP_S, WrongCode
from sampan.hub.accounts.users import Account
from sampan.hub.web.visit import Visit


async def show(
    visit: Visit, *, status: int = 200, wrong: str = "", made: tuple[str, ...] = ()
) -> web.Response:
    """Render the user's two-factor settings, with the new recovery codes in `made`."""
    account = visit.account()
    left = await visit.read(lambda c: two_factor.count_recovery_codes(c, account.id))
    return visit.render(
        "codes.html", status=status, tab="codes", left=left, wrong=wrong, made=made, secret=""
    )


async def begin(visit: Visit) -> web.StreamResponse:
    """Start setting up two-factor codes, and show the secret with its QR code."""
    await visit.form()
    return await _show_setup(visit)


async def _show_setup(visit: Visit, *, status: int = 200, wrong: str = "") -> web.Response:
    """Begin the two-factor setup, and render its secret, QR code and the error `wrong`."""
    account, known = visit.account(), visit.services.second_step.codes
    secret = await visit.write(lambda connection: known.begin(connection, account))
    host = visit.services.registry_host(visit.request)
    return visit.render(
        "codes.html",
        status=status,
        tab="codes",
        left=0,
        wrong=wrong,
        made=(),
        secret=secret,
        picture=draw_code(secret, name=account.name, host=host),
    )


def draw_code(secret: str, *, name: str, host: str) -> str:
    """Draw the QR code that authenticator apps scan, as the data URL of an SVG image."""
    import segno

    label = f"{quote(f'Sampan Hub {host}')}:{quote(name)}"
    facts = f"secret={secret}&issuer={quote(f'Sampan Hub {host}')}&digits={DIGITS}&period={STEP_S}"
    found = segno.make(f"otpauth://totp/{label}?{facts}", error="m", micro=False)
    return str(found.svg_data_uri(scale=5, light="#fff", border=3))


async def turn_on(visit: Visit) -> web.StreamResponse:
    """Turn on two-factor codes if the form's code is right, and show the recovery codes."""
    form, account = await visit.form(), visit.account()
    services, known = visit.services, visit.services.second_step.codes

    def work(connection: Connection) -> tuple[list[str], Account]:
        made = known.turn_on(connection, account, form.get("code", ""))
        return made, users.get(connection, account.name)

    try:
        made, changed = await visit.write(work)
    except WrongCode as error:
        return await _show_setup(visit, status=400, wrong=error.message)
    session_id = await services.workers.run(services.logins.open_session, changed)
    return await show(visit.go_on(changed, session_id), made=tuple(made))


async def change(visit: Visit) -> web.StreamResponse:
    """Renew the recovery codes or turn codes off; both need a current code."""
    form, account = await visit.form(), visit.account()
    services, known = visit.services, visit.services.second_step.codes
    address = visit.request.remote or ""
    try:
        await services.workers.run(
            services.second_step.check_code, account, form.get("code", ""), address
        )
    except (WrongCode, TooManyAttempts) as error:
        return await show(visit, status=400, wrong=error.message)
    if form.get("action") != "off":
        made = await visit.write(lambda c: known.renew_recovery_codes(c, account))
        return await show(visit, made=tuple(made))

    def work(connection: Connection) -> Account:
        two_factor.turn_off(connection, account)
        return users.get(connection, account.name)

    changed = await visit.write(work)
    await visit.open_session(changed)
    return visit.redirect("/settings/codes", note="codes-off")


ROUTES = (
    ("GET", "/settings/codes", show),
    ("POST", "/settings/codes/begin", begin),
    ("POST", "/settings/codes/on", turn_on),
    ("POST", "/settings/codes", change),
)
