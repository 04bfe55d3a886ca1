"""An etcd as somebody else would run it: with the limits of its defaults, with TLS or without."""

import socket
import subprocess
from contextlib import asynccontextmanager, contextmanager

from integration.swarm.faults import until
from sampan.swarm.etcd.client import EtcdClient
from support.ports import find_free_port


@contextmanager
def plain_etcd(folder, host="127.0.0.1", port=0, *, netns=None, scheme="", options=()):
    """Its endpoint, of TLS with `options` alone. In `netns` it isn't waited for."""
    scheme = scheme or ("https" if options else "http")
    port = port or find_free_port()
    endpoint = f"{scheme}://{host}:{port}"
    peer = f"http://{host}:{2380 if netns else find_free_port()}"
    inside = ["nsenter", f"--net={netns}", "--"] if netns else []
    process = subprocess.Popen(
        [
            *(*inside, "etcd", "--data-dir", str(folder), "--name", "x"),
            *("--listen-client-urls", endpoint, "--advertise-client-urls", endpoint),
            *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
            *("--initial-cluster", f"x={peer}", "--logger", "zap", "--log-level", "error"),
            *("--heartbeat-interval", "20", "--election-timeout", "200", "--bcrypt-cost", "4"),
            *options,
        ],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        if netns is None:
            until(lambda: socket.create_connection((host, port), timeout=2)).close()
        yield endpoint
    finally:
        process.kill()
        process.wait()


@asynccontextmanager
async def connect(endpoint, **options):
    client = EtcdClient([endpoint], **options)
    try:
        yield client
    finally:
        await client.close()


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
