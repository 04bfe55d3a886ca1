"""Real servers in front of a registry and a site, each unkind in the ways of a known one.

    gitlab       nginx: compresses all, gives no lengths, hangs up each time, lower-case headers
    quay         nginx: compresses all; redirects blobs to signed addresses that refuse tokens
    cloudflare   Caddy: zstd or gzip for all types, long cookies
    company      Squid with a password, before an nginx that compresses and drops idle connections
    busy         nginx: an HTML page with 429 or 5xx for the first request of each kind

`/v2/` and `/token` lead to the registry, all other paths to the site.
"""

from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

import trustme

from support.web_servers import COMPRESS_ALL, Caddy, Nginx, Squid, proxy_to
from unit.hub.running import basic

AUTHORITY = trustme.CA()
KINDS = ("gitlab", "quay", "cloudflare", "company")
_SIGNATURE = "signature=a%2Fb%3D%7e"
_LOWER_CASE = " ".join(
    f"proxy_hide_header {name}; add_header {name} $upstream_http_{name.replace('-', '_')} always;"
    for name in ("www-authenticate", "docker-content-digest", "link", "location")
)
# nginx admits one request a minute of each kind: that one gets the error, the others the registry.
_FIRST_OF_KIND = """
    map $uri $kind { ~(token|manifests|uploads|blobs/sha|tags) $1; default ""; }
    map $kind $first { "" ""; default $request_method$kind; }
    limit_req_zone $first zone=once:1m rate=1r/m;
    limit_req_status 418; limit_req_log_level info;
"""
_STATUSES = {"token": 429, "manifests": 502, "uploads": 500, "blobs/sha": 522, "tags": 408}


@dataclass
class Front:
    """`environment` has what a client needs to reach `host`."""

    kind: str
    host: str
    server: Nginx | Caddy
    environment: dict[str, str]


@contextmanager
def open_front(kind, folder, registry, site):
    """Start the servers of a kind; `registry` and `site` are addresses."""
    AUTHORITY.cert_pem.write_to_path(folder / "ca.pem")
    environment = {"SSL_CERT_FILE": str(folder / "ca.pem")}
    routes = (
        f"location ~ ^/(v2/|token) {{ {proxy_to(registry)} }} location / {{ {proxy_to(site)} }}"
    )
    http = COMPRESS_ALL
    with ExitStack() as stack:
        if kind == "gitlab":
            http += f"keepalive_timeout 0; chunked_transfer_encoding off; {_LOWER_CASE}"
        elif kind == "quay":
            storage = stack.enter_context(_make_storage(folder, registry))
            moved = f"https://localhost:{storage.port}$uri?{_SIGNATURE}"
            routes = f"location ~ /blobs/sha256: {{ return 307 {moved}; }} {routes}"
        elif kind == "company":
            http += "keepalive_timeout 5ms;"
            environment["HTTPS_PROXY"] = stack.enter_context(Squid(["a.test"], login="me:pw1")).url
        elif kind == "busy":
            http += _FIRST_OF_KIND
            once = "limit_req zone=once; error_page 418 = @real; try_files /none"
            failing = (
                f"location ~ /{part} {{ {once} ={code}; }}" for part, code in _STATUSES.items()
            )
            routes = f"{' '.join(failing)} location @real {{ {proxy_to(registry)} }} {routes}"
        if kind == "cloudflare":
            server = Caddy(folder, _describe_site(registry, site), tls=AUTHORITY)
        else:
            server = Nginx(folder, routes, http=http, tls=AUTHORITY, names=["a.test"])
        stack.enter_context(server)
        host = f"a.test:{server.port}" if kind == "company" else server.address
        yield Front(kind, host, server, environment)


def _make_storage(folder, registry):
    """Return a server that gives ann's blobs to signed requests without a token."""
    checks = (
        f'if ($http_authorization) {{ return 400; }} if ($args != "{_SIGNATURE}") {{ return 403; }}'
    )
    login = f'proxy_set_header Authorization "{basic("ann")}";'
    site = f"location / {{ {checks} {login} {proxy_to(registry)} }}"
    return Nginx(folder, site, http=COMPRESS_ALL, tls=AUTHORITY)


def _describe_site(registry, site):
    return f"""
        encode {{
            zstd
            gzip
            minimum_length 1
            match {{
                header Content-Type *
            }}
        }}
        header Set-Cookie "bot={"x" * 12_000}"
        @registry path /v2/* /token
        reverse_proxy @registry {registry}
        reverse_proxy {site}
    """
