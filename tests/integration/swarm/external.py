"""An etcd as somebody else would run it: the program with its defaults, with TLS or without."""

import asyncio
import socket
import subprocess
import time
from contextlib import asynccontextmanager, contextmanager, suppress

from sampan.swarm.etcd.process import find_free_port


def listens(endpoint):
    host, _, port = endpoint.partition("://")[2].partition(":")
    with suppress(OSError), socket.create_connection((host, int(port)), timeout=2):
        return True
    return False


@contextmanager
def plain_etcd(folder, host="127.0.0.1", port=0, *, netns=None, scheme="", options=()):
    """Its endpoint, of TLS with `options` alone. In `netns` it isn't waited for."""
    scheme = scheme or ("https" if options else "http")
    endpoint = f"{scheme}://{host}:{port or find_free_port()}"
    peer = f"http://{host}:{2380 if netns else find_free_port()}"
    inside = ["nsenter", f"--net={netns}", "--"] if netns else []
    process = subprocess.Popen(
        [
            *(*inside, "etcd", "--data-dir", str(folder), "--name", "x"),
            *("--listen-client-urls", endpoint, "--advertise-client-urls", endpoint),
            *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
            *("--initial-cluster", f"x={peer}", "--logger", "zap", "--log-level", "error"),
            *options,
        ],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        deadline = time.monotonic() + 60
        while netns is None and not listens(endpoint):
            assert process.poll() is None
            assert time.monotonic() < deadline
            time.sleep(0.05)
        yield endpoint
    finally:
        process.kill()
        process.wait()


def etcdctl(endpoint, *lines, user="", stdin=""):
    for line in lines:
        subprocess.run(
            ["etcdctl", "--endpoints", endpoint, f"--user={user}", *line.split()],
            input=stdin.encode(),
            env={"ETCDCTL_API": "3", "PATH": "/usr/bin:/bin"},
            check=True,
            capture_output=True,
            timeout=20,
        )


def ask_for_passwords(endpoint, prefix):
    """Switch authentication on: root:r may do everything, sampan:ahoy write below the prefix."""
    etcdctl(endpoint, "user add root:r", "user grant-role root root", "role add sampan")
    etcdctl(endpoint, f"role grant-permission sampan --prefix=true readwrite {prefix}")
    etcdctl(endpoint, "user add sampan:ahoy", "user grant-role sampan sampan", "auth enable")


class Way:
    """A TCP relay that can fall silent without closing a connection."""

    def __init__(self, endpoint):
        host, _, port = endpoint.removeprefix("http://").partition(":")
        self._there = host, int(port)
        self._open = asyncio.Event()
        self._open.set()
        self._tasks = set()
        self.endpoint = ""

    def block(self):
        self._open.clear()

    @asynccontextmanager
    async def run(self):
        server = await asyncio.start_server(self._relay, "127.0.0.1", 0)
        self.endpoint = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        try:
            yield self
        finally:
            server.close()
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _relay(self, reader, writer):
        there_reader, there_writer = await asyncio.open_connection(*self._there)
        for source, sink in ((reader, there_writer), (there_reader, writer)):
            self._tasks.add(asyncio.ensure_future(self._pass_on(source, sink)))

    async def _pass_on(self, source, sink):
        try:
            while data := await source.read(1 << 16):
                await self._open.wait()
                sink.write(data)
                await sink.drain()
        except OSError:
            return
        finally:
            sink.close()
