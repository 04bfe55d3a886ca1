"""Applications that come as prebuilt images: Debian 12's version is upgraded to Debian 13's."""

import base64
import json
from contextlib import contextmanager

from integration.harness import PATIENCE

_REDMINE_LOGIN = {"Authorization": f"Basic {base64.b64encode(b'admin:admin').decode()}"}
_CONNECT = 0x10
_PUBLISH_RETAINED = 0x33  # with QoS 1
_PUBLISH_ACK = 0x40
_SUBSCRIBE = 0x82
_RETAINED_MESSAGE = 0x31
_PING = 0xC0
_PING_RESPONSE = 0xD0
_PACKET_ID = b"\0\1"


class PrebuiltApplication:
    """Each has `read_version`, `write` and `list_writes`, which returns the intact writes."""

    servers = ()  # images of scripts/offline-images
    suites = ("bookworm", "trixie")

    def __init__(self, browser):
        self.browser = browser

    def set_up(self):
        """Prepare the running application for writes."""


class Redmine(PrebuiltApplication):
    """A write is an issue in PostgreSQL, with an attachment in a volume."""

    name = "redmine"
    servers = ("postgres",)

    def read_version(self):
        return self.browser.get("/version")

    def set_up(self):
        self._post(
            "/projects.json", json.dumps({"project": {"name": "Notes", "identifier": "notes"}})
        )

    def write(self, name):
        token = self._post("/uploads.json", name, "application/octet-stream")["upload"]["token"]
        issue = {"subject": name, "uploads": [{"token": token, "filename": f"{name}.txt"}]}
        self._post("/projects/notes/issues.json", json.dumps({"issue": issue}))

    def list_writes(self):
        issues = json.loads(self._get("/issues.json?include=attachments"))["issues"]
        return {self._get(issue["attachments"][0]["content_url"]) for issue in issues}

    def _get(self, url):
        return self.browser.get(url, headers=_REDMINE_LOGIN)

    def _post(self, url, body, content_type="application/json"):
        headers = {"Content-Type": content_type, **_REDMINE_LOGIN}
        return json.loads(self.browser.post(url, body, headers=headers, expect=201))


class Mosquitto(PrebuiltApplication):
    """A write is a retained message. The client speaks MQTT 3.1.1, in packets under 128 bytes."""

    name = "mosquitto"

    def read_version(self):
        return "".join(self._read_retained("$SYS/broker/version"))

    def write(self, name):
        with self._connect() as stream:
            _send(stream, _PUBLISH_RETAINED, _pack(f"notes/{name}") + _PACKET_ID + name.encode())
            assert _receive(stream) == (_PUBLISH_ACK, _PACKET_ID)

    def list_writes(self):
        return self._read_retained("notes/#")

    def _read_retained(self, topic):
        messages = set()
        with self._connect() as stream:
            _send(stream, _SUBSCRIBE, _PACKET_ID + _pack(topic) + b"\0")
            kind, _ = _receive(stream)
            _send(stream, _PING, b"")  # its response follows the retained messages
            while kind != _PING_RESPONSE:
                kind, body = _receive(stream)
                if kind == _RETAINED_MESSAGE:
                    messages.add(body[2 + int.from_bytes(body[:2]) :].decode())
        return messages

    @contextmanager
    def _connect(self):
        visitor = self.browser.server.visitor
        with (
            visitor.connect(visitor.router, 1883, timeout_s=30 * PATIENCE) as connection,
            connection.makefile("rwb") as stream,
        ):
            # Protocol level 4, a clean session, and a keep-alive of 60 s.
            _send(stream, _CONNECT, _pack("MQTT") + b"\4\2\0\x3c" + _pack("visitor"))
            assert _receive(stream)[1] == b"\0\0", "the broker refuses the connection"
            yield stream


def _pack(text):
    return len(text).to_bytes(2) + text.encode()


def _send(stream, kind, body):
    stream.write(bytes([kind, len(body)]) + body)
    stream.flush()


def _receive(stream):
    kind, size = stream.read(2)
    return kind, stream.read(size)


PREBUILT_APPLICATIONS = {application.name: application for application in (Redmine, Mosquitto)}
