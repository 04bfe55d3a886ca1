"""What an egress allowlist adds to a container's start, and to a request on a new connection.

The two containers are measured alternately. One thread is both the client in the container and the
server outside, so its CPU time includes all that the kernel does for the packets.
"""

import statistics
import sys
import time
from pathlib import Path

from integration.harness import BUSYBOX
from integration.internet.servers import Server
from integration.network.arena import Place

ROUNDS = 41
REQUESTS = 300


def measure_start_ms(server, name):
    server.request("POST", f"/containers/{name}/stop?t=0")
    time.sleep(0.1)  # the kernel removes the old namespace in the background
    started_s = time.perf_counter()
    server.call("POST", f"/containers/{name}/start")
    return (time.perf_counter() - started_s) * 1000


def measure_request_us(server, name, listener):
    container = Place(Path(f"/proc/{server.read_state(name)['Pid']}/ns/net"))
    started_s = time.thread_time()
    for _ in range(REQUESTS):
        with container.connect(server.visitor.ipv4, 80) as client, listener.accept()[0] as peer:
            client.sendall(b"hello")
            peer.sendall(peer.recv(9))
            client.recv(9)
    return (time.thread_time() - started_s) / REQUESTS * 1e6


def compare(title, measure):
    rounds = [(measure("plain"), measure("labeled")) for _ in range(ROUNDS)]
    plain, labeled = map(statistics.median, zip(*rounds, strict=True))
    sys.stdout.write(f"{title}: {plain:.1f} without the label, {labeled:.1f} with it\n")


def main():
    with Server().running() as server:
        listener = server.visitor.serve()
        server.docker("network", "create", "shop")
        label = f"--label=org.sampan.egress=api.test:443,{server.visitor.ipv4}:80"
        for options in (["--name=plain"], ["--name=labeled", label]):
            server.docker("run", "-d", "--network=shop", *options, BUSYBOX, "sleep", "600")
        compare("start, ms", lambda name: measure_start_ms(server, name))
        compare("request, us of CPU", lambda name: measure_request_us(server, name, listener))


if __name__ == "__main__":
    main()
