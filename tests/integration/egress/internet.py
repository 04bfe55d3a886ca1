"""A mock internet in a network namespace without a route out. It records what arrives."""

import socket
import threading
from contextlib import ExitStack, contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler
from ipaddress import ip_address
from socketserver import BaseRequestHandler, ThreadingTCPServer, UDPServer

from integration.internet.servers import Server
from sampan.linux.namespaces import enter_netns_at
from sampan.network.dns import dns

API = "203.0.113.10"
EVIL = "203.0.113.20"
DNS = "203.0.113.53"
LAN = "10.77.0.5"
API6 = "2001:db8:77::10"
EVIL6 = "2001:db8:77::20"
HOST = "198.51.100.77"  # the server's own public address
ZONE = {
    "api.test": [API],
    "twin.test": [API],
    "a.b.cdn.test": [API],
    "cdn.test": [EVIL],
    "evil.test": [EVIL],
    "nas.cdn.test": [LAN],
    "six.test": [API6],
}


class NameServer(BaseRequestHandler):
    def handle(self):
        packet, channel = self.request
        question = dns.parse_question(packet)
        self.server.internet.queries.append(question.name)
        addresses = [ip_address(text).packed for text in ZONE.get(question.name.lower(), ())]
        size = {dns.A: 4, dns.AAAA: 16}.get(question.kind)
        records = [(question.kind, address) for address in addresses if len(address) == size]
        code = dns.NOERROR if addresses else dns.NXDOMAIN
        response = dns.build_response(packet, question, code=code, records=records)
        channel.sendto(response, self.client_address)


class Pages(SimpleHTTPRequestHandler):
    def log_request(self, *_):
        self.server.internet.requests.append(self.headers["Host"])

    def log_message(self, *_):
        pass


class DualStackServer(ThreadingTCPServer):
    address_family = socket.AF_INET6
    daemon_threads = True


class Internet:
    """A DNS server, and web servers on ports 80 and 8080 that serve `directory`."""

    def __init__(self, directory):
        self.directory = directory
        self.queries = []
        self.requests = []  # their Host headers

    def take_requests(self):
        requests = self.requests[:]
        self.requests.clear()
        return requests

    @contextmanager
    def serving(self, netns, dns_address=DNS):
        pages = partial(Pages, directory=self.directory)
        with enter_netns_at(netns):
            servers = [UDPServer((dns_address, 53), NameServer)]
            servers += [DualStackServer(("::", port), pages) for port in (80, 8080)]
        with ExitStack() as stack:
            for server in servers:
                server.internet = self
                stack.enter_context(server)
                threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
                stack.callback(server.shutdown)
            yield self


@contextmanager
def open_server(directory):
    """Yield an engine whose only neighbor is its `internet`."""
    with Server().running() as server:
        outside = server.visitor
        outside.add_addresses("eth0", API, EVIL, DNS, LAN, API6, EVIL6)
        server.shell(f"""
            ip route add 203.0.113.0/24 via {outside.ipv4}
            ip route add {LAN} via {outside.ipv4}
            ip route add 2001:db8:77::/64 via {outside.ipv6}
            ip address add {HOST} dev lo
            rm -f /etc/resolv.conf
            printf 'nameserver {DNS}\\nsearch corp.test\\n' >/etc/resolv.conf
        """)
        with Internet(directory).serving(outside.path) as server.internet:
            yield server


def fetch(*hosts):
    """Return a script that requests a page from each host, and never fails."""
    return f"for host in {' '.join(hosts)}; do wget -qO /dev/null http://$host/; done; true"


def label(allowlist):
    return f"--label=org.sampan.egress={allowlist}"
