"""A registry on loopback that counts what it is asked, wants a password, and fails on demand."""

import hashlib
import json
import threading
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from unit.hub.running import CONFIG, LAYER, MANIFEST, descriptor, digest_of
from unit.hub.whole import basic


class Store(ThreadingHTTPServer):
    """The server to which blob requests are redirected; `seen` has their Authorization headers."""

    daemon_threads = True

    def __init__(self, handler: type[BaseHTTPRequestHandler]) -> None:
        super().__init__(("127.0.0.1", 0), handler)
        self.blobs: dict[str, bytes] = {}
        self.asked: Counter[str] = Counter()
        self.seen: set[str | None] = set()
        self.gate = threading.Event()  # blobs wait for it
        self.gate.set()
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def stop(self) -> None:
        self.shutdown()
        self.server_close()


class Upstream(Store):
    def __init__(self) -> None:
        super().__init__(_Registry)
        self.store = Store(_Blobs)
        self.manifests: dict[str, bytes] = {}
        self.status = 0  # of every answer, if set
        self.is_silent = False  # hangs up instead

    def put(self, name: str, tag: str, layer: bytes) -> tuple[str, str]:
        """The digests of the manifest and the layer."""
        config = json.dumps({"os": "linux", "architecture": "amd64"}).encode()
        document = {
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": descriptor(config, CONFIG),
            "layers": [descriptor(layer, LAYER)],
        }
        manifest = json.dumps(document).encode()
        self.manifests[f"{name}/{tag}"] = self.manifests[f"{name}/{digest_of(manifest)}"] = manifest
        for blob in (config, layer):
            self.store.blobs[digest_of(blob)] = blob
        return digest_of(manifest), digest_of(layer)

    def stop(self) -> None:
        self.store.stop()
        super().stop()


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Store

    def do_HEAD(self) -> None:
        self.do_GET()

    def reply(self, status: int, body: bytes = b"", **headers: str) -> None:
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name.replace("_", "-"), value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


class _Registry(_Handler):
    server: Upstream

    def do_GET(self) -> None:
        upstream, item = self.server, self.path.rpartition("/")[2]
        upstream.asked[f"{self.command} {item}"] += 1
        if upstream.is_silent:
            self.close_connection = True
        elif upstream.status:
            self.reply(upstream.status, Retry_After="3600")
        elif self.headers["Authorization"] != basic("team", "secret"):
            self.reply(401, WWW_Authenticate='Basic realm="upstream"')
        elif item.startswith("list"):
            more = '</v2/app/tags/list?last=1&n=1>; rel="next"' if item.endswith("?n=1") else ""
            self.reply(200, b'{"tags": ["1"]}', Content_Type="text/html", Link=more)
        elif "/blobs/" in self.path and item in upstream.store.blobs:
            self.reply(307, Location=f"{upstream.store.url}/{item}")
        elif body := upstream.manifests.get(self.path[4:].replace("/manifests/", "/")):
            told = "sha256:" + hashlib.sha256(body).hexdigest()
            kind = "text/html" if body.startswith(b"<") else MANIFEST
            self.reply(200, body, Content_Type=kind, Docker_Content_Digest=told)
        else:
            self.reply(404)


class _Blobs(_Handler):
    def do_GET(self) -> None:
        digest = self.path[1:]
        self.server.asked[f"{self.command} {digest}"] += 1
        self.server.seen.add(self.headers["Authorization"])
        if self.command == "GET":
            self.server.gate.wait(20)
        self.reply(200, self.server.blobs[digest])
