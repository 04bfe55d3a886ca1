"""Answers of mail servers, in the words of Apprise 1.2."""

import asyncio
from types import SimpleNamespace

import pytest
from aiosmtpd.handlers import Message
from aiosmtpd.smtp import SMTP

from sampan.errors import InvalidArgument, Unavailable
from sampan.recorder import delivery


@pytest.mark.parametrize(
    ("answer", "is_final"),
    [
        ("550, b'5.1.1 no such user'", True),
        ("451, b'greylisted'", False),
        ("554, b'5.7.1 relay access denied'", False),
    ],
)
async def test_only_an_unknown_mailbox_stops_the_retries(monkeypatch, answer, is_final):
    async def run_apprise(*_arguments):
        return 1, f"12:00 - WARNING - Sending email failed. Reason: {{'…@…': ({answer})}}"

    monkeypatch.setattr(delivery, "_run_apprise", run_apprise)
    message = SimpleNamespace(text="down", title="down", event="problem")
    with pytest.raises(Unavailable) as raised:
        await delivery.send(delivery.AlertReceiver("mailto://a.test"), message, None)
    assert getattr(raised.value, "is_final", False) == is_final


@pytest.mark.parametrize("query", ["to=ann@a.test,bob.a.test", "to=ann%40a.test&CC=bob.a.test"])
async def test_a_recipient_that_apprise_would_drop_is_refused(query):
    receiver = delivery.AlertReceiver(f"mailto://127.0.0.1:9?from=me@a.test&{query}")
    with pytest.raises(InvalidArgument, match=r"bob\.a\.test is not an email address"):
        await delivery.check_receiver(receiver)


@pytest.mark.parametrize(
    ("version", "url", "is_warned"),
    [
        ("1.9.3", "mailtos://a.test?user=ann&pass=secret", True),
        ("1.2.0", "mailto://ann:secret@a.test", True),
        ("1.2.0", "mailto://a.test:25?to=ann@a.test", False),
        ("1.12.0", "mailtos://a.test?user=ann&pass=secret", False),
    ],
)
async def test_an_old_apprise_gives_a_mail_password_to_any_server(
    tmp_path, monkeypatch, version, url, is_warned
):
    program = tmp_path / "apprise"
    program.write_text(f"#!/bin/sh\necho Apprise v{version}\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert bool(await delivery.explain_risk(delivery.AlertReceiver(url))) == is_warned


@pytest.mark.parametrize("joint", [";", "%3B", "&to=", "&"])
async def test_recipients_of_which_apprise_keeps_one_are_refused(joint):
    receiver = delivery.AlertReceiver(f"mailto://127.0.0.1:9?to=ann@a.test{joint}bob@a.test")
    with pytest.raises(InvalidArgument, match="only one of these recipients"):
        await delivery.check_receiver(receiver)


@pytest.mark.parametrize("rest", [";", ",bob@a.test", ";cc=bob@a.test", "&user=me&pass=a%3Bb@c"])
def test_recipients_that_apprise_keeps_are_accepted(rest):
    url = f"mailto://127.0.0.1:9?from=me@a.test&to=ann@a.test{rest}"
    delivery._check_recipients(url)


async def test_an_error_message_does_not_include_the_password(monkeypatch):
    async def run_apprise(url, *_arguments):
        return 1, f"12:00 - ERROR - Unparseable URL {url}"

    monkeypatch.setattr(delivery, "_run_apprise", run_apprise)
    with pytest.raises(InvalidArgument, match="Unparseable") as raised:
        await delivery.check_receiver(delivery.AlertReceiver("mailto://ann:s3cret@a.test"))
    assert "s3cret" not in str(raised.value)


async def test_an_email_is_plain_text_without_fences():
    received = []

    class Mailbox(Message):
        def handle_message(self, message):
            received.append(message)

    loop = asyncio.get_running_loop()
    async with await loop.create_server(
        lambda: SMTP(Mailbox(), hostname="a.test"), "127.0.0.1", 0
    ) as server:
        url = (
            f"mailto://127.0.0.1:{server.sockets[0].getsockname()[1]}?from=me@a.test&to=ann@a.test"
        )
        message = SimpleNamespace(text="is down\n```\na line\n```", title="down", event="problem")
        await delivery.send(delivery.AlertReceiver(url), message, None)
    (part,) = [part for part in received[0].walk() if not part.is_multipart()]
    assert part.get_content_type() == "text/plain"
    assert part.get_payload(decode=True).decode().splitlines() == ["is down", "a line"]
