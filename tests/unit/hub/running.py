"""A hub in this process, on a thread of its own, and plain HTTP calls to it."""

import asyncio
import base64
import hashlib
import http.client
import json
import socket
import threading
import time
from collections import defaultdict
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import cache, partialmethod
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import Mock, patch
from urllib.parse import urlencode

from aiohttp import web
from argon2 import PasswordHasher
from msgspec.structs import replace
from sqlalchemy import Connection, insert, update

from sampan.hub.config import HubConfig
from sampan.hub.db import schema
from sampan.hub.resources import make_collector
from sampan.hub.storage.filesystem import FilesystemDriver
from sampan.hub.tables import open_database
from sampan.hub.v2 import repositories
from sampan.hub.v2.access import AllowAll
from sampan.hub.wiring import Hub
from sampan.lib.concurrency.workers import Workers
from unit.hub.servers import Service

LEASE_S = 3600
PASSWORD = "ahoy-ahoy-7"
# what a password costs is for the tests of passwords alone
CHEAP = PasswordHasher(time_cost=1, memory_cost=8, parallelism=1)
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
INDEX = "application/vnd.oci.image.index.v1+json"
CONFIG = "application/vnd.oci.image.config.v1+json"
LAYER = "application/vnd.oci.image.layer.v1.tar+gzip"


def shown_repository(connection, name: str, *, is_private: bool = False) -> int:
    """One that people see, though nothing was pushed; returns its id."""
    repository_id = repositories.ensure(connection, name, is_private=is_private)
    table = schema.repositories
    connection.execute(update(table).where(table.c.id == repository_id).values(is_pending=False))
    return repository_id


def digest_of(content: bytes) -> str:
    return "sha256:" + hashlib.sha256(content).hexdigest()


@dataclass
class Answer:
    status: int
    headers: http.client.HTTPMessage
    body: bytes = field(repr=False)

    @property
    def json(self):
        return json.loads(self.body)

    @property
    def code(self) -> str:
        return self.json["errors"][0]["code"]

    @property
    def refusal(self) -> tuple[int, str]:
        return self.status, self.code

    def says(self, status: int, text: str) -> bool:
        return self.status == status and text in self

    def __contains__(self, text: str) -> bool:
        return text.encode() in self.body


class Methods:
    """`get(...)` for `call("GET", ...)`, and so on."""

    def _send(self, method, /, *arguments, **named):
        return self.call(method, *arguments, **named)

    get = partialmethod(_send, "GET")
    head = partialmethod(_send, "HEAD")
    post = partialmethod(_send, "POST")
    put = partialmethod(_send, "PUT")
    patch = partialmethod(_send, "PATCH")
    delete = partialmethod(_send, "DELETE")


class RegistryClient(Methods):
    """Calls to the hub at `port`, with `header` as Authorization; pushes go to `name`."""

    name = "team/app"
    header = ""

    def call(self, method: str, path: str, body: bytes | None = None, **headers) -> Answer:
        """Header names are written with underscores."""
        named = {"Authorization": self.header} if self.header else {}
        named |= {name.replace("_", "-"): value for name, value in headers.items()}
        with closing(self.connect()) as connection:
            connection.request(method, path, body=body, headers=named)
            answer = connection.getresponse()
            return Answer(answer.status, answer.headers, answer.read())

    def connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection("127.0.0.1", self.port, timeout=20)

    def post_form(self, path: str, fields: dict, method: str = "POST", **headers) -> Answer:
        body = urlencode(fields, doseq=True).encode()
        kind = "application/x-www-form-urlencoded"
        return self.call(method, path, body, Content_Type=kind, **headers)

    def begin(self, name: str = "", query: str = "", content: bytes | None = None) -> Answer:
        return self.post(f"/v2/{name or self.name}/blobs/uploads/{query}", content)

    def upload(self, content: bytes, name: str = "") -> Answer:
        return self.begin(name, f"?digest={digest_of(content)}", content)

    def mount(self, digest: str, name: str, source: str = "team/app") -> Answer:
        return self.begin(name, f"?mount={digest}&from={source}")

    def finish(self, place: str, content: bytes, rest: bytes | None = None, **headers) -> Answer:
        """End the upload of `content`, of which the `rest` is still to be sent."""
        return self.put(f"{place}?digest={digest_of(content)}", rest, **headers)

    def get_blob(self, content: bytes, name: str = "") -> Answer:
        return self.get(f"/v2/{name or self.name}/blobs/{digest_of(content)}")

    def has_blob(self, content: bytes, name: str = "") -> bool:
        return self.get_blob(content, name).body == content

    def put_manifest(self, document: dict, reference: str = "", name: str = "") -> Answer:
        payload = json.dumps(document).encode()
        path = f"/v2/{name or self.name}/manifests/{reference or digest_of(payload)}"
        return self.put(path, payload, Content_Type=document["mediaType"])

    def push_blob(self, content: bytes, name: str = "") -> str:
        return _get_digest(self.upload(content, name))

    def push_manifest(self, document: dict, reference: str = "", name: str = "") -> str:
        return _get_digest(self.put_manifest(document, reference, name))

    def push_image(self, tag: str = "", layer: bytes = b"layer", name: str = "", **more) -> str:
        return self.push_manifest(self.image(layer, name, **more), tag, name)

    def image(self, layer: bytes = b"layer", name: str = "", **more) -> dict:
        """Push the blobs, and return the manifest."""
        config = b'{"os":"linux","architecture":"arm64","variant":"v8"}'
        self.push_blob(config, name)
        self.push_blob(layer, name)
        parts = {"config": descriptor(config, CONFIG), "layers": [descriptor(layer, LAYER)]}
        return {"schemaVersion": 2, "mediaType": MANIFEST, **parts, **more}

    def token(self, scope: str = "", *, who: str = "", secret: str = PASSWORD) -> str:
        """Return a registry token's Authorization header."""
        headers = {"Authorization": basic(who, secret)} if who else {}
        query = urlencode([("service", "sampan-hub"), *(("scope", s) for s in scope.split())])
        answer = self.get(f"/token?{query}", **headers)
        assert answer.status == 200, answer.body
        return "Bearer " + answer.json["token"]

    def list_catalog(self, who: str, secret: str = PASSWORD) -> set[str]:
        header = self.token("registry:catalog:*", who=who, secret=secret)
        return set(self.get("/v2/_catalog?n=100", Authorization=header).json["repositories"])

    def docker(self, name: str, who: str = "", actions="pull,push", secret=PASSWORD):
        """Return a client with a registry token for the repository."""
        client = RegistryClient()
        client.port = self.port
        client.name = name
        client.header = self.token(f"repository:{name}:{actions}", who=who, secret=secret)
        return client

    def push(self, name: str, tag: str, *, who: str, layer: bytes = b"layer") -> tuple[str, str]:
        """Return the digests of the manifest and the layer."""
        return self.docker(name, who).push_image(tag, layer), digest_of(layer)


def _get_digest(answer: Answer) -> str:
    assert answer.status == 201, answer.body
    return answer.headers["Docker-Content-Digest"]


def basic(name: str, secret: str = PASSWORD) -> str:
    return "Basic " + base64.b64encode(f"{name}:{secret}".encode()).decode()


def index_of(*digests: str, platforms=()) -> dict:
    parts = [{"mediaType": MANIFEST, "digest": digest, "size": 1} for digest in digests]
    for part, platform in zip(parts, platforms, strict=False):
        part["platform"] = platform
    return {"schemaVersion": 2, "mediaType": INDEX, "manifests": parts}


class Transactions:
    """Calls functions of a connection in a transaction of `database`."""

    def read(self, work, /, *arguments, **named):
        return self.database.read_now(lambda connection: work(connection, *arguments, **named))

    def write(self, work, /, *arguments, **named):
        return self.database.write_now(lambda connection: work(connection, *arguments, **named))

    def execute(self, statement) -> None:
        self.write(Connection.execute, statement)

    def select(self, query) -> list:
        return self.read(lambda connection: connection.execute(query).all())


@cache
def _make_empty_database() -> bytes:
    with TemporaryDirectory() as folder:
        open_database(HubConfig(root=Path(folder)), Workers()).close()
        return Path(folder, "hub.db").read_bytes()


def prepare_root(root: Path) -> None:
    """Give a new root its tables by a copy, which is quicker than making them."""
    root.mkdir(parents=True, exist_ok=True)
    if not (root / "hub.db").exists():
        (root / "hub.db").write_bytes(_make_empty_database())


class HubThread(Service, RegistryClient, Transactions):
    """A hub with these settings, on a thread of its own. `replaced` has stand-ins for its parts."""

    def __init__(self, root: Path, replaced: dict, **settings):
        prepare_root(root)
        self._socket = socket.create_server(("127.0.0.1", 0))
        self.root = root
        self.port = self._socket.getsockname()[1]
        self._replaced = replaced
        self.config = HubConfig(root=root, listen=self.address, gc_interval_s=0, **settings)

    def start(self):
        self._ready = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._serve()))
        with ExitStack() as patches:
            for name, value in self._replaced.items():
                patches.enter_context(patch(f"sampan.hub.{name}", Mock(return_value=value)))
            self._thread.start()
            assert self._ready.wait(60)

    def stop(self):
        self.loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()

    def run(self, coroutine):
        """Run the coroutine on the hub's loop and return its result."""
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(60)

    async def _serve(self) -> None:
        self.loop = asyncio.get_running_loop()
        self._stop = asyncio.Event()
        async with Hub(self.config) as hub:
            await hub.load_extras()
            self.parts = hub._registry
            self.services = hub.extras and hub.extras.services
            self.database = self.parts.database
            self.storage = self.parts.storage
            runner = web.AppRunner(hub.application, access_log=None, auto_decompress=False)
            await runner.setup()
            await web.SockSite(runner, self._socket).start()
            self._ready.set()
            await self._stop.wait()
            await runner.cleanup()


class RunningRegistry(HubThread):
    """A hub without accounts; `access` and `storage` take the place of its own."""

    def __init__(self, root: Path, *, access=None, storage=None, redirects=False, **settings):
        replaced = {"wiring.AllowAll": access or AllowAll()}
        replaced["wiring.open_storage"] = storage or FilesystemDriver(root)
        settings |= {"accounts": False, "lease_s": LEASE_S, "s3_redirect": redirects}
        super().__init__(root, replaced, **settings)
        self.staging = root / "staging"

    def collector(self, clock_ns, untagged_s=LEASE_S):
        config = replace(self.config, untagged_age_s=untagged_s, upload_age_s=LEASE_S)
        collector = make_collector(config, self.database, self.storage)
        collector.clock_ns = clock_ns
        return collector

    def collect(self, leases: float, **ages):
        """Collect garbage, so many leases from now."""
        return self.collector(later(leases), **ages).collect()

    def open_upload(self, content: bytes = b"", name: str = "") -> str:
        """Begin an upload, send `content` if there is any, and return the location."""
        place = self.begin(name).headers["Location"]
        assert not content or self.patch(place, content).status == 202
        return place


def later(leases: float = 1.5):
    """Return a clock that is so many leases ahead."""
    return lambda: time.time_ns() + int(leases * LEASE_S * 10**9)


def descriptor(content: bytes, media_type: str) -> dict:
    return {"mediaType": media_type, "digest": digest_of(content), "size": len(content)}


@dataclass
class Clock:
    now_s: float = 1000.0

    def __call__(self) -> float:
        return self.now_s


class Rows:
    """Collects rows, with empty values for the other required columns."""

    def __init__(self):
        self._rows = defaultdict(list)
        self._empty = {}
        self.now = time.time_ns()

    def add(self, table, **values):
        if table not in self._empty:
            needed = [c for c in table.c if not (c.nullable or c.primary_key or c.server_default)]
            self._empty[table] = {column.name: column.type.python_type() for column in needed}
        self._rows[table].append(self._empty[table] | values)

    def write(self, connection):
        for table in schema.metadata.sorted_tables:
            if rows := self._rows.pop(table, None):
                connection.execute(insert(table), rows)
