"""A web server for containers under update, or with `proxy` one that resolves `web` only once.

`/` answers VERSION, `/slow/N` is a download of N tenths of a second, `/ws` echoes WebSocket frames.
After SIGTERM it ends kept connections with their next answer, as real servers do.
"""

import _thread
import os
import signal
import socket
import sys
import time

VERSION = os.environ.get("VERSION", "").encode()
ending = []
clients = set()


def serve(client):
    with client.makefile("rb") as incoming:
        while line := incoming.readline():
            path = line.split()[1].decode()
            while incoming.readline().strip():
                pass
            if path == "/ws":
                client.sendall(
                    b"HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\r\n"
                )
                while frame := incoming.read(7):  # one byte, with a mask of zeros
                    client.sendall(b"\x82\x01" + frame[-1:])
                return
            parts = [b"x" * 1000] * int(path[6:]) if path.startswith("/slow/") else []
            is_last = bool(ending)
            head = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n" % len(VERSION + b"".join(parts))
            client.sendall(head + b"Connection: close\r\n" * is_last + b"\r\n" + VERSION)
            for part in parts:
                time.sleep(0.1)
                client.sendall(part)
            if is_last:
                return


def copy(source, target):
    try:
        while data := source.recv(65536):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)
    except OSError:
        return


def forward(client):
    with socket.create_connection((upstream, 80)) as far:
        _thread.start_new_thread(copy, (client, far))
        copy(far, client)


def attend(client):
    try:
        with client:
            (forward if upstream else serve)(client)
    finally:
        clients.discard(client)


if VERSION == b"crash":
    sys.exit("no database")
upstream = socket.gethostbyname("web") if "proxy" in sys.argv else ""
signal.signal(signal.SIGTERM, lambda *_: ending.append(True))
door = socket.create_server(("", 81 if VERSION == b"deaf" else 80), backlog=512)
door.settimeout(0.1)
while clients or not ending:
    try:
        accepted, _ = door.accept()
    except TimeoutError:
        continue
    clients.add(accepted)
    _thread.start_new_thread(attend, (accepted,))
