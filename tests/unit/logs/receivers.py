"""A monitor's queue with its sender, and receivers for them."""

import asyncio
import os
import socket
import subprocess
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from sampan.logs import drivers
from sampan.logs.remotes import REMOTE_DRIVERS
from sampan.logs.sender import LogSender
from sampan.logs.tags import LogTagContext
from sampan.runtime.monitor.logqueue import QueueWriter
from sampan.runtime.monitor.loop import Loop


class Pipeline:
    """A queue's writer, whose loop runs in `until`, and a sender in a thread.

    `--log-opt a-b=c` is given as a_b="c"; `overrides` replace settings.
    """

    def __init__(self, root, driver, overrides=(), **options):
        given = {name.replace("_", "-"): text for name, text in options.items()}
        drivers.check_log_options(driver, given)
        self.folder = root / "box"
        self.settings = {"driver": driver, "queue": str(self.folder), "buffer_bytes": 64 << 20}
        self.settings |= {
            "drops": False,
            **REMOTE_DRIVERS[driver].settings(given, FACTS),
            **dict(overrides),
        }
        root.mkdir()
        os.mkfifo(root / "wake")
        self.reports = []
        self.loop = Loop()
        self.loop.report = lambda error: self.reports.append(str(error))
        self.begin_run()
        self.start_sender()

    def begin_run(self):
        self.log = QueueWriter(self.loop, self.settings, None, lambda: None)

    def end_run(self):
        self.log.close()
        self.log = None

    def start_sender(self):
        self._goes_on = True
        work = LogSender(self.folder.parent, self.reports.append).run(lambda: self._goes_on)
        self._thread = threading.Thread(target=asyncio.run, args=(work,))
        self._thread.start()

    def stop_sender(self):
        self._goes_on = False
        self._thread.join()

    def write(self, data, stream="stdout"):
        self.log.write(stream, data)

    def finish(self, data=b""):
        """Write the container's last output, and wait until its queue is gone."""
        self.write(data)
        self.end_run()
        self.until(lambda: not self.folder.exists())

    def until(self, condition):
        deadline = time.monotonic() + 25
        while not condition():
            assert time.monotonic() < deadline, self.reports
            self.loop.call_later(0.01, lambda: setattr(self.loop, "running", False))
            self.loop.running = True
            self.loop.run()

    def close(self):
        if self.log:
            self.end_run()
        self.stop_sender()


def receive(receiver, count):
    return [receiver.recv(1 << 20) for _ in range(count)]


class StreamReceiver:
    """Accepts one connection after the other and keeps what they bring."""

    def __init__(self, family=socket.AF_INET, address=("127.0.0.1", 0), context=None):
        self.data = b""
        self._context = context
        self._listener = socket.socket(family)
        self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._listener.bind(address)
        self._listener.listen()
        self.address = self._listener.getsockname()
        self._client = None
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    def _serve(self):
        try:
            while True:
                client, _ = self._listener.accept()
                if self._context:
                    try:
                        client = self._context.wrap_socket(client, server_side=True)
                    except OSError:  # it doesn't trust us
                        client.close()
                        continue
                self._client = client
                with client:
                    while data := client.recv(1 << 16):
                        self.data += data
        except OSError:
            return

    def __enter__(self):
        return self

    def __exit__(self, *_error):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        if self._client and self._client.fileno() >= 0:
            with suppress(OSError):  # the other side may have gone first
                self._client.shutdown(socket.SHUT_RDWR)
        self._thread.join()


def make_certificate(folder):
    """`key` and `cert`, for localhost."""
    subprocess.run(
        [
            *("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-days", "2"),
            *("-keyout", folder / "key", "-out", folder / "cert", "-subj", "/CN=localhost"),
            *("-addext", "subjectAltName=DNS:localhost"),
        ],
        check=True,
        capture_output=True,
    )
    return folder


FACTS = LogTagContext(
    id="0123456789abcdef" * 4,
    name="box",
    image_id="sha256:fe",
    image_name="busybox",
    command="sh -c x",
    labels={"app": "web"},
    env={"STAGE": "test"},
    hostname="machine",
    created="2026-01-02T03:04:05Z",
)


class HttpReceiver:
    """Keeps the requests and answers them with `statuses`, then with 200. A context manager."""

    def __init__(self, *statuses, answer=b"{}"):
        self.requests = []
        statuses = list(statuses)
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                receiver.requests.append((self.path, dict(self.headers), body))
                self.send_response(statuses.pop(0) if statuses else 200)
                self.send_header("Content-Length", str(len(answer)))
                self.end_headers()
                self.wfile.write(answer)

            def log_message(self, *_arguments):
                return

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.port = self.server.server_address[1]
        self._thread = threading.Thread(target=self.server.serve_forever, args=(0.02,))

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_error):
        self.server.shutdown()
        self._thread.join()
        self.server.server_close()
