"""Setup of authentication and authorization, needed before the first registry request.

The pages and the HTTP API (extras.py), which are loaded later, use the same components.
"""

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

DOORS = 8  # also for sign-ups; passwords.py limits concurrent hashing


class Guard:
    """The authentication components. `workers` is a separate thread pool, as hashing is slow."""

    def __init__(self, config: HubConfig, database: HubDatabase) -> None:
        """Load the keys and login settings, and store the default visibility if configured.

        Creates missing keys. Blocks. Raises InvalidArgument for invalid settings.
        """
        if config.private_by_default or config.public_by_default:
            database.write_now(set_default_visibility, is_private=config.private_by_default)
        self.log_ins = LogIns(config, database)
        self.signer = Signer(load_key(config.root / KEY_FILE))
        self.workers = Workers(DOORS)
        self.passwords = Passwords()
        self.throttle = Throttle()
        self.logins = Authenticator(
            database=database,
            passwords=self.passwords,
            throttle=self.throttle,
            signer=self.signer,
            directory=self.log_ins.directory,
            url=config.public_url.rstrip("/"),
        )
        self.access = RegistryAccess(
            database=database,
            workers=self.workers,
            logins=self.logins,
            signer=self.signer,
            creation=Creation(private=config.private_by_default, plan=config.plan),
            public_url=config.public_url.rstrip("/"),
            inner=config.builder_registry,
        )
        self.tokens = TokenEndpoint(database, self.workers, self.logins, self.signer)
