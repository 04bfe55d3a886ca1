"""A mail server and a chat, as a program on a page's machine: `receivers.py mail|chat PEM`.

They append what they get to /run/mail and /run/chat.
"""

import json
import ssl
import sys
import threading
from email import message_from_bytes, policy
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult


def append(path, text):
    with Path(path).open("a") as file:
        file.write(f"{text}\n")


class Mailbox:
    async def handle_DATA(self, server, session, envelope):  # noqa: N802 - aiosmtpd's name
        letter = message_from_bytes(envelope.content, policy=policy.default)
        text = letter.get_body(("plain",)).get_content()
        append("/run/mail", f"To: {letter['To']}\nSubject: {letter['Subject']}\n\n{text}")
        return "250 OK"


def check_login(server, session, envelope, mechanism, login):
    is_right = (login.login, login.password) == (b"server@example.com", b"PASSWORD")
    return AuthResult(success=is_right, handled=False)


class Chat(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(204)
        self.end_headers()

    def do_POST(self):
        message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        append("/run/chat", message["text"])
        self.do_GET()


def serve(kind, pem):
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(pem)
    if kind == "mail":
        login = {"require_starttls": True, "auth_required": True, "authenticator": check_login}
        Controller(Mailbox(), "127.0.0.1", 587, ready_timeout=60, tls_context=tls, **login).start()
        threading.Event().wait()
    else:
        server = ThreadingHTTPServer(("127.0.0.1", 443), Chat)
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        server.serve_forever()


if __name__ == "__main__":
    serve(*sys.argv[1:])
