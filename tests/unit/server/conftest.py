"""A real server on a unix socket, and a client that speaks raw bytes."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest

from sampan.daemon.listeners import open_listeners
from sampan.server.app import ApiServer


@dataclass
class Answer:
    status: int
    headers: dict[str, str]
    body: bytes


class Client:
    def __init__(self, path, server):
        self.path, self.server, self.writers = path, server, []

    async def connect(self):
        """Open a connection, which is closed when the server is."""
        reader, writer = await asyncio.open_unix_connection(self.path)
        self.writers.append(writer)
        return reader, writer

    async def ask(self, head: str, body: bytes = b"", **headers: str) -> Answer:
        """One request on a connection of its own, e.g. `GET /_ping`; a body is JSON."""
        method, _, path = head.partition(" ")
        lines = [f"{method} {path} HTTP/1.1", "Host: engine", "Connection: close"]
        if body:
            headers = {"Content_Type": "application/json", "Content_Length": len(body), **headers}
        lines += [f"{name.replace('_', '-')}: {value}" for name, value in headers.items()]
        reader, writer = await self.connect()
        writer.write("\r\n".join([*lines, "", ""]).encode() + body)
        return parse(await reader.read())


def parse(raw: bytes) -> Answer:
    head, _, body = raw.partition(b"\r\n\r\n")
    first, *rest = head.decode().split("\r\n")
    headers = {name: value for name, _, value in (line.partition(": ") for line in rest)}
    return Answer(int(first.split()[1]), headers, body)


@pytest.fixture
def served(tmp_path):
    """`async with served(routes) as client` runs a server of `routes`."""

    @asynccontextmanager
    async def run(routes, **options):
        client = Client(tmp_path / "api.sock", ApiServer(routes, **options))
        listeners = open_listeners((f"unix://{client.path}",), "0")
        try:
            await client.server.listen(listeners.sockets[0])
            yield client
        finally:
            for writer in client.writers:
                writer.transport.abort()
            await client.server.close()
            listeners.close()

    return run
