import asyncio
from types import SimpleNamespace

import pytest

from sampan.lib.web.bodies import read_up_to


@pytest.mark.parametrize(("most", "expected"), [(100, b"onetwo"), (4, b"onet")])
async def test_a_body_in_several_pieces_is_read_up_to_the_limit(most, expected):
    content = asyncio.StreamReader()
    content.feed_data(b"one")
    asyncio.get_running_loop().call_soon(lambda: (content.feed_data(b"two"), content.feed_eof()))
    assert await read_up_to(SimpleNamespace(content=content), most) == expected
