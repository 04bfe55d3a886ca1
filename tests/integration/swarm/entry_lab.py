"""A lab swarm whose managers serve domains, with a CA, a DNS server and a visitor on its switch.

The DNS server answers every name with all managers in random order, so Pebble validates each
challenge at any of them. The first node has Debian's Caddy, and the others conda-forge's if it is
installed.
"""

import http.client
import json
import os
import random
import shutil
import socket
import socketserver
import ssl
import struct
import subprocess
import tempfile
import threading
from contextlib import ExitStack, closing, contextmanager
from ipaddress import IPv4Interface
from pathlib import Path

import trustme

from integration.harness import PATIENCE
from integration.swarm.faults import Swarm, until
from integration.swarm.lab import Lab
from sampan.linux import namespaces
from sampan.linux.net import rtmessages, rtroutes
from sampan.linux.net.netlink import Netlink
from support.programs import CONDA, program

VISITOR = "10.99.0.100"  # also the CA and the DNS server
RESPONSE_TIMEOUT_S = 20 * PATIENCE
_PEBBLE_SETTINGS = {
    "PEBBLE_VA_NOSLEEP": "1",
    "PEBBLE_WFE_NONCEREJECT": "0",
    "PEBBLE_AUTHZREUSE": "0",
}
_TYPE_A = b"\0\1"


def answer_query(query, addresses):
    """Return the DNS response with these A records; other record types get an empty one."""
    question = query[12 : query.index(0, 12) + 5]
    records = [
        struct.pack(">HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address)
        for address in (addresses if question[-4:-2] == _TYPE_A else ())
    ]
    header = query[:2] + struct.pack(">HHHHH", 0x8580, 1, len(records), 0, 0)
    return header + question + b"".join(records)


class EntryLab:
    """Create it with `open_entry_lab`. A node's custom files are in `node.home / "domains"`."""

    swarm: Swarm

    def __init__(self, size, managers):
        self.lab = Lab(size)
        self.home = self.lab.home
        self.nodes = self.lab.nodes
        self.managers = self.nodes[:managers]
        self.dns_addresses = [node.address for node in self.managers]
        self.ca_log = self.home / "pebble.log"
        root = self.home / "pebble-root.pem"
        authority = trustme.CA()
        authority.cert_pem.write_to_path(root)
        identity = authority.issue_cert(VISITOR).private_key_and_cert_chain_pem
        identity.write_to_path(self.home / "pebble.pem")
        self.trust = ssl.create_default_context(cafile=root)
        settings = {"acme": f"https://{VISITOR}:14000/dir", "acme-root": str(root)}
        for node in self.nodes:
            (node.home / "domains").mkdir()
            (node.home / "daemon.json").write_text(json.dumps({"domains": settings}))
            node.options = ("--config-file", str(node.home / "daemon.json"))

    def as_visitor(self):
        """Return a context in which this thread's new sockets and processes are the visitor's."""
        return namespaces.enter_netns_at(self.lab.wires.switch)

    def connect_visitor(self):
        with self.as_visitor(), Netlink() as netlink:
            address = IPv4Interface(f"{VISITOR}/{self.lab.wires.prefix}")
            netlink.execute(rtmessages.set_up(netlink.get_link("lo").index))
            netlink.execute(rtroutes.add_address(netlink.get_link("switch").index, address))

    @contextmanager
    def install_newer_caddy(self):
        with tempfile.TemporaryDirectory(prefix="sampan-caddy-") as directory:
            if (CONDA / "caddy").exists():
                Path(directory).chmod(0o755)  # Caddy runs as nobody
                shutil.copy(CONDA / "caddy", directory)
                for node in self.nodes[1:]:
                    node.environment = {"PATH": f"{directory}:{os.environ['PATH']}"}
            yield

    @contextmanager
    def run_dns_server(self, seed):
        chance = random.Random(seed)

        def answer(request, client, _server):
            query, listener = request
            shuffled = chance.sample(self.dns_addresses, len(self.dns_addresses))
            listener.sendto(answer_query(query, shuffled), client)

        with self.as_visitor():
            server = socketserver.UDPServer((VISITOR, 53), answer)
        with server:
            threading.Thread(target=server.serve_forever).start()
            try:
                yield
            finally:
                server.shutdown()

    @contextmanager
    def run_authority(self, lifetime_s):
        identity = str(self.home / "pebble.pem")
        settings = {"certificate": identity, "privateKey": identity, "tlsPort": 443}
        settings |= {"listenAddress": ":14000", "managementListenAddress": ":15000"}
        settings |= {"httpPort": 80, "certificateValidityPeriod": lifetime_s}
        config = self.home / "pebble.json"
        config.write_text(json.dumps({"pebble": settings}))
        command = [program("pebble"), "-config", config, "-dnsserver", f"{VISITOR}:53"]
        with self.ca_log.open("ab") as log, self.as_visitor():
            process = subprocess.Popen(command, env=_PEBBLE_SETTINGS, stdout=log, stderr=log)
        try:
            _, root = until(lambda: _send(self.connect(VISITOR, VISITOR, 15000), "GET", "/roots/0"))
            self.trust.load_verify_locations(cadata=root)
            yield
        finally:
            process.kill()
            process.wait()

    def count_failed_validations(self):
        return self.ca_log.read_text().count("set INVALID by completed challenge")

    def connect(self, address, name, port=443):
        """Return the visitor's connection: verified HTTPS, or plain HTTP on port 80."""
        connection = http.client.HTTPConnection(name)
        with self.as_visitor():
            connection.sock = socket.create_connection((address, port), RESPONSE_TIMEOUT_S)
        if port != 80:
            connection.sock = self.trust.wrap_socket(connection.sock, server_hostname=name)
        return connection

    def fetch(self, node, name, path="/", *, method="GET", port=443, **options):
        """Return the status and text of a request to a node. `options`: body, headers."""
        return _send(self.connect(node.address, name, port), method, path, **options)

    def read_serial(self, node, name):
        """Return the serial number of the node's valid certificate. Raises OSError."""
        with closing(self.connect(node.address, name)) as connection:
            return connection.sock.getpeercert()["serialNumber"]


def _send(connection, method, path, **options):
    with closing(connection):
        connection.request(method, path, **options)
        with connection.getresponse() as response:
            return response.status, response.read().decode().strip()


@contextmanager
def open_entry_lab(size=4, managers=3, *, lifetime_s=90 * 86400, seed=1):
    """Yield a formed swarm with BusyBox on every node. `lifetime_s` is that of certificates."""
    cluster = EntryLab(size, managers)
    with ExitStack() as stack:
        stack.enter_context(cluster.install_newer_caddy())
        stack.enter_context(cluster.lab)
        cluster.connect_visitor()
        stack.enter_context(cluster.run_dns_server(seed))
        stack.enter_context(cluster.run_authority(lifetime_s))
        cluster.swarm = Swarm.form(cluster.lab, managers)
        yield cluster
