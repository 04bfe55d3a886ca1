"""Letters to a real mail server: plain, STARTTLS, TLS, with a login."""

import pytest
import trustme

from sampan.hub.mail.messages import Email
from sampan.hub.mail.outbox import MailFailed, send_now
from sampan.hub.sso.settings import MailSettings
from unit.hub.mail.receiver import Receiver
from unit.hub.servers import make_tls

AUTHORITY = trustme.CA()
LETTER = Email("bob@example.org", "Grüße", "Hello Bob,\n\nahoy!\n")


def _mail(scheme, receiver, **more):
    sender = "The hub <hub@example.org>"
    return MailSettings(server=f"{scheme}://127.0.0.1:{receiver.port}", sender=sender, **more)


def test_an_email_arrives_unchanged():
    with Receiver() as receiver:
        send_now(_mail("smtp-plain", receiver), LETTER)
        message = receiver.next()
    assert (message["To"], message["Subject"]) == ("bob@example.org", "Grüße")
    assert message["From"] == "The hub <hub@example.org>"
    assert message["Auto-Submitted"] == "auto-generated"
    assert message.get_content().replace("\r\n", "\n") == LETTER.text


@pytest.mark.filterwarnings("ignore:Requiring AUTH")
@pytest.mark.parametrize("scheme", ["smtp", "smtps"])
def test_passwords_are_sent_encrypted_to_a_verified_server(scheme, tmp_path):
    ca = str(tmp_path / "ca.pem")
    tls = make_tls(AUTHORITY, "127.0.0.1")
    AUTHORITY.cert_pem.write_to_path(ca)
    with Receiver(tls=tls, at_once=scheme == "smtps", password="ahoy") as receiver:
        known = _mail(scheme, receiver, ca=ca, user="hub", password="ahoy")
        send_now(known, LETTER)
        assert receiver.next()["To"] == "bob@example.org"
        with pytest.raises(MailFailed, match="certificate verify failed"):
            send_now(_mail(scheme, receiver, user="hub", password="ahoy"), LETTER)
        with pytest.raises(MailFailed, match="535"):
            send_now(_mail(scheme, receiver, ca=ca, user="hub", password="wrong"), LETTER)


def test_a_server_without_encryption_gets_no_email_by_default():
    with Receiver() as receiver:
        with pytest.raises(MailFailed, match="smtp-plain"):
            send_now(_mail("smtp", receiver, user="hub", password="ahoy"), LETTER)
        assert receiver.is_empty


def test_an_address_cannot_inject_headers():
    with Receiver() as receiver, pytest.raises(MailFailed):
        send_now(_mail("smtp-plain", receiver), Email("a@b.c\r\nBcc: eve@b.c", "x", "y"))
