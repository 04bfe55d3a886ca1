"""Make the parts that check credentials and rights, which the registry's first request needs.

The pages and the HTTP API (extras.py), which are loaded a moment later, use the same parts.
"""

from functools import partial
from typing import Self

from sampan.hub.accounts.logins import Authenticator
from sampan.hub.accounts.ownership import set_default_visibility
from sampan.hub.accounts.passwords import Passwords
from sampan.hub.accounts.signing import KEY_FILE, Signer, load_key
from sampan.hub.accounts.throttle import Throttle
from sampan.hub.auth.access import RegistryAccess
from sampan.hub.auth.endpoint import TokenEndpoint
from sampan.hub.auth.grants import Creation
from sampan.hub.config import HubConfig
from sampan.hub.db.engine import HubDatabase
from sampan.hub.login_setup import LogIns
from sampan.lib.concurrency.workers import Workers
from sampan.lib.dataclass import dataclass

DOORS = 8  # threads for logins and sign-ups, of which few hash at once (passwords.py)


@dataclass(frozen=True, slots=True, kw_only=True)
class Guard:
    """The parts for authentication. `workers` are its own threads: passwords are slow on
    purpose.
    """

    log_ins: LogIns
    logins: Authenticator
    passwords: Passwords
    throttle: Throttle
    signer: Signer
    workers: Workers
    access: RegistryAccess
    tokens: TokenEndpoint

    @classmethod
    def make(cls, config: HubConfig, database: HubDatabase) -> Self:
        """Read the keys and settings. Blocks. Raises InvalidArgument for unusable settings."""
        if config.private_by_default or config.public_by_default:
            database.write_now(
                partial(set_default_visibility, is_private=config.private_by_default)
            )
        log_ins = LogIns(config, database)
        signer = Signer(load_key(config.root / KEY_FILE))
        workers, passwords, throttle = Workers(DOORS), Passwords(), Throttle()
        logins = Authenticator(
            database=database,
            passwords=passwords,
            throttle=throttle,
            signer=signer,
            directory=log_ins.directory,
            url=config.public_url.rstrip("/"),
        )
        access = RegistryAccess(
            database=database,
            workers=workers,
            logins=logins,
            signer=signer,
            creation=Creation(private=config.private_by_default, plan=config.plan),
            public_url=config.public_url.rstrip("/"),
            inner=config.builder_registry,
        )
        tokens = TokenEndpoint(database=database, workers=workers, logins=logins, signer=signer)
        return cls(
            log_ins=log_ins,
            logins=logins,
            passwords=passwords,
            throttle=throttle,
            signer=signer,
            workers=workers,
            access=access,
            tokens=tokens,
        )
