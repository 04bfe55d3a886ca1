"""A server of restic's REST protocol, version 2, for a repository in a folder."""

import json
import re
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def _locate(self):
        self.server.before_each()
        kind, _, name = self.path.strip("/").partition("/")
        folder = self.server.repository / kind
        return folder / name[:2] / name if kind == "data" and name else folder / name

    def _answer(self, status, body=b"", kind="application/octet-stream"):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Content-Type", kind)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def do_GET(self):
        path = self._locate()
        if path.is_dir():
            files = [file for file in path.rglob("*") if file.is_file()]
            rows = [{"name": file.name, "size": file.stat().st_size} for file in files]
            self._answer(200, json.dumps(rows).encode(), "application/vnd.x.restic.rest.v2")
        elif not path.exists():
            self._answer(404)
        elif span := re.fullmatch(r"bytes=(\d+)-(\d+)", self.headers["Range"] or ""):
            self._answer(206, path.read_bytes()[int(span[1]) : int(span[2]) + 1])
        else:
            self._answer(200, path.read_bytes())

    def do_HEAD(self):
        self.do_GET()

    def do_POST(self):
        path = self._locate()
        content = self.rfile.read(int(self.headers["Content-Length"] or 0))
        if "create" not in self.path:
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(content)
        self._answer(200)

    def do_DELETE(self):
        path = self._locate()
        if self.server.is_append_only and path.parent.name != "locks":
            self._answer(403)
        else:
            path.unlink(missing_ok=True)
            self._answer(200)


@contextmanager
def serving_repository(
    repository, *, before_each=lambda: None, is_append_only=False, listener=None
):
    """Yield the port of a server on loopback, or on the `listener`."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        if listener:
            server.socket.close()
            server.socket = listener
        server.repository = repository
        server.before_each = before_each
        server.is_append_only = is_append_only
        server.handle_error = lambda *_: None  # restic was ended
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server.socket.getsockname()[1]
        finally:
            server.shutdown()
