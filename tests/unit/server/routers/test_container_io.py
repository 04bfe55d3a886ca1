"""Attach over a WebSocket, with a real client against a real server."""

import asyncio

import aiohttp
import pytest

from sampan.errors import NotFound
from sampan.server.routers.container_io import ContainerIoRouter
from sampan.wire.stdcopy import Stream, encode_frame


class Cat:
    """A process that prints its stdin, framed unless it has a terminal; both an attacher and its
    only session."""

    def __init__(self, *, tty=True):
        self.tty = tty
        self.options = None
        self.output = asyncio.Queue()
        self.stdin_ended = asyncio.Event()
        self.left = asyncio.Event()

    async def attach(self, text, options):
        if text != "one":
            raise NotFound(f"No such container: {text}")
        self.options = options
        return self

    async def read(self):
        return await self.output.get()

    async def write(self, data):
        await self.output.put(data if self.tty else encode_frame(Stream.STDERR, data))

    async def close_stdin(self):
        self.stdin_ended.set()

    async def aclose(self):
        self.left.set()


@pytest.fixture
def attached(serve):
    """`await attached(cat, query)` opens a WebSocket to the process."""

    async def run(cat, query="stdout=1", version=""):
        client = await serve(ContainerIoRouter(attacher=cat, logs=None).routes())
        session = aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(client.path)))
        await serve.enter_async_context(session)
        url = f"http://engine{version}/containers/one/attach/ws?stream=1&{query}"
        return await serve.enter_async_context(session.ws_connect(url))

    return run


async def test_messages_are_stdin_and_output_comes_back_in_binary_messages(attached):
    socket = await attached(Cat(), "stdin=1&stdout=1")
    await socket.send_str("text")
    assert await socket.receive_bytes() == b"text"
    await socket.send_bytes(b"\x00\xff")
    assert await socket.receive_bytes() == b"\x00\xff"


async def test_output_is_never_framed(attached):
    socket = await attached(cat := Cat(tty=False))
    whole = encode_frame(Stream.STDOUT, b"out")
    await cat.output.put(whole[:5])
    await cat.output.put(whole[5:] + encode_frame(Stream.STDERR, b"err"))
    assert await socket.receive_bytes() == b"outerr"


async def test_before_1_28_messages_are_text_and_characters_are_not_split(attached):
    socket = await attached(cat := Cat(), version="/v1.27")
    euro = "€".encode()
    await cat.output.put(b"a" + euro[:1])
    assert await socket.receive_str() == "a"
    await cat.output.put(euro[1:])
    assert await socket.receive_str() == "€"


async def test_the_end_of_output_closes_the_socket(attached):
    socket = await attached(cat := Cat())
    await cat.output.put(b"last")
    await cat.output.put(b"")
    assert await socket.receive_bytes() == b"last"
    assert (await socket.receive()).type is aiohttp.WSMsgType.CLOSE
    await cat.left.wait()


async def test_a_client_that_closes_ends_stdin_and_the_session(attached):
    socket = await attached(cat := Cat(), "stdin=1&stdout=1")
    await socket.close()
    await cat.stdin_ended.wait()
    await cat.left.wait()


@pytest.mark.parametrize(("version", "asked"), [("v1.41", True), ("v1.42", False)])
async def test_from_1_42_on_only_the_streams_asked_for_are_attached(attached, version, asked):
    await attached(cat := Cat(), version=f"/{version}")
    assert cat.options.stdout
    assert cat.options.stdin is asked
    assert cat.options.stderr is asked


async def test_an_unknown_container_is_404_and_a_plain_request_400(serve):
    client = await serve(ContainerIoRouter(attacher=Cat(), logs=None).routes())
    assert (await client.ask("GET /containers/none/attach/ws")).status == 404
    answer = await client.ask("GET /containers/one/attach/ws")
    assert answer.status == 400
    assert b"not websocket protocol" in answer.body


async def test_a_refused_attach_is_plain_text_as_in_dockerd(serve):
    client = await serve(ContainerIoRouter(attacher=Cat(), logs=None).routes())
    answer = await client.ask("POST /containers/x/attach")
    assert (answer.status, answer.body) == (404, b"No such container: x\r\n")
    assert answer.headers["Content-Type"] == "application/vnd.docker.raw-stream"
