"""Pages for the user's two-factor authentication and recovery codes."""

from collections.abc import Sequence
from urllib.parse import quote

from sqlalchemy import Connection

from sampan.hub.accounts import two_factor, users
from sampan.hub.accounts.throttle import TooManyAttempts
from sampan.hub.accounts.two_factor import DIGITS, STEP_S, WrongCode
from sampan.hub.accounts.users import Account
from sampan.hub.web.visit import Reply, WebRequest, refilling


def draw_code(secret: str, *, name: str, host: str) -> str:
    """Draw the QR code that authenticator apps scan, as the data URL of an SVG image."""
    import segno

    label = f"{quote(f'Sampan Hub {host}')}:{quote(name)}"
    facts = f"secret={secret}&issuer={quote(f'Sampan Hub {host}')}&digits={DIGITS}&period={STEP_S}"
    qr_code = segno.make(f"otpauth://totp/{label}?{facts}", error="m", micro=False)
    return str(qr_code.svg_data_uri(scale=5, light="#fff", border=3))


def show(visit: WebRequest, connection: Connection, made: Sequence[str] = ()) -> Reply:
    """Render the settings, with any new `recovery_codes`."""
    left = two_factor.count_recovery_codes(connection, visit.account().id)
    return visit.render("codes.html", tab="codes", left=left, made=made, secret="")


async def begin(visit: WebRequest) -> Reply:
    """Start setting up two-factor codes, and show the secret with its QR code."""
    account = visit.account()
    known = visit.services.second_step.codes
    secret = await visit.write(known.begin, account)
    picture = draw_code(secret, name=account.name, host=visit.services.registry_host(visit.request))
    return visit.render("codes.html", tab="codes", left=0, made=(), secret=secret, picture=picture)


@refilling(begin, WrongCode)
async def turn_on(visit: WebRequest) -> Reply:
    """Verify the code, enable two-factor authentication and show the recovery codes.

    Replaces all of the account's sessions with a new session.
    """
    account = visit.account()
    services = visit.services

    def work(connection: Connection) -> tuple[list[str], Account]:
        made = services.second_step.codes.turn_on(connection, account, visit.form["code"])
        return made, users.get(connection, account.name)

    made, changed = await visit.write(work)
    session_id = await services.workers.run(services.logins.open_session, changed)
    return await visit.go_on(changed, session_id).show(show, made=made)


@refilling(show, WrongCode, TooManyAttempts)
async def change(visit: WebRequest) -> Reply:
    """Renew the recovery codes or disable two-factor authentication; both need a valid code.

    Disabling replaces all of the account's sessions with a new session.
    """
    account = visit.account()
    step = visit.services.second_step
    await visit.services.workers.run(step.check_code, account, visit.form["code"], visit.address)
    if visit.form["action"] != "off":
        made = await visit.write(step.codes.renew_recovery_codes, account)
        return await visit.show(show, made=made)

    def work(connection: Connection) -> Account:
        two_factor.turn_off(connection, account)
        return users.get(connection, account.name)

    await visit.open_session(await visit.write(work))
    return visit.redirect("/settings/codes", note="codes-off")


ROUTES = (
    ("GET", "/settings/codes", show),
    ("POST", "/settings/codes/begin", begin),
    ("POST", "/settings/codes/on", turn_on),
    ("POST", "/settings/codes", change),
)
