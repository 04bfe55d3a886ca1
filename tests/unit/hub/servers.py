"""What the tests' own servers on loopback share: programs, and HTTP served by this process."""

import signal
import socket
import ssl
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


def wait_until(condition, complain=lambda: "it didn't happen", seconds=60):
    """Return the condition's first true value."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, complain()
        time.sleep(0.05)
    return result


def make_tls(authority, *names):
    """Return a server's context with a certificate of trustme's `authority`."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    authority.issue_cert(*names).configure_cert(context)
    return context


class Service:
    """Calls `start` and `stop` around a `with`. `port` stays over restarts."""

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.stop()

    @property
    def address(self):
        return f"127.0.0.1:{self.port}"


class Program(Service):
    """A server that is a process, and writes to `log`."""

    process = None

    def launch(self, *words, **options):
        """Start the process and wait until it answers; fail at once if it ends."""
        self.process = self.spawn(words, **options)
        read_log = self.log.read_text
        try:
            wait_until(lambda: self.process.poll() is not None or self.answers(), read_log)
            assert self.process.poll() is None, read_log()[-3000:]
        except BaseException:
            self.stop()
            raise

    def spawn(self, words, **options):
        with self.log.open("ab") as out:
            return subprocess.Popen([*map(str, words)], stdout=out, stderr=out, **options)

    def answers(self):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def stop(self, number=signal.SIGTERM):
        process, self.process = self.process, None
        if process is None:
            return 0
        process.send_signal(number)
        return process.wait(60)


class _Request(BaseHTTPRequestHandler):
    def do_GET(self):
        self.body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        self.server.answer(self)

    do_HEAD = do_POST = do_GET

    def reply(self, status, body=b"", **headers):
        self.send_response(status)
        for name, value in (headers | {"Content_Length": len(body)}).items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, *_):
        pass


class WebServer(Service):
    """Gives each request to the subclass's `answer`, which calls its `reply` or else hangs up."""

    port = 0
    tls = None

    def start(self):
        server = self._server = ThreadingHTTPServer(("127.0.0.1", self.port), _Request)
        server.answer = self.answer
        self.port = server.server_port
        if self.tls:
            server.socket = self.tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()

    def stop(self):
        self._server.shutdown()
        self._server.server_close()
