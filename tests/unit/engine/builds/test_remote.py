"""What a build says when a file can't be fetched."""

import asyncio
import socket

import pytest

from sampan.engine.builds.remote import RemoteFetchError, UrlDownloader
from sampan.lib.concurrency.workers import Workers


def test_a_refused_connection_uses_the_docker_error_message(tmp_path):
    with socket.socket() as taken:  # bound, but nobody listens
        taken.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        with pytest.raises(RemoteFetchError) as caught:
            asyncio.run(UrlDownloader(tmp_path, Workers()).download(f"http://{address}/x"))
    assert caught.value.message == (
        f'Get "http://{address}/x": dial tcp {address}: connect: connection refused'
    )
