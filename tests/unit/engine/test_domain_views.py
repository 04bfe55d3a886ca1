import asyncio
import ssl
from unittest.mock import AsyncMock, Mock

from sampan.engine.containers.record import RunState
from sampan.engine.domains import views
from sampan.engine.domains.views import DomainTarget, DomainView, TlsProbe
from sampan.wire.containers import HostSettings
from unit.engine.containers.samples import container

ROW = DomainView("panel.test", [DomainTarget("panel", 9443)])
PANEL = container(
    "panel",
    state=RunState(pid=1),
    host=HostSettings(NetworkMode="host"),
    Labels={"org.sampan.domain": "panel.test:9443"},
)


async def ask_twice(monkeypatch, first_failure):
    """Return the errors of two looks at a container whose second handshake would succeed."""
    handshakes = AsyncMock(side_effect=[first_failure, (None, Mock())])
    monkeypatch.setattr(asyncio, "open_connection", handshakes)
    probe = TlsProbe()
    return [(await probe.check_row(ROW, [PANEL])).Error for _ in range(2)]


async def test_an_unresponsive_container_is_probed_for_https_again_later(monkeypatch):
    assert await ask_twice(monkeypatch, TimeoutError) == ["", ""]
    monkeypatch.setattr(views, "_RETRY_INTERVAL_S", 0)
    first, second = await ask_twice(monkeypatch, TimeoutError)
    assert not first
    assert "speaks HTTPS" in second


async def test_a_container_that_responded_without_tls_is_not_probed_again(monkeypatch):
    monkeypatch.setattr(views, "_RETRY_INTERVAL_S", 0)
    assert await ask_twice(monkeypatch, ssl.SSLError) == ["", ""]
