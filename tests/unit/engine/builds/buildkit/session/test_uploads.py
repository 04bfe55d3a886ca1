"""Contexts that are posted beside the build which takes them."""

import asyncio

from sampan.engine.builds.buildkit.session.uploads import POSTED_URL, PostedUploads


async def body(data):
    yield data


async def test_an_upload_that_no_build_took_is_forgotten(tmp_path):
    posted = PostedUploads()
    left = asyncio.create_task(posted.offer("b", body(b"old")))
    await asyncio.sleep(0)
    left.cancel()
    await asyncio.wait([left])
    again = asyncio.create_task(posted.offer("b", body(b"new")))
    await posted.receive(f"{POSTED_URL}b", tmp_path / "context")
    await again
    assert (tmp_path / "context").read_bytes() == b"new"
