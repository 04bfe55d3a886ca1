"""A hub in this process, on a thread of its own, and plain HTTP calls to it."""

import asyncio
import hashlib
import http.client
import json
import threading
import time
from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path

from aiohttp import web
from sqlalchemy import insert, update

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


class HubThread:
    """Runs the subclass's `_serve` on a thread of its own for the time of a `with`."""

    def call(self, method: str, path: str, body: bytes | None = None, **headers) -> Answer:
        """Header names are written with underscores."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=20)
        try:
            named = {name.replace("_", "-"): value for name, value in headers.items()}
            connection.request(method, path, body=body, headers=named)
            answer = connection.getresponse()
            return Answer(answer.status, answer.headers, answer.read())
        finally:
            connection.close()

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

    def start(self, name: str = "team/app") -> str:
        return self.call("POST", f"/v2/{name}/blobs/uploads/").headers["Location"]

    def push_blob(self, content: bytes, name: str = "team/app") -> str:
        digest = digest_of(content)
        answer = self.call("POST", f"/v2/{name}/blobs/uploads/?digest={digest}", content)
        assert answer.status == 201, answer
        return digest

    def push_manifest(self, document: dict, reference: str = "", name: str = "team/app") -> str:
        payload = json.dumps(document).encode()
        digest = digest_of(payload)
        answer = self.call(
            "PUT",
            f"/v2/{name}/manifests/{reference or digest}",
            payload,
            Content_Type=document["mediaType"],
        )
        assert answer.status == 201, (answer, answer.body)
        return digest

    def push_image(self, tag: str = "", layer: bytes = b"layer", name: str = "team/app", **more):
        """Returns the manifest's digest."""
        return self.push_manifest(self.image(layer, name, **more), tag, name)

    def image(self, layer: bytes = b"layer", name: str = "team/app", **more) -> dict:
        """Pushes the blobs, returns the manifest."""
        config = b'{"os":"linux","architecture":"arm64","variant":"v8"}'
        self.push_blob(config, name)
        self.push_blob(layer, name)
        return {
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": descriptor(config, CONFIG),
            "layers": [descriptor(layer, LAYER)],
            **more,
        }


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
