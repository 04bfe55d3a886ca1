"""POST /sampan/containers: what reaches the engine, and what the wire shows."""

import json

from sampan.engine.containers.create.create import CreatedContainer
from sampan.engine.containers.run.batch import BatchEvent
from sampan.errors import Conflict, NotFound
from sampan.server.routers.batch import BatchRouter

BODY = {"Containers": [{"Name": "web", "After": [], "Config": {"Image": "busybox"}}]}


class Engine:
    def __init__(self, news):
        self._news = news
        self.wanted = []

    async def create_and_start(self, wanted):
        self.wanted = wanted
        for report in self._news:
            if isinstance(report, Exception):
                raise report
            yield [report]


async def ask(serve, *news):
    engine = Engine(news)
    client = await serve(BatchRouter(starter=engine).routes())
    return engine, await client.ask("POST /sampan/containers", json.dumps(BODY).encode())


async def test_progress_is_streamed_as_json_objects(serve):
    engine, answer = await ask(
        serve,
        BatchEvent("web", CreatedContainer("c1", [])),
        BatchEvent("web"),
        BatchEvent("web", failure=Conflict("no")),
    )
    assert [(member.name, member.request.Image) for member in engine.wanted] == [("web", "busybox")]
    rows = [json.loads(row) for row in answer.body.splitlines() if row.startswith(b"{")]
    assert rows == [
        {"Name": "web", "Id": "c1", "Warnings": []},
        {"Name": "web", "Started": True},
        {"Name": "web", "Error": {"Status": 409, "Message": "no"}},
    ]


async def test_a_refused_batch_returns_an_http_error_status(serve):
    assert (await ask(serve, NotFound("No such image: x")))[1].status == 404
