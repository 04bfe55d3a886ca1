import asyncio

import pytest

from integration.recorder.inbox import Inbox
from sampan.engine.containers.live import BackgroundTasks
from sampan.errors import AlreadyExists, InvalidArgument, Unavailable, Unsupported
from sampan.lib.concurrency.workers import Workers
from sampan.recorder import alerts as module
from sampan.recorder.alerts import Alerts
from sampan.recorder.delivery import AlertReceiver
from sampan.recorder.messages import QueuedMessage


@pytest.fixture
def alerts(tmp_path):
    async def read_no_webhook():
        return ""

    def send_once(_receiver_id, _message, send):
        return send()

    path = tmp_path / "alerts.json"
    return Alerts(path, Workers(), BackgroundTasks(), lambda: None, read_no_webhook, send_once)


def put(alerts, *texts):
    for text in texts:
        alerts.enqueue(QueuedMessage(text=text, title=text, event="problem", id=text))
    alerts.start_delivery()


async def until(holds):
    while not holds():  # noqa: ASYNC110 - a thread's doing
        await asyncio.sleep(0.01)


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("https://ann:pw@hooks.example.com/T0/secret?key=1", "https://hooks.example.com/…"),
        ("https://hooks.example.com/a@secret", "https://hooks.example.com/…"),
        ("tgram://123456:secret/99", "tgram://…"),
        ("discord://1234/to.k.en", "discord://…"),
        ("pover://user@to.ken", "pover://…"),
        ("mailto://ann:p/w@example.com", "mailto://…"),
    ],
)
def test_an_address_shows_no_secret(url, shown):
    assert AlertReceiver(url).address == shown


@pytest.mark.parametrize("url", ["", "example.com/x", "http://", "http://a:b/", "http://a b/"])
async def test_an_unusable_url_is_refused(alerts, url):
    with pytest.raises(InvalidArgument):
        await alerts.add(AlertReceiver(url))


async def test_missing_apprise_is_reported(alerts, monkeypatch):
    monkeypatch.setenv("PATH", "/nowhere")
    with pytest.raises(Unsupported, match="need Apprise"):
        await alerts.add(AlertReceiver("ntfy://topic"))


async def test_an_unreachable_receiver_delays_no_other_and_gets_all_alerts_in_order(
    alerts, monkeypatch
):
    monkeypatch.setattr(module, "MIN_RETRY_DELAY_S", 0.01)
    with Inbox() as away, Inbox() as there:
        away.status = 302  # a redirect isn't a delivery
        for inbox in (away, there):
            await alerts.add(AlertReceiver(inbox.url))
        with pytest.raises(AlreadyExists):
            await alerts.add(AlertReceiver(away.url))
        put(alerts, "1", "2")
        await until(lambda: len(there.messages) == 2 and away.calls)
        away.status = 200
        await until(lambda: not alerts.queued)
    assert [message["text"] for message in away.messages] == ["1", "2"]


async def test_a_message_that_is_refused_does_not_block_the_next(alerts):
    with Inbox() as inbox:
        inbox.status = 413
        await alerts.add(AlertReceiver(inbox.url))
        put(alerts, "1", "2")
        await until(lambda: not alerts.queued)
    assert [receiver.Error[:8] for receiver in await alerts.describe()] == ["HTTP 413"]


async def test_the_heartbeat_continues_until_it_is_removed(alerts, monkeypatch):
    monkeypatch.setattr(module, "HEARTBEAT_INTERVAL_S", 0.01)
    with Inbox() as inbox:
        await alerts.add(AlertReceiver(inbox.url, is_heartbeat=True))
        put(alerts, "not for it")
        await until(lambda: len(inbox.calls) > 2)
        await alerts.remove(inbox.url)
        await alerts.background.aclose()
    assert (set(inbox.calls), alerts.queued) == ({("GET", "/hook")}, {})


async def test_a_damaged_receiver_list_is_reported_and_never_overwritten(alerts):
    await alerts.add(AlertReceiver("http://127.0.0.1:1/"))
    alerts.path.write_text("[{")
    assert await alerts.has_receivers()
    with pytest.raises(Unavailable, match=r"alerts\.json"):
        await alerts.add(AlertReceiver("http://127.0.0.1:2/"))
