"""Debian's nginx, Caddy and Squid as a test's own processes, with nothing of the machine's set-up.

    with Nginx(tmp_path, "location / { proxy_pass http://127.0.0.1:5000; }") as front:
        urlopen(f"http://{front.address}/")

Each listens on a free port of 127.0.0.1, keeps its files in a folder below the given one, and
writes errors to `log`. `tls` takes a trustme authority, which issues the server's certificate.
"""

import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from support.ports import find_free_port
from support.programs import program
from unit.hub.servers import Program

# For nginx's `http`: every type, at any length, in the best encoding that the client offers.
COMPRESS_ALL = """
    gzip on; gzip_types *; gzip_min_length 0; gzip_proxied any; gzip_http_version 1.0;
    brotli on; brotli_types *; brotli_min_length 0; brotli_comp_level 1;
"""
_NGINX = """
load_module /usr/lib/nginx/modules/ngx_http_brotli_filter_module.so;
daemon off; master_process off; pid {folder}/pid; error_log stderr warn;
events {{ worker_connections 4096; }}
http {{
    log_format short '$request_method $request_uri $status $sent_http_content_encoding';
    access_log {folder}/requests short;
    client_max_body_size 0;
    {temporary}
    {http}
    server {{
        listen {address} {tls};
        {server}
    }}
}}
"""
_CADDY = """
{{
    admin off
    auto_https off
    grace_period 1ms
    servers {{
        protocols h1 h2
    }}
    storage file_system {folder}
}}
:{port} {{
    bind 127.0.0.1
    {tls}
    {site}
}}
"""
_SQUID = """
http_port {address}
visible_hostname squid.test
pid_filename none
cache_log /dev/null
logformat short %rm %ru %>Hs %Ss
access_log stdio:{folder}/requests short
hosts_file {folder}/hosts
dns_nameservers 127.0.0.1
pinger_enable off
netdb_filename none
shutdown_lifetime 0 seconds
cache_mem 8 MB
max_filedescriptors 1024
udp_incoming_address 127.0.0.1
acl listed dstdomain -n {names}
http_access deny !listed
{settings}
http_access allow all
"""


def proxy_to(address):
    """Return the content of an nginx `location` before a registry, as the manual has it."""
    return f"""
        proxy_pass http://{address}; proxy_http_version 1.1; proxy_request_buffering off;
        proxy_set_header Host $http_host; proxy_set_header X-Forwarded-Proto $scheme;
    """


class _WebProgram(Program):
    def __init__(self, parent, name):
        self.folder = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=parent))
        self.port = find_free_port()
        self.log = self.folder / "log"

    def write_certificate(self, authority, names):
        """Return the path of a file with a key and its certificate for loopback and `names`."""
        path = self.folder / "server.pem"
        issued = authority.issue_cert("127.0.0.1", "localhost", *names)
        issued.private_key_and_cert_chain_pem.write_to_path(path)
        return path

    def read_requests(self):
        """Return the words of each line of the access log."""
        return [line.split() for line in (self.folder / "requests").read_text().splitlines()]


class Nginx(_WebProgram):
    """`server` and `http` are the contents of these blocks. In them, `@port@` is the own port.

    A request is logged as its method, target, status and Content-Encoding (`-` for none).
    """

    def __init__(self, parent, server, *, http="", tls=None, names=()):
        super().__init__(parent, "nginx")
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        temporary = " ".join(f"{kind}_temp_path {self.folder}/{kind};" for kind in kinds)
        if tls:
            pem = self.write_certificate(tls, names)
            http += f" ssl_certificate {pem}; ssl_certificate_key {pem};"
        text = _NGINX.format(
            folder=self.folder,
            address=self.address,
            tls="ssl" if tls else "",
            temporary=temporary,
            http=http,
            server=server,
        )
        user = "user root;" if os.geteuid() == 0 else ""  # who owns its temporary folders
        (self.folder / "nginx.conf").write_text(user + text.replace("@port@", str(self.port)))

    def start(self):
        self.launch(program("nginx"), "-e", "stderr", "-c", self.folder / "nginx.conf")


class Caddy(_WebProgram):
    """`site` is the content of the one site of its Caddyfile."""

    def __init__(self, parent, site, *, tls=None, names=()):
        super().__init__(parent, "caddy")
        pem = tls and self.write_certificate(tls, names)
        text = _CADDY.format(
            folder=self.folder, port=self.port, tls=f"tls {pem} {pem}" if tls else "", site=site
        )
        (self.folder / "Caddyfile").write_text(text)

    def start(self):
        words = ("run", "--adapter", "caddyfile", "--config", self.folder / "Caddyfile")
        self.launch(program("caddy"), *words, env={"HOME": str(self.folder)})


class Squid(_WebProgram):
    """A company's proxy that reaches only the hosts in `names`, and finds them on loopback.

    Clients never send loopback addresses to a proxy, so they must ask for these names. With `login`
    (`name:password`) it answers 407 to others. A request is logged as its method, URL, status and
    Squid's result.
    """

    def __init__(self, names, *, login="", settings=""):
        super().__init__(None, "squid")  # it gives up root, and couldn't enter pytest's folders
        self.folder.chmod(0o777)
        (self.folder / "hosts").write_text(f"127.0.0.1 {' '.join(names)}\n")
        if login:
            name, password = login.split(":")
            hashed = subprocess.check_output(["openssl", "passwd", "-apr1", password], text=True)
            (self.folder / "users").write_text(f"{name}:{hashed}")
            settings += (
                f"\nauth_param basic program /usr/lib/squid/basic_ncsa_auth {self.folder}/users"
                "\nacl known proxy_auth REQUIRED\nhttp_access deny !known"
            )
        self.url = f"http://{login}{'@' if login else ''}{self.address}"
        text = _SQUID.format(
            folder=self.folder, address=self.address, names=" ".join(names), settings=settings
        )
        (self.folder / "squid.conf").write_text(text)

    def start(self):
        # The name keeps its shared memory apart from that of any other Squid.
        words = ("-N", "-d", "1", "-n", f"test{self.port}", "-f", self.folder / "squid.conf")
        self.launch(program("squid"), *words)

    def __exit__(self, *_):
        self.stop(signal.SIGINT)  # SIGTERM waits for clients
        shutil.rmtree(self.folder)
