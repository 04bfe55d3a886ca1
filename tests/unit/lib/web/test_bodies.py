"""Bodies are unpacked exactly where dockerd 28 unpacks them: it was asked for the same answers."""

import asyncio
import gzip
import random
import zlib
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

import sampan
from sampan.lib.web.bodies import PIECE_BYTES, BadGzip, read_chunks, read_up_to
from sampan.lib.web.download import open_url
from unit.registry.registry_double import RegistryDouble

TEXT = b"hello world\n" * 100
PACKED = gzip.compress(TEXT)


@asynccontextmanager
async def receive(pieces, encoding=""):
    async def answer(request):
        assert request.headers["Accept-Encoding"] == "gzip"
        response = web.StreamResponse(headers={"Content-Encoding": encoding} if encoding else {})
        await response.prepare(request)
        for piece in pieces:
            await response.write(piece)
            await asyncio.sleep(0)
        return response

    async with (
        RegistryDouble(answer) as server,
        open_url(server.base, aiohttp.ClientTimeout()) as response,
    ):
        yield response


async def read(pieces, encoding):
    async with receive(pieces, encoding) as response:
        return b"".join([chunk async for chunk in read_chunks(response)])


@pytest.mark.parametrize(
    ("encoding", "sent", "stored"),
    [
        ("gzip", PACKED, TEXT),  # also a .tar.gz that is served so: it becomes a tar
        ("GZIP", PACKED, TEXT),
        ("gzip", gzip.compress(PACKED), PACKED),
        ("gzip", PACKED + PACKED, TEXT + TEXT),
        ("gzip", b"", b""),
        ("", PACKED, PACKED),
        ("x-gzip", PACKED, PACKED),
        ("gzip, gzip", PACKED, PACKED),
        ("deflate", zlib.compress(TEXT), zlib.compress(TEXT)),
        ("zstd", b"as it came", b"as it came"),
        ("UTF-8", TEXT, TEXT),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_a_body_becomes_what_docker_stores(encoding, sent, stored):
    assert await read([sent], encoding) == stored


@pytest.mark.parametrize(
    ("sent", "words"),
    [
        (PACKED[:-6], "unexpected EOF"),
        (TEXT, "gzip: incorrect header check"),
        (PACKED + bytes(12), "gzip: incorrect header check"),
        (PACKED[:-8] + bytes(8), "gzip: incorrect data check"),
    ],
    ids=["cut", "plain", "trailing", "checksum"],
)
async def test_a_damaged_gzip_is_a_failure(sent, words):
    with pytest.raises(BadGzip, match=words):
        await read([sent], "gzip")


async def test_a_gzip_may_be_split_anywhere():
    chance = random.Random(1)
    for size in (0, 1, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 3 * PIECE_BYTES):
        plain = chance.randbytes(size % 7) + bytes(size - size % 7)
        packed = gzip.compress(plain) * 2
        cuts = sorted([0, *(chance.randrange(len(packed)) for _ in range(20)), len(packed)])
        assert await read(map(packed.__getitem__, map(slice, cuts, cuts[1:])), "gzip") == plain * 2


async def test_a_gzip_bomb_is_read_in_small_chunks_and_stops_at_the_limit():
    bomb = [gzip.compress(bytes(10 << 20)) * 100]
    async with receive(bomb, "gzip") as response:
        assert len(await anext(read_chunks(response))) == PIECE_BYTES
    async with receive(bomb, "gzip") as response:
        assert await read_up_to(response, 10) == bytes(10)
        assert not response.content.at_eof()


@pytest.mark.parametrize(("most", "expected"), [(100, b"onetwo"), (4, b"onet")])
async def test_a_body_in_several_chunks_is_read_up_to_the_limit(most, expected):
    async with receive([b"one", b"two"]) as response:
        assert await read_up_to(response, most) == expected


async def test_the_start_of_a_damaged_gzip_is_still_returned():
    async with receive([PACKED[:-6]], "gzip") as response:
        assert await read_up_to(response, 10_000) == TEXT


def test_callers_that_decompress_bodies_disable_automatic_decompression():
    sources = {path: path.read_text() for path in Path(sampan.__file__).parent.rglob("*.py")}
    users = {path for path, text in sources.items() if "lib.web.bodies" in text}
    assert not {path for path in users if "aiohttp.ClientSession(" in sources[path]}
