"""Docker CLIs before 23 post a context from standard input beside the request of the build."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from tarballs import member, packed

ARCHIVE = packed(member("Dockerfile", b"FROM busybox\nCOPY f /f\n"), member("f", b"posted\n"))


def posted(engine, query, body=b""):
    connection = engine.http()
    connection.request("POST", f"/v1.41/build?version=2&{query}", body)
    answer = connection.getresponse()
    objects = [json.loads(line) for line in answer.read().splitlines()]
    connection.close()
    return answer.status, objects


@pytest.mark.parametrize("upload_first", [True, False])
def test_the_two_requests_meet(engine, upload_first):
    upload = ("buildid=upload-request%3Ab1", ARCHIVE)
    build = ("buildid=b1&remote=upload-request&t=posted",)
    with ThreadPoolExecutor(2) as pool:
        requests = (upload, build) if upload_first else (build, upload)
        first, second = [pool.submit(posted, engine, *request) for request in requests]
    told = (first if not upload_first else second).result()
    assert (first if upload_first else second).result() == (200, [])
    assert told[1][-1]["id"] == "moby.image.id"
    assert engine.docker("run", "--rm", "posted", "cat", "/f").stdout == "posted\n"
