"""Construction of the replication runner from the hub's configuration."""

import os

from sampan.hub.accounts.scopes import REPOSITORY, Grant
from sampan.hub.accounts.signing import Signer
from sampan.hub.auth.access import SERVICE
from sampan.hub.automation.encryption import load_cipher
from sampan.hub.config import HubConfig
from sampan.hub.db.engine import HubDatabase
from sampan.hub.replication.runner import ReplicationRunner
from sampan.lib.web.proxies import read_proxies

REPLICATION_TOKEN_TTL_S = 12 * 3600  # token lifetime, which bounds the transfer of one layer


def make_replication_runner(
    config: HubConfig, database: HubDatabase, signer: Signer
) -> ReplicationRunner:
    """Build a runner that reaches this hub at its listen address, with 12-hour registry tokens.

    A wildcard address is replaced by loopback. Loads or creates the sealing key, and takes proxies
    from the environment.
    """

    def make_token(account: str, repository: str, actions: str) -> str:
        grant = Grant(REPOSITORY, repository, tuple(actions.split(",")))
        return signer.sign_registry_token(account, SERVICE, [grant], ttl_s=REPLICATION_TOKEN_TTL_S)

    local_address = config.listen.replace("0.0.0.0:", "127.0.0.1:").replace("[::]:", "[::1]:")
    return ReplicationRunner(
        database,
        load_cipher(config.root),
        local_address=local_address,
        make_token=make_token,
        proxies=read_proxies(os.environ),
    )
