"""A hub in this process, on a thread of its own, and plain HTTP calls to it."""

import asyncio
import base64
import hashlib
import http.client
import json
import threading
import time
from collections import defaultdict
from contextlib import closing
from dataclasses import dataclass, field
from functools import partialmethod
from pathlib import Path
from urllib.parse import urlencode

from aiohttp import web
from sqlalchemy import Connection, insert, update

from sampan.hub.accounts.quota_settings import DefaultQuotas
from sampan.hub.db import schema
from sampan.hub.db.engine import HubDatabase, make_default_url
from sampan.hub.db.locks import SweepLock
from sampan.hub.db.migrations import migrate
from sampan.hub.storage.filesystem import FilesystemDriver
from sampan.hub.v2 import repositories
from sampan.hub.v2.access import Access, AllowAll
from sampan.hub.v2.blobs import Blobs
from sampan.hub.v2.calls import RegistryParts
from sampan.hub.v2.disk_reserve import DiskRoom
from sampan.hub.v2.gc import Ages, HubGarbageCollector
from sampan.hub.v2.pulls import PART as PULLS
from sampan.hub.v2.pulls import PullCounts
from sampan.hub.v2.quotas import Quotas
from sampan.hub.v2.routes import Registry
from sampan.hub.v2.serving import BlobSender
from sampan.hub.v2.uploads import BlobUploads
from sampan.lib.concurrency.workers import Workers

LEASE_S = 3600
PASSWORD = "ahoy-ahoy-7"
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
INDEX = "application/vnd.oci.image.index.v1+json"
CONFIG = "application/vnd.oci.image.config.v1+json"
LAYER = "application/vnd.oci.image.layer.v1.tar+gzip"


def shown_repository(connection, name: str, *, is_private: bool = False) -> int:
    """One that people see, though nothing was pushed; returns its id."""
    found = repositories.ensure(connection, name, is_private=is_private)
    table = schema.repositories
    connection.execute(update(table).where(table.c.id == found).values(is_pending=False))
    return found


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

    def __contains__(self, text: str) -> bool:
        return text.encode() in self.body


class Methods:
    """`get(...)` for `call("GET", ...)`, and so on."""

    def _send(self, method, /, *arguments, **named):
        return self.call(method, *arguments, **named)

    get, head = partialmethod(_send, "GET"), partialmethod(_send, "HEAD")
    post, put = partialmethod(_send, "POST"), partialmethod(_send, "PUT")
    patch, delete = partialmethod(_send, "PATCH"), partialmethod(_send, "DELETE")


class RegistryClient(Methods):
    """Calls to the hub at `port`, with `header` as Authorization; pushes go to `name`."""

    name, header = "team/app", ""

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
        body, kind = urlencode(fields, doseq=True).encode(), "application/x-www-form-urlencoded"
        return self.call(method, path, body, Content_Type=kind, **headers)

    def begin(self, name: str = "", query: str = "", content: bytes | None = None) -> Answer:
        return self.post(f"/v2/{name or self.name}/blobs/uploads/{query}", content)

    def upload(self, content: bytes, name: str = "") -> Answer:
        return self.begin(name, f"?digest={digest_of(content)}", content)

    def mount(self, digest: str, name: str, source: str = "team/app") -> Answer:
        return self.begin(name, f"?mount={digest}&from={source}")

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

    def docker(self, name: str, who: str = "", actions="pull,push", secret=PASSWORD):
        """Return a client with a registry token for the repository."""
        found = RegistryClient()
        found.port, found.name = self.port, name
        found.header = self.token(f"repository:{name}:{actions}", who=who, secret=secret)
        return found

    def push(self, name: str, tag: str, *, who: str, layer: bytes = b"layer") -> tuple[str, str]:
        """Return the digests of the manifest and the layer."""
        return self.docker(name, who).push_image(tag, layer), digest_of(layer)


def _get_digest(answer: Answer) -> str:
    assert answer.status == 201, answer.body
    return answer.headers["Docker-Content-Digest"]


def basic(name: str, secret: str = PASSWORD) -> str:
    return "Basic " + base64.b64encode(f"{name}:{secret}".encode()).decode()


def index_of(*digests: str, platforms=()) -> dict:
    parts = [{"mediaType": MANIFEST, "digest": each, "size": 1} for each in digests]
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


class HubThread(RegistryClient, Transactions):
    """Runs the subclass's `_serve` on a thread of its own for the time of a `with`."""

    def __enter__(self):
        self._ready = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._serve()))
        self._thread.start()
        assert self._ready.wait(60)
        return self

    def __exit__(self, *_):
        self.loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()

    def run(self, coroutine):
        """Run the coroutine on the hub's loop and return its result."""
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(60)

    async def _listen(self, application) -> None:
        self.loop, self._stop = asyncio.get_running_loop(), asyncio.Event()
        runner = web.AppRunner(application, access_log=None, auto_decompress=False)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        self.port = runner.addresses[0][1]
        self._ready.set()
        await self._stop.wait()
        await runner.cleanup()


class RunningRegistry(HubThread):
    """The registry alone: database, storage, endpoints; access as given."""

    def __init__(
        self,
        root: Path,
        *,
        access: Access | None = None,
        url: str = "",
        storage=None,
        plan=None,
        redirects: bool = False,
    ):
        self._redirects = redirects
        self._plan = plan or DefaultQuotas()
        self.root = root
        self.staging = root / "staging"
        self.workers = Workers()
        self.database = HubDatabase(url or make_default_url(root), self.workers)
        migrate(self.database, [schema.PART, PULLS])
        self.storage = storage or FilesystemDriver(root)
        self.sweep = SweepLock(root / "sweep.lock")
        self._access = access or AllowAll()

    def __exit__(self, *_):
        super().__exit__()
        self.database.close()

    async def _serve(self) -> None:
        self.pulls = PullCounts(self.database)
        self.uploads = BlobUploads(
            database=self.database, staging=self.staging, workers=self.workers
        )
        parts = RegistryParts(
            access=self._access,
            database=self.database,
            storage=self.storage,
            workers=self.workers,
            blobs=Blobs(
                database=self.database,
                storage=self.storage,
                sweep=self.sweep,
                workers=self.workers,
                lease_s=LEASE_S,
            ),
            uploads=self.uploads,
            sender=BlobSender(self.storage, self.workers, redirects=self._redirects),
            pulls=self.pulls,
            quotas=Quotas(database=self.database, staging=self.staging, plan=self._plan),
            room=DiskRoom(self.root),
            private_by_default=False,
            lease_s=LEASE_S,
        )
        application = web.Application()
        Registry(parts).add_to(application)
        await self._listen(application)

    def collector(self, clock_ns, **ages) -> HubGarbageCollector:
        wanted = {"lease_s": LEASE_S, "untagged_s": LEASE_S, "upload_s": LEASE_S} | ages
        return HubGarbageCollector(
            database=self.database,
            storage=self.storage,
            staging=self.staging,
            sweep=self.sweep,
            ages=Ages(**wanted),
            clock_ns=clock_ns,
        )

    def start(self, name: str = "") -> str:
        return self.begin(name).headers["Location"]

    def collect(self, leases: float, **ages):
        """Collect garbage, so many leases from now."""
        return self.collector(later(leases), **ages).collect()


def later(leases: float = 1.5):
    """Return a clock that is so many leases ahead."""
    return lambda: time.time_ns() + int(leases * LEASE_S * 10**9)


def descriptor(content: bytes, media_type: str) -> dict:
    return {"mediaType": media_type, "digest": digest_of(content), "size": len(content)}


def wait_until(condition, complain=lambda: "it didn't happen", seconds=60):
    """Return the condition's first true value."""
    deadline = time.monotonic() + seconds
    while not (found := condition()):
        assert time.monotonic() < deadline, complain()
        time.sleep(0.05)
    return found


def wait_for_server(process, answers, read_log) -> None:
    """Wait until the server answers; fail at once if its process ends."""
    wait_until(lambda: process.poll() is not None or answers(), read_log)
    assert process.poll() is None, read_log()


@dataclass
class Clock:
    now_s: float = 1000.0

    def __call__(self) -> float:
        return self.now_s


class Interrupted(FilesystemDriver):
    """`before` and `after` run around each put."""

    before = after = staticmethod(lambda: None)

    def put(self, digest, staged):
        self.before()
        super().put(digest, staged)
        self.after()


class Rows:
    """Collects rows, with empty values for the other required columns."""

    def __init__(self):
        self._rows, self._empty = defaultdict(list), {}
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
