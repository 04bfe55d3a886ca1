"""Answers of mail servers, in the words of Apprise 1.2."""

from types import SimpleNamespace

import pytest

from sampan.errors import Unavailable
from sampan.recorder import delivery


@pytest.mark.parametrize(
    ("answer", "is_final"),
    [
        ("550, b'5.1.1 no such user'", True),
        ("451, b'greylisted'", False),
        ("554, b'5.7.1 relay access denied'", False),
    ],
)
async def test_only_an_unknown_mailbox_ends_the_attempts(monkeypatch, answer, is_final):
    async def run_apprise(*_arguments):
        return 1, f"Sending email failed. Reason: {{'…@…': ({answer})}}"

    monkeypatch.setattr(delivery, "_run_apprise", run_apprise)
    message = SimpleNamespace(text="down", title="down", event="problem")
    with pytest.raises(Unavailable) as raised:
        await delivery.send(delivery.AlertReceiver("mailto://a.test"), message, None)
    assert getattr(raised.value, "is_final", False) == is_final
