"""What chats get: foreign text that stays text, in the form and length that each one takes."""

import json
import re
from email.header import decode_header

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from integration.recorder.inbox import Inbox
from sampan.errors import InvalidArgument
from sampan.recorder import alert_formats
from sampan.recorder.delivery import AlertReceiver
from sampan.recorder.messages import make_message
from sampan.wire.recorder.records import RecordedFact
from support.programs import program
from unit.recorder.recorders import open_recorder
from unit.recorder.test_alerts import alerts, until  # noqa: F401 - a fixture

HOSTILE = (
    "``` <!channel> @everyone <users/all> [runbook](https://login.example.test) www.evil.test"
    " evil.test/x 192.0.2.7 &#x202E; \u202egpj.exe"
)
LONG_LINES = [f"{number} {'ü' * 290}" for number in range(10)]


def make_alert(lines=(), quote="", subject="shop/web"):
    fact = RecordedFact(
        Subject=subject,
        Kind="unhealthy",
        Time=1,
        What="became unhealthy",
        Detail=f": its health check said “{quote}”",
        Quote=quote,
        ContainerId="1",
        Command="sampan why shop/web",
    )
    return make_message(fact, "", lines)


def test_log_lines_and_check_output_cannot_inject_mentions_links_or_reordering():
    text = make_alert([HOSTILE], HOSTILE).text
    assert not re.search(r"@\w|<[!\w]|\]\(|://|\w\.test|192\.0\.2\.7|&#|\u202e", text)
    assert text.count("```") == 2
    assert text.replace("\u200b", "").count("@everyone <users/all> [runbook]") == 2


def judge_discord(body, _headers):
    sent = json.loads(body)
    assert sent["allowed_mentions"] == {"parse": []}
    assert 0 < len(sent["content"]) <= 2000
    return sent["content"]


def judge_slack(body, _headers):
    text = json.loads(body)["text"]
    assert len(text) <= 40_000
    assert "<" not in text
    return text


def judge_teams(body, _headers):
    [attachment] = json.loads(body)["attachments"]
    assert attachment["contentType"] == "application/vnd.microsoft.card.adaptive"
    assert attachment["content"]["type"] == "AdaptiveCard"
    assert len(body) < 28_000
    return "\n".join(block["inlines"][0]["text"] for block in attachment["content"]["body"])


def judge_google_chat(body, _headers):
    sent = json.loads(body)
    assert set(sent) == {"text"}
    assert len(sent["text"]) <= 4096
    return sent["text"]


def judge_ntfy(body, headers):
    assert len(body) < 4096
    assert b"shop/web became unhealthy" in decode_header(headers["Title"])[0][0]
    assert not body.startswith(b"{")
    return body.decode()


SERVICES = {
    "https://discord.com/api/webhooks/12/t-k_n?thread_id=3": judge_discord,
    "https://canary.discordapp.com/api/v10/webhooks/12/token": judge_discord,
    "https://hooks.slack.com/services/T0/B0/token": judge_slack,
    "https://prod-1.westus.logic.azure.com:443/workflows/a/triggers/manual/paths/invoke?sig=s": judge_teams,  # noqa: E501
    "https://a.b.environment.api.powerplatform.com/powerautomate/automations/direct/workflows/a/triggers/manual/paths/invoke": judge_teams,  # noqa: E501
    "https://chat.googleapis.com/v1/spaces/AAA/messages?key=k&token=t": judge_google_chat,
    "https://NTFY.sh/my-servers": judge_ntfy,
}


async def deliver(alerts, respond, form, *messages):  # noqa: F811
    """Send messages to a server that answers with `respond(body, headers)`."""

    async def handle(request):
        return respond(await request.read(), request.headers)

    application = web.Application()
    application.router.add_post("/s3cret-token", handle)
    async with TestServer(application) as server:
        await alerts.add(AlertReceiver(str(server.make_url("/s3cret-token")), alert_format=form))
        for message in messages:
            alerts.enqueue(message)
        alerts.start_delivery()
        await until(lambda: not alerts.queued)


@pytest.mark.parametrize("url", SERVICES)
async def test_a_pasted_url_gets_the_payload_format_of_its_service(alerts, url):  # noqa: F811
    requests = []

    def respond(body, headers):
        requests.append((body, headers))
        return web.Response(status=204)

    await deliver(alerts, respond, alert_formats.detect_format(url), make_alert(LONG_LINES, "<b>"))
    [request] = requests
    text = SERVICES[url](*request)
    assert "shop/web became unhealthy" in text
    assert LONG_LINES[-1] in text
    assert text.endswith("→ sampan why shop/web")


@pytest.mark.parametrize(
    ("url", "kind"),
    [
        ("https://discord.com/api/webhooks/12/token", "discord"),
        ("https://chat.googleapis.com/v1/spaces/AAA/messages?key=k", "google-chat"),
        ("https://discord.com/api/webhooks/12/token/slack", "webhook"),
        ("https://discord.com.example.org/api/webhooks/12/token", "webhook"),
        ("https://hooks.slack.com/services/T0/B0/token", "webhook"),
        ("https://prod-1.westus.logic.azure.com/workflows/a/triggers", "webhook"),
    ],
)
def test_a_stored_receiver_keeps_the_json_if_that_works(url, kind):
    assert AlertReceiver(url).kind == kind


def test_the_json_payload_keeps_its_released_fields():
    sent = json.loads(alert_formats.render(alert_formats.JSON, make_alert(["@all"])).body)
    assert " ".join(sent) == "text title event kind subject time lines host id"
    assert sent["lines"] == ["@all"]


@pytest.mark.parametrize("status", [400, 403, 500])
async def test_a_message_whose_log_lines_are_refused_arrives_without_them(alerts, status):  # noqa: F811
    taken = []

    def respond(body, _headers):
        if b"UNION SELECT" in body:
            return web.Response(status=status)
        taken.append(json.loads(body)["subject"])
        return web.Response()

    first = make_alert(["' UNION SELECT"], subject="first")
    await deliver(alerts, respond, alert_formats.JSON, first, make_alert(subject="second"))
    assert taken == ["first", "second"]


async def test_the_error_of_the_service_is_shown_without_the_token(alerts):  # noqa: F811
    def respond(body, _headers):
        if b"first" in body:
            return web.json_response({"message": "s3cret-token takes no such text"}, status=400)
        return web.Response()

    await deliver(alerts, respond, alert_formats.JSON, make_alert(subject="first"), make_alert())
    [view] = await alerts.describe()
    assert view.Refusal == 'HTTP 400 Bad Request: {"message": "… takes no such text"}'


async def test_a_message_refused_through_apprise_blocks_no_later_messages(alerts):  # noqa: F811
    program("apprise")
    with Inbox() as inbox:
        inbox.status = 403
        await alerts.add(AlertReceiver(f"json://{inbox.host}/hook"))
        alerts.enqueue(make_alert())
        alerts.start_delivery()
        await until(lambda: not alerts.queued)
    assert "error=403" in (await alerts.describe())[0].Refusal


async def test_an_email_address_gets_the_email_format(alerts):  # noqa: F811
    with pytest.raises(InvalidArgument, match="mailtos://USER"):
        await alerts.add(AlertReceiver("me@example.com"))


async def test_the_backup_webhook_keeps_its_body_waits_and_reports_the_reason(shared):
    with Inbox() as inbox:
        inbox.status = 503
        async with open_recorder(shared, inbox.url) as recorder:
            recorder.events.publish("backup", "save-failed", "ab12", {"error": "it failed"})
            await recorder.refresh()
            await until(lambda: recorder.alerts._errors)
            [view] = await recorder.alerts.describe()
            assert (view.Kind, view.Waiting, view.Error[:8]) == ("backup", 1, "HTTP 503")
        inbox.status = 200
        async with open_recorder(shared, inbox.url) as recorder:
            await recorder.alerts.reload()
            await recorder.refresh()
            await until(lambda: inbox.messages)
    [body] = inbox.messages
    host = body["host"]
    expected = {
        "event": "save-failed",
        "host": host,
        "backup": "ab12",
        "text": f"{host}: it failed",
    }
    assert body == {**expected, "path": "/hook"}
