"""Warns about published ports that bypass the host firewall."""

from sampan.daemon.core import Core
from sampan.network.ports import exposure
from sampan.wire.recorder.records import Advice


def register_firewall_adviser(core: Core) -> None:
    """Make `sampan status` list the published ports that bypass the firewall, unless rootless."""

    async def advise() -> list[Advice]:
        description = await core.workers.run(exposure.describe_exposure, core.instance.table)
        return [Advice(description, exposure.EXPOSURE_HINT)] if description else []

    if not core.config.rootless:
        core.events.advice_sources.append(advise)
