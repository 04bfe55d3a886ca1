"""An engine of a few canned answers on a unix socket, and the command line run in-process."""

import json
import os
import shlex
import socket
import threading
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingUnixStreamServer
from typing import NamedTuple
from unittest.mock import patch
from urllib.parse import parse_qsl, unquote

import pytest

from sampan.cli.main import main


class Request(BaseHTTPRequestHandler):
    """One request, kept with its `path`, `query`, `headers` and `body`."""

    protocol_version = "HTTP/1.1"

    @property
    def json(self):
        return json.loads(self.body)

    def handle(self):
        self.raw_requestline = self.rfile.readline()
        if not self.parse_request():
            return
        path, _, query = self.path.partition("?")
        self.path = unquote(path)
        self.query = dict(parse_qsl(query, keep_blank_values=True))
        self.body = b"".join(self._read_body())
        queue = self.server.answers.get((self.command, self.path))
        if queue or not path.startswith("/sampan/"):
            self.server.requests.append(self)  # else it's as if Docker's engine had been asked
        queue = queue or [({"message": f"page not found: {self.command} {path}"}, 404, {})]
        body, status, more = queue.pop(0) if len(queue) > 1 else queue[0]
        self._reply(body, status, **more)

    def _read_body(self):
        yield self.rfile.read(int(self.headers.get("content-length", 0)))
        size = self.headers["transfer-encoding"] == "chunked"
        while size:
            yield self.rfile.read(size := int(self.rfile.readline(), 16))
            self.rfile.readline()

    def _reply(self, body, status, headers=(), hijack=None, hold=None):
        if hijack:
            self.wfile.write(b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
            hijack(self.connection)
            return
        kind = "text/plain" if isinstance(body, bytes) else "application/json"
        data = body if isinstance(body, bytes) else json.dumps(body).encode() + b"\n"
        fields = {"Content-Length": len(data), "Content-Type": kind, **dict(headers)}
        if hold:  # the response continues until that event
            fields["Content-Length"] += 1
        lines = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
        head = f"HTTP/1.1 {status} X\r\n{lines}\r\n".encode()
        self.wfile.write(head if self.command == "HEAD" else head + data)
        if hold:
            hold.wait(120)


class FakeEngine(ThreadingUnixStreamServer):
    """`on(method, path, ...)` sets an answer; `requests` keeps what came, in order."""

    request_queue_size = 16

    def __init__(self, path):
        super().__init__(str(path), Request)
        self.address = f"unix://{path}"
        self.requests = []
        self.answers = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def on(self, method, path, body=b"", status=200, **more):
        """Answers given for one path are used in order, the last one for ever."""
        self.answers.setdefault((method, path), []).append((body, status, more))

    def paths(self):
        return [f"{request.command} {request.path}" for request in self.requests]

    @property
    def sent(self):
        """The last body that came."""
        return next(request.json for request in reversed(self.requests) if request.body)


class Outcome(NamedTuple):
    status: int
    out: str
    err: str


class CommandLine:
    """Runs `sampan WORDS` against the fake engine. The first of them may be several, as typed."""

    def __init__(self, engine, home, capture):
        self.home = home
        self._capture = capture
        self._variables = {"DOCKER_HOST": engine.address, "DOCKER_CONFIG": str(home)}

    def __call__(self, line, *words, stdin=b"", **environment):
        variables = {"HOME": str(self.home), **self._variables, **environment}
        reader, writer = os.pipe()
        os.write(writer, stdin)
        os.close(writer)
        saved = os.dup(0)
        os.dup2(reader, 0)
        self._capture.readouterr()
        try:
            with os.fdopen(reader) as file, patch("sys.stdin", file):
                status = main([*shlex.split(line), *map(str, words)], variables)
        finally:
            os.dup2(saved, 0)
            os.close(saved)
        out, err = self._capture.readouterr()
        return Outcome(status, out.decode(), err.decode())

    def refusal(self, *words, status=1, **more):
        """Run a command that must end with `status`, and return its standard error."""
        outcome = self(*words, **more)
        assert outcome.status == status, outcome
        return outcome.err

    def configure(self, **values):
        """Write the client's config.json."""
        (self.home / "config.json").write_text(json.dumps(values))

    def read_config(self):
        return json.loads((self.home / "config.json").read_text())


@pytest.fixture
def engine(tmp_path):
    with FakeEngine(tmp_path / "engine.sock") as fake:
        yield fake
        fake.socket.shutdown(socket.SHUT_RDWR)  # wakes its thread
        fake.shutdown()


@pytest.fixture
def sampan(engine, tmp_path, capfdbinary):
    (tmp_path / "home").mkdir()
    return CommandLine(engine, tmp_path / "home", capfdbinary)


@pytest.fixture
def write(tmp_path, monkeypatch):
    """Make the test's folder the current one; `write(name, text)` puts a file into it."""
    monkeypatch.chdir(tmp_path)

    def put(name, text=""):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    return put
