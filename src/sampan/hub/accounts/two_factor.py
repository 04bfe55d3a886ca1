"""Two-factor codes (TOTP, RFC 6238) and recovery codes.

    begin_setup -> a secret for the authenticator app; codes are not required yet
    enable(code) -> codes are required from now on; ten recovery codes, shown once
    consume(code) -> accepts a TOTP code (+/- 30 seconds) or a recovery code, each only once

Enabling or disabling 2FA revokes the account's sessions. With 2FA, a sign-in has two steps:

    correct password -> a signed ticket for ten minutes -> ticket and code -> the account

The ticket names the account and becomes invalid when its password changes. Wrong codes are
throttled like wrong passwords, but counted separately.
"""

import base64
import logging
import secrets
import time
from collections.abc import Callable

from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.totp import TOTP
from sqlalchemy import Connection, delete, func, insert, select, update

from sampan.errors import Conflict, DataLoss, Unauthenticated
from sampan.hub.accounts import users
from sampan.hub.accounts.login_tables import recovery_codes, second_factors
from sampan.hub.accounts.passwords import hash_secret
from sampan.hub.accounts.signing import BadSignedToken, Signer
from sampan.hub.accounts.throttle import Throttle
from sampan.hub.accounts.users import Account, revoke_sessions
from sampan.hub.audit.actors import AuditActor
from sampan.hub.audit.entries import audit_action
from sampan.hub.automation.encryption import SecretCipher
from sampan.hub.db.engine import HubDatabase
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent

log = logging.getLogger(__name__)

STEP_S = 30
DIGITS = 6
SECRET_BYTES = 20  # RFC 4226 recommends 160 bits
RECOVERY_CODE_COUNT = 10
_RECOVERY_CODE_BYTES = 10  # 16 characters: too many to guess, so SHA-256 is sufficient


class TicketExpired(Unauthenticated):
    def __init__(self) -> None:
        super().__init__("the sign-in timed out: please sign in again")


class WrongCode(Unauthenticated):
    def __init__(self) -> None:
        super().__init__("the code is incorrect or was already used")


class TwoFactorNotEnabled(Conflict):
    def __init__(self, name: str) -> None:
        super().__init__(f"{name} doesn't have two-factor authentication enabled")


class TwoFactorCodes:
    """Sets up and checks two-factor codes, in the caller's transaction. `clock` is Unix time."""

    def __init__(self, cipher: SecretCipher, *, clock: Callable[[], float] = time.time) -> None:
        self._cipher = cipher
        self._clock = clock

    def begin_setup(self, connection: Connection, account: Account) -> str:
        """Store and return a base32 TOTP secret, reusing a pending secret if there is one.

        Raises Conflict if two-factor authentication is already enabled.
        """
        if account.has_codes:
            raise Conflict("two-factor authentication is already enabled")
        of_account = second_factors.c.account_id == account.id
        pending = connection.scalar(select(second_factors.c.secret).where(of_account))
        if pending is not None and (decrypted := self._decrypt(pending)):
            return decrypted
        connection.execute(delete(second_factors).where(of_account))
        secret = base64.b32encode(secrets.token_bytes(SECRET_BYTES)).decode()
        encrypted = self._cipher.encrypt(secret)
        connection.execute(insert(second_factors).values(account_id=account.id, secret=encrypted))
        return secret

    def enable(self, connection: Connection, account: Account, code: str) -> list[str]:
        """Enable two-factor authentication, revoke the sessions, and return recovery codes.

        Writes an audit entry. Raises WrongCode, also if it is already enabled.
        """
        if account.has_codes or not self._consume_totp(connection, account.id, code):
            raise WrongCode
        of_account = second_factors.c.account_id == account.id
        connection.execute(update(second_factors).where(of_account).values(is_on=True))
        revoke_sessions(connection, account.id)
        audit_action(connection, "user.codes.on", account.name)
        return self._replace_recovery_codes(connection, account.id)

    def consume(self, connection: Connection, account: Account, code: str) -> None:
        """Consume a TOTP code, or a recovery code with an audit entry.

        Raises WrongCode. Whitespace is ignored, as are letter case and hyphens in a recovery code.
        """
        if self._consume_totp(connection, account.id, code):
            return
        normalized = "".join(code.lower().replace("-", "").split())
        of_account = recovery_codes.c.account_id == account.id
        condition = of_account & (recovery_codes.c.fingerprint == hash_secret(normalized))
        if not connection.execute(delete(recovery_codes).where(condition)).rowcount:
            raise WrongCode
        remaining = connection.execute(
            select(func.count()).select_from(recovery_codes).where(of_account)
        )
        audit_action(connection, "user.codes.recovery", account.name, left=remaining.scalar_one())

    def renew_recovery_codes(self, connection: Connection, account: Account) -> list[str]:
        """Replace the recovery codes, write an audit entry, and return the new codes.

        Raises TwoFactorNotEnabled.
        """
        if not account.has_codes:
            raise TwoFactorNotEnabled(account.name)
        audit_action(connection, "user.codes.renewed", account.name)
        return self._replace_recovery_codes(connection, account.id)

    def _replace_recovery_codes(self, connection: Connection, account_id: int) -> list[str]:
        """Replace the account's recovery codes; return the new ones as "xxxx-xxxx-xxxx-xxxx"."""
        connection.execute(delete(recovery_codes).filter_by(account_id=account_id))
        codes = []
        for _ in range(RECOVERY_CODE_COUNT):
            code = base64.b32encode(secrets.token_bytes(_RECOVERY_CODE_BYTES)).decode().lower()
            fingerprint = hash_secret(code)
            connection.execute(
                insert(recovery_codes).values(fingerprint=fingerprint, account_id=account_id)
            )
            codes.append("-".join(code[start : start + 4] for start in range(0, 16, 4)))
        return codes

    def _decrypt(self, encrypted: str) -> str:
        """Decrypt a secret.

        If sealing.key was lost, log an error and return "". Recovery codes then still work.
        """
        try:
            return self._cipher.decrypt(encrypted)
        except DataLoss as error:
            log.error(fields("codes can't be checked", reason=error.message))
            return ""

    def _consume_totp(self, connection: Connection, account_id: int, code: str) -> bool:
        """Return whether the code is current and unused, and if so mark it as used.

        Accepts the previous, current or next time step, if it is later than the last one used.
        Ignores whitespace. Returns False if the account has no readable secret.
        """
        code = "".join(code.split())
        of_account = second_factors.c.account_id == account_id
        row = connection.execute(select(second_factors).where(of_account)).first()
        if row is None or len(code) != DIGITS or not code.isascii() or not code.isdecimal():
            return False
        if not (secret := self._decrypt(row.secret)):
            return False
        totp = make_totp(secret)
        current_step = int(self._clock()) // STEP_S
        for step in (current_step - 1, current_step, current_step + 1):
            expected = totp.generate(step * STEP_S).decode()
            if step > row.last_step and secrets.compare_digest(expected, code):
                connection.execute(update(second_factors).where(of_account).values(last_step=step))
                return True
        return False


def make_totp(secret: str) -> TOTP:
    """Return the TOTP generator for a base32 secret: SHA-1, six digits, 30-second steps."""
    return TOTP(base64.b32decode(secret), DIGITS, SHA1(), STEP_S)  # noqa: S303 - RFC 6238's, as apps have it


def count_recovery_codes(connection: Connection, account_id: int) -> int:
    of_account = recovery_codes.c.account_id == account_id
    return connection.execute(
        select(func.count()).select_from(recovery_codes).where(of_account)
    ).scalar_one()


def disable(connection: Connection, account: Account) -> None:
    """Delete the account's secret and recovery codes, and revoke its sessions.

    Writes an audit entry. Raises TwoFactorNotEnabled.
    """
    deleted = connection.execute(delete(second_factors).filter_by(account_id=account.id)).rowcount
    connection.execute(delete(recovery_codes).filter_by(account_id=account.id))
    if not deleted or not account.has_codes:
        raise TwoFactorNotEnabled(account.name)
    revoke_sessions(connection, account.id)
    audit_action(connection, "user.codes.off", account.name)


class TwoFactorLogin(BaseComponent, kw_only=True):
    """Issues tickets and checks codes. Blocking and thread-safe."""

    database: HubDatabase
    codes: TwoFactorCodes
    signer: Signer
    throttle: Throttle

    def issue_ticket(self, account: Account) -> str:
        """Sign a ticket that proves for ten minutes that the account's password was correct."""
        return self.signer.sign_ticket(account.name, stamp=account.stamp)

    def authenticate(self, ticket: str, code: str, address: str) -> Account:
        """Consume the code and return the ticket's account.

        Raises TicketExpired if the ticket is invalid or revoked, or the account is missing or
        disabled. Raises WrongCode or TooManyAttempts like `consume_code`.
        """
        try:
            claims = self.signer.verify_ticket(ticket)
        except BadSignedToken as error:
            raise TicketExpired from error
        account = self.database.read_now(users.find, claims.subject)
        if account is None or not account.is_active or account.stamp != claims.stamp:
            raise TicketExpired
        self.consume_code(account, code, address)
        return account

    def consume_code(self, account: Account, code: str, address: str) -> None:
        """Consume a TOTP or recovery code.

        Raises WrongCode, TooManyAttempts. A wrong code is audited and counts against the throttle;
        a correct one resets the account's count of wrong codes.
        """
        key = f"code:{account.name}"
        self.throttle.check_and_record(key, address)
        try:
            self.database.write_now(self.codes.consume, account, code)
        except WrongCode:
            action = "user.login.failed"
            actor = AuditActor(address)
            self.database.write_now(audit_action, action, account.name, by=actor)
            raise
        self.throttle.record_success(key, address)
