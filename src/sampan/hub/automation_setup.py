"""Make webhooks, automated builds and replication from the hub's configuration."""

import os
from pathlib import Path

from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.accounts.scopes import PULL, PUSH, REPOSITORY, Grant
from sampan.hub.accounts.signing import Signer
from sampan.hub.accounts.users import Principal
from sampan.hub.auth.access import SERVICE
from sampan.hub.automation.addresses import parse_network
from sampan.hub.automation.sealing import load_sealer
from sampan.hub.automation.service import Automation, AutomationSettings
from sampan.hub.config import HubConfig
from sampan.hub.copying.runner import Runner
from sampan.hub.db.engine import HubDatabase
from sampan.lib.concurrency.workers import Workers
from sampan.lib.web.proxies import read_proxies


def make_automation(
    config: HubConfig, database: HubDatabase, workers: Workers, signer: Signer
) -> Automation:
    """Blocks. Raises InvalidArgument for settings that can't be used."""
    settings = AutomationSettings(
        root=config.root,
        base_url=config.url,
        registry=config.registry,
        webhook_networks=tuple(map(parse_network, config.webhook_allow)),
        git_networks=tuple(map(parse_network, config.git_allow)),
        git_folders=tuple(map(Path, config.git_folders)),
        builder=config.builder,
        builder_tls=Path(config.builder_tls) if config.builder_tls else None,
        parallel=config.builds_at_once,
        build_limit_s=config.build_limit_s,
    )
    return Automation(settings, database=database, workers=workers, tokens=_BuildTokens(signer))


COPY_LIFE_S = 12 * 3600  # of one layer, at most


class _BuildTokens:
    """Signs the registry tokens of automated builds: see work.py."""

    def __init__(self, signer: Signer) -> None:
        self._signer = signer

    def to_pull(self, caller: Principal, life_s: int) -> str:
        """Sign a read-only refresh token with which a build pulls images as the caller."""
        return self._signer.refresh_token(
            caller.name, scope=TokenScope.READ, stamp=caller.stamp, life_s=life_s
        )

    def to_push(self, caller: Principal, repository: str, life_s: int) -> str:
        """Sign a registry token with which a build pushes to the repository as the caller."""
        grant = Grant(REPOSITORY, repository, (PULL, PUSH))
        return self._signer.registry_token(
            caller.name, SERVICE, [grant], life_s=life_s, token_id=caller.token_id
        )


def make_copies(config: HubConfig, database: HubDatabase, signer: Signer) -> Runner:
    """Make the runner of copies to and from other registries."""

    def make_token(account: str, repository: str, actions: str) -> str:
        grant = Grant(REPOSITORY, repository, tuple(actions.split(",")))
        return signer.registry_token(account, SERVICE, [grant], life_s=COPY_LIFE_S)

    own = config.listen.replace("0.0.0.0:", "127.0.0.1:").replace("[::]:", "[::1]:")
    return Runner(
        database,
        load_sealer(config.root),
        own=own,
        make_token=make_token,
        proxies=read_proxies(os.environ),
    )
