"""What counts as etcd's no, and what as silence; against a server that answers as told."""

import asyncio

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from sampan.swarm.etcd.client import (
    EtcdClient,
    EtcdRejected,
    EtcdUnavailable,
    encode_base64,
    select_prefix,
)


def ask(answer, *, status=200, stream=False):
    """What a client makes of `answer`."""

    async def handle(request):
        return web.Response(body=answer, status=status)

    async def main():
        async with RawTestServer(handle) as server:
            client = EtcdClient([f"http://127.0.0.1:{server.port}"])
            try:
                if not stream:
                    return await client.call("/v3/x")
                async with client.stream("/v3/x", {}) as answers:
                    return [response async for response in answers]
            finally:
                await client.close()

    return asyncio.run(main())


@pytest.mark.parametrize(
    ("code", "failure"),
    [
        (3, EtcdRejected),
        (5, EtcdRejected),
        (9, EtcdRejected),
        (2, EtcdUnavailable),
        (13, EtcdUnavailable),
    ],
)
def test_only_an_error_from_etcd_itself_is_a_refusal(code, failure):
    with pytest.raises(failure, match="why"):
        ask(b'{"error": "why", "message": "why", "code": %d}' % code, status=500)


@pytest.mark.parametrize("answer", [b"", b"<html>", b"[]"])
def test_an_unparsable_response_counts_as_no_response(answer):
    with pytest.raises(EtcdUnavailable):
        ask(answer)


def test_a_stream_is_one_result_a_line():
    assert ask(b'{"result": {"a": 1}}\n{"result": {"a": 2}}\n', stream=True) == [{"a": 1}, {"a": 2}]
    with pytest.raises(EtcdUnavailable, match="gone"):
        ask(b'{"result": {}}\n{"error": {"grpc_code": 14, "message": "gone"}}\n', stream=True)


def test_a_refused_connection_counts_as_no_response():
    async def main():
        client = EtcdClient(["http://127.0.0.1:1", "http://127.0.0.1:2"])
        try:
            for _ in range(3):
                with pytest.raises(EtcdUnavailable):
                    await client.call("/v3/x")
        finally:
            await client.close()

    asyncio.run(main())


def test_the_range_end_of_a_prefix():
    assert select_prefix("/sampan/v1/")["range_end"] == encode_base64("/sampan/v10")
