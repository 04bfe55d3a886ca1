"""One build against an engine that does nothing but remember what it was asked."""

import asyncio
import base64
import json
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from aiohttp import web

from sampan.hub.accounts import users
from sampan.hub.accounts.permissions import Role
from sampan.hub.automation.builds import queue, sources
from sampan.hub.automation.builds.engine import BuildEngineClient
from sampan.hub.automation.builds.executor import AutomatedBuildExecutor
from sampan.hub.automation.builds.logs import BuildLogs
from sampan.hub.automation.builds.queue import Trigger
from sampan.hub.automation.builds.remotes import parse_remote
from sampan.hub.automation.builds.rules import BuildRule, SourceRef
from sampan.lib.concurrency.workers import Workers
from unit.hub.automation.local_git import checkout, scratch
from unit.hub.automation.world import CIPHER

IMAGE = "sha256:" + "1" * 64
STAGE = "2" * 12
NAME = "hub:5000/alice/app"
TOKENS = SimpleNamespace(
    sign_pull_token=lambda caller, _: f"{caller.name} pulls", sign_push_token=lambda *_: "push"
)


class FakeEngine:
    """`during` runs while it builds; `pulled_by_others`: pushes that find another's image."""

    def __init__(self, path):
        self.path = path
        self.asked = []
        self.during = lambda: None
        self.pulled_by_others = 0
        self.names = {}

    @asynccontextmanager
    async def serving(self):
        runner = web.ServerRunner(web.Server(self._answer))
        await runner.setup()
        await web.UnixSite(runner, str(self.path)).start()
        yield BuildEngineClient(f"unix://{self.path}")
        await runner.cleanup()

    async def _answer(self, request):
        await request.read()
        path = request.path
        query = dict(request.query)
        self.asked.append((request.method, path))
        match path.rpartition("/")[2]:
            case "build":
                self.build = query
                header = request.headers["X-Registry-Config"]
                self.credentials = json.loads(base64.urlsafe_b64decode(header))
                self.during()
                unused = "BUILDKIT_CACHE_MOUNT_NS WORD"
                said = f"[Warning] One or more build-args [{unused}] were not consumed\n"
                steps = ["Step 1/2 : FROM x", f" ---> {STAGE}\n", "Step 2/2 : FROM x", said]
                told = [{"stream": text} for text in steps]
                return web.Response(text=_lines(*told, {"aux": {"ID": IMAGE}}))
            case "tag":
                self.names[f"{query['repo']}:{query['tag']}"] = IMAGE
                return web.Response(status=201)
            case "push":
                if self.pulled_by_others:
                    self.pulled_by_others -= 1
                    self.names[f"{NAME}:latest"] = "sha256:older"
                return web.Response(text=_lines({"aux": {"Digest": "sha256:d"}}))
            case "json" if path == "/images/json":
                name = json.loads(query["filters"])["reference"][0]
                tags = [tag for tag in self.names if tag.startswith(f"{name}:")]
                return web.json_response([{"RepoTags": tags}, {"RepoTags": None}])
            case "json":
                name = path.removeprefix("/images/").removesuffix("/json")
                return web.json_response({"Id": self.names.get(name, name)})
        if request.method == "DELETE":
            del self.names[path.removeprefix("/images/")]
        return web.json_response([])


def _lines(*messages):
    return "".join(json.dumps(message) + "\n" for message in messages)


@pytest.fixture
def engine(world, tmp_path, repository):
    """An engine for the builds of alice/app, whose source bob has linked."""
    world.write(users.create, "bob", password_hash="x")
    world.let("bob", Role.ADMIN)
    remote = parse_remote(f"file://{repository}", [tmp_path / "open"])
    world.write(sources.link, 1, remote, holder="bob", cipher=CIPHER)
    own = {"WORD": "ahoy", "BUILDKIT_CACHE_MOUNT_NS": "alice's"}
    world.write(sources.set_arguments, 1, own, CIPHER)
    return FakeEngine(tmp_path / "sock")


def build(world, engine, *, caching=True, who="bob"):
    """How it ended, and its log."""
    world.write(sources._update, 1, linked_by=who)
    rule = BuildRule("branch", "main", "latest", build_caching=caching)
    world.write(queue.enqueue, 1, SourceRef("branch", "main"), rule, "latest", trigger=Trigger.PUSH)
    claimed = world.write(queue.claim)
    tmp_path = engine.path.parent
    workers = Workers()
    logs = BuildLogs(tmp_path, workers)
    place = scratch(tmp_path, f"scratch{claimed.id}")

    async def run():
        async with engine.serving() as client:
            work = AutomatedBuildExecutor(
                registry="hub:5000",
                registry_names=frozenset({"hub:5000"}),
                scratch=place,
                timeout_s=3600,
                database=world.database,
                workers=workers,
                cipher=CIPHER,
                checkout=checkout(tmp_path),
                engine=client,
                logs=logs,
                tokens=TOKENS,
            )
            return await work.run(claimed)

    ending = asyncio.run(run())
    world.write(queue.finish, claimed.id, ending.state)
    return ending, logs.read(claimed.id).decode()


def test_a_build_reuses_only_engine_data_of_its_own_account(world, engine):
    ending, log = build(world, engine)
    assert (ending.state, ending.digest) == ("success", "sha256:d")
    assert "[WORD] were not consumed" in log
    asked = engine.build
    assert asked["pull"] == "1"
    assert json.loads(asked["cachefrom"]) == [asked["t"]]
    assert asked["t"].startswith("builds.invalid/")
    space = json.loads(asked["buildargs"])["BUILDKIT_CACHE_MOUNT_NS"]
    assert space != "alice's"
    assert engine.credentials["hub:5000"]["identitytoken"] == "bob pulls"
    kept = [f"{asked['t']}:stage-0"]
    assert [*engine.names] == kept, "nobody finds it by the repository's name"
    build(world, engine)
    assert json.loads(engine.build["cachefrom"]) == [asked["t"], *kept]
    # another account's source, or one that isn't to be cached
    build(world, engine, who="alice")
    assert engine.build["t"] != asked["t"]
    assert json.loads(engine.build["buildargs"])["BUILDKIT_CACHE_MOUNT_NS"] != space
    build(world, engine, caching=False)
    assert engine.build["nocache"] == "1"
    assert not {"t", "cachefrom"} & engine.build.keys()


def test_the_built_image_is_pushed_even_if_its_tag_is_pulled_meanwhile(world, engine):
    engine.pulled_by_others = 1
    assert build(world, engine)[0].state == "success"
    assert engine.asked.count(("POST", f"/images/{NAME}/push")) == 2
    engine.pulled_by_others = 9
    ending, _ = build(world, engine)
    assert (ending.state, "try again" in ending.reason) == ("failed", True)
    assert f"{NAME}:latest" not in engine.names


def test_losing_permission_during_a_build_aborts_it_before_the_push(world, engine):
    engine.during = lambda: world.let("bob", None)
    ending, _ = build(world, engine)
    assert ending.state == "failed"
    assert "bob linked the source and may no longer change alice/app" in ending.reason
    assert ("POST", "/build") in engine.asked
    assert not any(path.endswith("/push") for _, path in engine.asked)
    engine.asked.clear()
    again, _ = build(world, engine)
    assert again.state == "failed"
    assert not engine.asked, "not even built"
