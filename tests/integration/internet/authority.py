"""Pebble, an ACME authority, with a name server; and HTTPS clients. All on the visitor's machine.

Every name leads to the server, unless `lead` says otherwise. Neither machine has a way out.
"""

import http.client
import json
import os
import ssl
import subprocess
import time
from contextlib import ExitStack, closing, contextmanager, suppress

import trustme

from integration.harness import PATIENCE, eventually
from integration.internet.servers import Server
from sampan.engine.domains.caddy import Caddy
from support.programs import program

PEBBLE = "198.18.77.2"  # the visitor
# Caddy 2.6 sometimes reads the account while another first order writes it, and retries after 60 s.
_CERTIFICATE_WAIT_S = 90
_QUICK = {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0"}
_SLOW = {"PEBBLE_VA_SLEEPTIME": "4", "PEBBLE_WFE_NONCEREJECT": "0"}  # seconds, at most


class WebServer(Server):
    """A server whose engine gets its certificates from the visitor's Pebble."""

    def __init__(self):
        super().__init__()
        self.options = ("--config-file", str(self.home / "daemon.json"))
        self.folder = self.home / "domains"  # the administrator's
        self.folder.mkdir()
        self.pebbles_own = trustme.CA()
        self.pebbles_own.cert_pem.write_to_path(self.home / "pebble-root.pem")
        self.trust = ssl.create_default_context(cafile=self.home / "pebble-root.pem")
        self.configure()

    def configure(self, **changes):
        settings = {"acme": f"https://{PEBBLE}:14000/dir", "email": "ann@shop.test"}
        settings |= {"acme-root": str(self.home / "pebble-root.pem"), **changes}
        (self.home / "daemon.json").write_text(json.dumps({"domains": settings}))

    @contextmanager
    def running_authority(self, *, lifetime_s=90 * 86400, is_slow=False):
        both = self.home / "pebble.pem"
        self.pebbles_own.issue_cert(PEBBLE).private_key_and_cert_chain_pem.write_to_path(both)
        settings = {"certificate": str(both), "privateKey": str(both), "tlsPort": 443}
        settings |= {"listenAddress": ":14000", "managementListenAddress": ":15000"}
        settings |= {"httpPort": 80, "certificateValidityPeriod": lifetime_s}
        (self.home / "pebble.json").write_text(json.dumps({"pebble": settings}))
        names = ["-defaultIPv4", self.visitor.router, "-defaultIPv6=", "-http01=", "-https01="]
        acme = ["-config", self.home / "pebble.json", "-dnsserver", "127.0.0.1:8053"]
        with ExitStack() as running:
            running.enter_context(self._visiting("pebble-challtestsrv", *names, "-tlsalpn01="))
            running.enter_context(
                self._visiting("pebble", *acme, pace=_SLOW if is_slow else _QUICK)
            )
            self.trust.load_verify_locations(cadata=eventually(self.fetch_root))
            yield

    @contextmanager
    def _visiting(self, name, *words, pace=_QUICK):
        entering = ["nsenter", f"--net={self.visitor.path}", program(name)]
        with (self.home / "programs.log").open("ab") as log:
            environment = {"PATH": os.environ["PATH"], **pace}
            process = subprocess.Popen([*entering, *words], env=environment, stdout=log, stderr=log)
        try:
            yield
        finally:
            process.kill()
            process.wait()

    def fetch_root(self):
        with suppress(OSError):
            self._open(PEBBLE, 8055).close()
            return self._ask(self.connect(PEBBLE, PEBBLE, 15000), "GET", "/roots/0")[1]
        return ""

    def lead(self, name, address):
        """Give a name another address in DNS; None takes it back."""
        body = json.dumps({"host": name, "addresses": [address]})
        self._ask(self._open(PEBBLE, 8055), "POST", "/add-a" if address else "/clear-a", body)

    def _open(self, address, port, name=""):
        connection = http.client.HTTPConnection(name or address)
        connection.sock = self.visitor.connect(address, port, timeout_s=30 * PATIENCE)
        return connection

    def connect(self, name, address="", port=443):
        """Return a verified HTTPS connection from the visitor."""
        connection = self._open(address or self.visitor.router, port, name)
        connection.sock = self.trust.wrap_socket(connection.sock, server_hostname=name)
        return connection

    def _ask(self, connection, method, path, body=None, headers=None):
        with closing(connection):
            connection.request(method, path, body, headers or {})
            answer = connection.getresponse()
            return answer.status, answer.getheader("Location") or answer.read().decode().strip()

    def fetch(self, name, path="/", *, method="GET", headers=None, body=None):
        """Return status and content (or target) of an HTTPS request. Raises OSError."""
        return self._ask(self.connect(name), method, path, body, headers)

    def fetch_plainly(self, name, path="/"):
        return self._ask(self._open(self.visitor.router, 80, name), "GET", path)

    def await_page(self, name, text, path="/", status=200):
        def is_there():
            with suppress(OSError, http.client.HTTPException):
                response = self.fetch(name, path)
                return response[0] == status and text in response[1]
            return False

        eventually(is_there, _CERTIFICATE_WAIT_S)

    def describe(self, name):
        return next(
            (domain for domain in self.call("GET", "/sampan/domains") if domain["Name"] == name), {}
        )

    def await_error(self, name, text):
        with suppress(AssertionError):
            eventually(
                lambda: text in self.describe(name).get("Error", "") or time.sleep(0.1),
                _CERTIFICATE_WAIT_S,
            )
            return
        error = self.describe(name)["Error"]
        assert text in error, error

    def count_reloads(self):
        """Return how often Caddy was reloaded or started, after the engine's pending round."""
        self.call("GET", "/sampan/domains")
        return sum(map(self.log.read_text().count, ("caddy.reloaded", "caddy.started")))

    def count_orders(self):
        """Return how many certificates were ordered, from all authorities that have run."""
        return (self.home / "programs.log").read_text().count("Added order")

    def count_accounts(self):
        """Return how many accounts were registered, at all authorities that have run."""
        return (self.home / "programs.log").read_text().count("accounts in memory")

    def find_caddy(self):
        return Caddy(self.home / "data/domains/caddy").find_pid()
