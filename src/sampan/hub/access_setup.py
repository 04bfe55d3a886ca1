"""Setup of authentication and authorization, needed before the first registry request.

The pages and the HTTP API (extras.py), which are loaded later, use the same components.
"""

from sampan.hub.accounts.logins import Authenticator
from sampan.hub.accounts.ownership import set_default_visibility
from sampan.hub.accounts.passwords import Passwords
from sampan.hub.accounts.signing import KEY_FILE, Signer, load_or_create_key
from sampan.hub.accounts.throttle import Throttle
from sampan.hub.auth.access import RegistryAccess
from sampan.hub.auth.endpoint import TokenEndpoint
from sampan.hub.auth.grants import CreationPolicy
from sampan.hub.config import HubConfig
from sampan.hub.db.engine import HubDatabase
from sampan.hub.login_setup import LoginProviders
from sampan.lib.concurrency.workers import Workers

LOGIN_THREADS = 8  # also for sign-ups; passwords.py limits concurrent hashing


class AuthServices:
    """The authentication components. `workers` is a separate thread pool, as hashing is slow."""

    def __init__(self, config: HubConfig, database: HubDatabase) -> None:
        """Load the keys and login settings, and store the default visibility if configured.

        Creates missing keys. Blocks. Raises InvalidArgument for invalid settings.
        """
        if config.private_by_default or config.public_by_default:
            database.write_now(set_default_visibility, is_private=config.private_by_default)
        self.login_providers = LoginProviders(config, database)
        self.signer = Signer(load_or_create_key(config.root / KEY_FILE))
        self.workers = Workers(LOGIN_THREADS)
        self.passwords = Passwords()
        self.throttle = Throttle()
        self.authenticator = Authenticator(
            database=database,
            passwords=self.passwords,
            throttle=self.throttle,
            signer=self.signer,
            directory=self.login_providers.directory,
            url=config.public_url.rstrip("/"),
        )
        self.access = RegistryAccess(
            database=database,
            workers=self.workers,
            authenticator=self.authenticator,
            signer=self.signer,
            creation=CreationPolicy(
                private=config.private_by_default, quotas=config.default_quotas
            ),
            public_url=config.public_url.rstrip("/"),
            builder_host=config.builder_registry,
        )
        self.tokens = TokenEndpoint(database, self.workers, self.authenticator, self.signer)
