"""Query parameters as dockerd reads them."""

import pytest

from sampan.server.call import BODY_LIMIT_BYTES
from sampan.server.routes import json_route

READERS = {
    "flag": lambda call: call.flag("f"),
    "platform": lambda call: str(call.platform() or ""),
    "user": lambda call: call.credentials().username,
    "filters": lambda call: dict(call.filters().values),
    "answers": lambda call: str(call.response_version),
}
AMD64 = "%7B%22os%22:%22linux%22,%22architecture%22:%22amd64%22%7D"


@pytest.fixture
def routes():
    readers = [json_route(f"GET /{name}", read) for name, read in READERS.items()]
    return [*readers, json_route("POST /create", lambda call: call.body(dict))]


@pytest.mark.parametrize(
    ("path", "headers", "wanted"),
    [
        *((f"/flag?{q}", {}, False) for q in ("", "f=", "f=0", "f=False", "f=no", "f=none")),
        *((f"/flag?f={value}", {}, True) for value in ("1", "yes", "anything")),
        ("/platform?platform=linux/arm64", {}, "linux/arm64"),
        (f"/platform?platform={AMD64}", {}, "linux/amd64"),
        ("/platform", {}, ""),
        ("/user", {"X_Registry_Auth": "eyJ1c2VybmFtZSI6ImJvYiJ9"}, "bob"),
        ("/user", {"X_Registry_Auth": "???"}, ""),
        ("/user", {}, ""),
        ("/filters?filters=%7B%22a%22:%5B%22b%22%5D%7D", {}, {"a": ["b"]}),
        ("/v1.52/answers", {"User_Agent": "Docker-Client/29.7.2 (linux)"}, "1.52"),
        ("/v1.40/answers", {"User_Agent": "curl/8"}, "1.40"),
        ("/answers", {"User_Agent": "curl/8"}, "1.51"),
        ("/v1.56/answers", {"User_Agent": "docker-sdk-python/7.1.0"}, "1.51"),
    ],
)
async def test_queries_and_headers_are_read(client, path, headers, wanted):
    assert (await client.ask(f"GET {path}", **headers)).json == wanted


async def test_bad_filters_are_refused(client):
    assert (await client.ask("GET /filters?filters=abc")).status == 400


async def test_a_json_body_beyond_the_limit_is_refused_without_a_traceback(client, caplog):
    refused = await client.ask("POST /create", b" " * (BODY_LIMIT_BYTES + 1))
    assert (refused.status, refused.json["message"]) == (413, "request body is larger than 16 MiB")
    assert "Traceback" not in caplog.text
