"""Render the sites as a Caddyfile, for Caddy 2.6 and later. Pure.

A request passes the access controls and the administrator's snippet, and then up to four
`reverse_proxy`:

    1. to a replica, if `upstreams.py` names one
    2. else a subrequest without the body to the daemon, which responds when a replica is ready
    3. to a replica, as in 1
    4. to a nonexistent socket, which produces the error page

Caddy never repeats a request: it would lose the body, or deliver a GET twice. For the same reason
it keeps no connection to a replica: Go's client repeats a GET on each reused connection that
closes. A route with `keepalive` accepts that, and has one more `reverse_proxy` in front for GET and
HEAD.

Caddy sorts directives by their kind. The generated directives are of the last kind that a snippet
would use, so that the whole snippet runs first.
"""

import re
from collections.abc import Collection, Mapping

from msgspec import Struct

from sampan.engine.domains.routes import derive_pool_key
from sampan.engine.domains.settings import INTERNAL_CA, DomainSettings
from sampan.engine.domains.sites import DomainSite, SiteFiles, SiteRoute, Sites
from sampan.engine.domains.targets import derive_first_slot, derive_mesh_slot
from sampan.engine.domains.upstreams import (
    ALL_DIR,
    CLOSED_FILE,
    MAX_WAIT_S,
    ONLY_DIR,
    POOLED_LINK,
    POOLS_DIR,
    RELOADING_LINK,
    WAITING_SOCKET,
)
from sampan.wire.extensions.swarm_sites import HEALTH_PATH

HOME = "/proc/self/cwd"  # Caddy's directory: its user can't traverse the data root
ADMIN = f"unix/{HOME}/run/admin.sock"
STORAGE = "storage"
CERTIFICATE_LOG = "run/certificates.log"
ENTRY_SOCKET = "entry.sock"
CHALLENGE_PATH = "/.well-known/acme-challenge/"

_CLIENT_LOG_FIELDS = (
    *("request>remote_ip", "request>remote_port", "request>client_ip", "request>proto"),
    *("request>method", "request>uri", "request>headers", "request>tls"),
    *("request>transfer_encoding", "resp_headers", "user_id", "bytes_read", "size"),
)
_DELETE_CLIENT_FIELDS = "\n".join(f"{field} delete" for field in _CLIENT_LOG_FIELDS)
# Caddy encodes each request in advance for every log that could record an error for it.
_OMIT_REQUEST_FORMAT = "format filter {\nwrap json\nfields {\nrequest delete\n}\n}"
_GLOBAL_OPTIONS = f"""admin {ADMIN}
storage file_system {HOME}/{STORAGE}
skip_install_trust
log default {{
output file {HOME}/run/caddy.log {{
roll_size 5MiB
roll_keep 1
}}
level WARN
{_OMIT_REQUEST_FORMAT}
}}
log certificates {{
output file {HOME}/{CERTIFICATE_LOG} {{
roll_size 1MiB
roll_keep 1
}}
include tls.obtain tls.renew tls.issuance http.acme_client
{_OMIT_REQUEST_FORMAT}
}}
log requests {{
include http.log.access
output file {HOME}/run/requests.log {{
roll_size 10MiB
roll_keep 1
roll_uncompressed
}}
format filter {{
wrap json {{
message_key ""
level_key ""
name_key ""
}}
fields {{
{_DELETE_CLIENT_FIELDS}
}}
}}
}}"""
# The recorder's own checks aren't counted as requests.
_SKIP_PROBE_LOG = """@sampan_check {
header User-Agent sampan-check
remote_ip 127.0.0.1
}
skip_log @sampan_check"""
# Before a reload, each response closes its keep-alive connection. HTTP/2 shuts down gracefully
# without this.
_CLOSE_ON_RELOAD = f"""@sampan_reloading {{
protocol http/1.1
not header Upgrade *
file {{
root .
try_files /{RELOADING_LINK}
}}
}}
header @sampan_reloading Connection close"""
# Two digits of the request's random ID select one of 64 buckets. The matched file's name is the
# upstream address.
# The selected bucket is `sampan_turn`; elsewhere, `sampan_way` is the key of the upstream pool.
_PLACEHOLDERS = """map {http.request.uuid} {sampan_turn} {
~^(.).{18}(.) "${1}${2}"
}
map {http.matchers.file.relative} {sampan_replica} {
~^/[^/]+/(.+)$ "${1}"
}"""
# Servers differ in which paths they treat as equal: backslashes, `;parameters`, trailing dots.
_LOOSE_SLASH = r"(?:(?:;[^/]*)?[/\x5c])+"
_LOOSE_END = r"(?:$|[/;?#\x5c\x00])"
_AMBIGUOUS_PATH = r"^(?:[^/]|$)|[/\x5c][.][.]?\s*(?:$|[/;\x5c])"  # no browser sends `/./` or `/../`
# The short timeout lets an old container drain. Caddy 2.6 drops its default pool size once a
# timeout is set. With HTTP/1.1, a drain can tell from TCP's counters that a response is pending.
_POOL_OPTIONS = "keepalive 1s\nkeepalive_idle_conns_per_host 32\nversions 1.1"
# From "forged, client, proxy", this keeps only the address that the trusted proxy has added.
_LAST_FORWARDED_FOR = r'header_up X-Forwarded-For "^(?:.*,)?\s*([^,\s]+),[^,]*$" "$1"'
_NOT_LOOPBACK = "not remote_ip 127.0.0.0/8 ::1"
# `basicauth` without accounts is the only rejection that Caddy sorts before a snippet's `handle`.
_LOCAL_ONLY_AUTH = f"""@sampan_outside {_NOT_LOOPBACK}
basicauth @sampan_outside {{
}}"""
_LOCAL_ONLY_PAGE = f"""@sampan_stranger {_NOT_LOOPBACK}
respond @sampan_stranger "This site answers only its own machine." 403"""
# Without this, Caddy answers an unknown `Host` with an empty 200. If it had no `log`, Caddy would
# also not log a site's requests whose `Host` is spelled differently.
_CATCH_ALL_SITE = """https:// {
log
respond "No site has this name." 421
}"""
_UNAVAILABLE_BODY = '"This site is not available at the moment."'
_ERROR_PAGE = f"""@sampan_failed vars {{http.error.status_code}} 502
respond @sampan_failed {_UNAVAILABLE_BODY} 502"""
# An entry node's port 80. Caddy answers its own challenges before any of these directives.
_ENTRY_DIRECTIVES = f"""@sampan_entry path {CHALLENGE_PATH}* {HEALTH_PATH}
handle @sampan_entry {{
reverse_proxy unix/{HOME}/{ENTRY_SOCKET}
}}
handle {{
redir https://{{host}}{{uri}} 308
}}
handle_errors {{
respond "the engine is not running" 503
}}"""
# Long enough for several SYN retransmissions, each of which can reach another task.
_MESH_OPTIONS = "keepalive off\ndial_timeout 20s"


class CaddyProgram(Struct, frozen=True):
    """The installed Caddy. `key` changes with an upgrade."""

    key: str
    version: tuple[int, ...]

    @property
    def supports_stream_close_delay(self) -> bool:
        """Return whether WebSockets can stay open through a reload."""
        return self.version >= (2, 7)

    @property
    def supports_client_ip(self) -> bool:
        """Return whether Caddy can find a request's client behind several trusted proxies."""
        return self.version >= (2, 8)

    @property
    def locks_account_registration(self) -> bool:
        """Return whether concurrent first orders register only one ACME account."""
        return self.version >= (2, 9)


def render_caddyfile(
    sites: Sites, settings: DomainSettings, program: CaddyProgram, swarm_names: Collection[str] = ()
) -> str:
    """Return the Caddyfile: global options, the sites, and a 421 response for unknown hosts.

    That response is omitted if every site has a `bind`. `settings.acme_root` must be a path in
    Caddy's directory. `swarm_names` are the domains of an entry node, served yet or not.
    """
    options = {
        "email": settings.email,
        "acme_ca": "" if settings.acme == INTERNAL_CA else settings.acme,
        "acme_ca_root": settings.acme_root and f"{HOME}/{settings.acme_root}",
    }
    lines = ["{", _GLOBAL_OPTIONS, *(f"{key} {text}" for key, text in options.items() if text)]
    lines.append("servers {")
    # Before 2.7, HTTP/3 fails for domains added by a reload.
    if not program.supports_stream_close_delay:
        lines.append("protocols h1 h2")
    if settings.trusted_proxies and program.supports_client_ip:
        lines += [f"trusted_proxies static {settings.trusted_proxies}", "trusted_proxies_strict"]
    lines += ["}", "}"]
    for name, site in sites.items():
        lines += [f"{name} {{", *_render_site(name, site, settings, program), "}"]
    snippets = [site.files.snippet if site.files else "" for site in sites.values()]
    if not all(_has_directive(snippet, "bind") for snippet in snippets):
        lines.append(_CATCH_ALL_SITE)  # only where a site listens on all addresses anyway
    if swarm_names:
        lines += ["http:// {", _ENTRY_DIRECTIVES, "}"]
    # For a site's domain, Caddy's own redirect to HTTPS would take precedence over that block.
    if addresses := [f"http://{name}" for name in sites if name in swarm_names]:
        lines += [f"{', '.join(addresses)} {{", _ENTRY_DIRECTIVES, "}"]
    return "\n".join(lines) + "\n"


def find_snippet_line(text: str, name: str, snippet: str, number: int) -> int:
    """Return the line of a site's snippet that is nearest to line `number` of the Caddyfile."""
    site_line = text.splitlines().index(f"{name} {{") + 1
    return max(min(number - site_line, len(snippet.splitlines())), 1)


def _render_site(
    name: str, site: DomainSite, settings: DomainSettings, program: CaddyProgram
) -> list[str]:
    """Return the body of a site block: snippet, log, TLS, error pages, and redirect or routes.

    A disabled site answers only 503. A `.localhost` site admits only loopback clients. The
    snippet's own `log` or `handle_errors` replaces the default.
    """
    files = site.files or SiteFiles()
    lines = [files.snippet, _SKIP_PROBE_LOG, _CLOSE_ON_RELOAD]
    if not _has_directive(files.snippet, "log"):
        lines.append("log")
    if files.certificate:
        lines.append(f"tls {HOME}/{files.certificate} {HOME}/{files.certificate}")
    elif settings.is_internal(name):
        lines.append("tls internal")
    elif site.is_swarm:
        lines += _render_http_challenge_issuer(settings)
    if site.is_disabled:  # fail closed: the snippet may have restricted access
        return [*lines, f"respond {_UNAVAILABLE_BODY} 503"]
    pages = [*_render_outdated_page(name, site), _ERROR_PAGE]
    if f".{name}".endswith(".localhost"):
        lines.append(_LOCAL_ONLY_AUTH)
        pages.append(_LOCAL_ONLY_PAGE)
    if not _has_directive(files.snippet, "handle_errors"):
        lines += ["handle_errors {", *pages, "}"]
    if site.redirect:
        return [*lines, f"redir https://{site.redirect}{{uri}} 308"]
    return [*lines, *_render_routes(name, site, settings, program)]


def _render_http_challenge_issuer(settings: DomainSettings) -> list[str]:
    """Return a `tls` directive without TLS-ALPN, whose challenges no other node can forward."""
    lines = ["tls {", "issuer acme {", f"dir {settings.acme}", "disable_tlsalpn_challenge"]
    if settings.email:
        lines.append(f"email {settings.email}")
    if settings.acme_root:
        lines.append(f"trusted_roots {HOME}/{settings.acme_root}")
    return [*lines, "}", "}"]


def _render_outdated_page(name: str, site: DomainSite) -> list[str]:
    """Return a swarm site's 503 page for a pool that a new access control has removed."""
    if not (site.is_swarm and site.routes):
        return []
    pool_key = "{sampan_way}" if site.routes[-1].path else _derive_key(name, site, site.routes[0])
    return [
        *("@sampan_outdated {", "vars {http.error.status_code} 502"),
        *("not file {", f"root {POOLS_DIR}/{pool_key}", f"try_files /{ALL_DIR}/", "}", "}"),
        f"respond @sampan_outdated {_UNAVAILABLE_BODY} 503",
    ]


def _derive_key(name: str, site: DomainSite, route: SiteRoute) -> str:
    return derive_pool_key(site.project, name + route.path, is_protected=route.login is not None)


def _derive_slot(location: str, site: DomainSite) -> str:
    return derive_mesh_slot(location) if site.is_swarm else derive_first_slot(location)


def _render_routes(
    name: str, site: DomainSite, settings: DomainSettings, program: CaddyProgram
) -> list[str]:
    """Return the directives that select a site's route, check its login and proxy it.

    The chain is: pooled proxies (`keepalive` routes), unpooled proxies, the wait subrequest, the
    unpooled proxies again, and the failing fallback.
    """
    lines = []
    keys = {route: _derive_key(name, site, route) for route in site.routes}
    unpooled_options = _MESH_OPTIONS if site.is_swarm else "keepalive off"
    pool_key = "{sampan_way}"
    slot = "{sampan_slot}"
    if [route.path for route in site.routes] == [""]:
        pool_key = keys[site.routes[0]]
        slot = _derive_slot(name, site)
    else:
        lines += _render_paths(name, keys, site)
    for number, route in enumerate(site.routes):
        if route.login is not None:
            matcher = "*" if pool_key == keys[route] else f"@sampan_login{number}"
            if matcher != "*":
                lines.append(f"{matcher} vars {pool_key} {keys[route]}")
            accounts = route.login.replace(":", " ").split(",")
            lines += [f"basicauth {matcher} {{", *accounts, "}"]
    pooled = []
    unpooled = []
    for protocol in sorted({route.protocol for route in site.routes}):
        routes = [route for route in keys if route.protocol == protocol]
        conditions = []
        if len(routes) < len(keys):
            conditions.append(f"vars {pool_key} {' '.join(keys[route] for route in routes)}")
        matcher = f"@sampan_{protocol}"
        lines += _render_replica_matcher(matcher, pool_key, slot, conditions)
        options = _render_proxy_options(protocol, settings, program)
        unpooled += _render_proxy(
            matcher, options, _render_transport(name, protocol, unpooled_options)
        )
        if any(route.keepalive for route in routes):
            matcher += "_pooled"
            # Go can't resend a body, so that request would fail if its connection just closed.
            conditions += ["method GET HEAD", "header !Content-Length"]
            lines += _render_replica_matcher(matcher, f"{pool_key}/{POOLED_LINK}", slot, conditions)
            pooled += _render_proxy(
                matcher, options, _render_transport(name, protocol, _POOL_OPTIONS)
            )
    fallback = f"reverse_proxy unix/{HOME}/nowhere"
    return [
        *lines,
        _PLACEHOLDERS,
        *pooled,
        *unpooled,
        *_render_wait_subrequest(pool_key),
        *unpooled,
        fallback,
    ]


def _has_directive(snippet: str, directive: str) -> bool:
    """Return whether a line of the snippet begins with `directive`, a regular expression."""
    return bool(re.search(rf"(?m)^\s*{directive}(\s|$)", snippet))


def _render_paths(name: str, keys: Mapping[SiteRoute, str], site: DomainSite) -> list[str]:
    """Select the upstream pool by the original path, so that no rewrite bypasses a login.

    The longest path wins. With a login, an ambiguous path gets 400. A path without a route gets
    404, unless the snippet has its own proxy.
    """
    lines = ["map {http.request.orig_uri.path} {sampan_way} {sampan_slot} {"]
    if any(route.login is not None for route in keys):
        lines.append(f"~{_AMBIGUOUS_PATH} ambiguous none")
    default = "unknown none"
    for route in sorted(keys, key=lambda route: len(route.path), reverse=True):
        outputs = f"{keys[route]} {_derive_slot(name + route.path, site)}"
        if route.path:
            lines.append(f"~{_render_pattern(route)} {outputs}")
        else:
            default = outputs
    lines += [f"default {default}", "}"]
    lines += ["@sampan_ambiguous vars {sampan_way} ambiguous", "respond @sampan_ambiguous 400"]
    if not _has_directive(site.files.snippet if site.files else "", "(reverse_proxy|php_fastcgi)"):
        lines += ["@sampan_unknown vars {sampan_way} unknown", "respond @sampan_unknown 404"]
    return lines


def _render_pattern(route: SiteRoute) -> str:
    """Return a case-insensitive regex for the route's path and everything below it.

    It matches whole segments; with a login, also equivalent spellings.
    """
    segments = route.path.replace(".", "[.]").split("/")[1:]
    if route.login is None:
        return f"(?i)^/+{'/+'.join(segments)}(?:/|$)"
    loose = "".join(f"{_LOOSE_SLASH}{segment}[.\\s]*" for segment in segments)
    return f"(?i)^{loose}{_LOOSE_END}"


def _render_replica_matcher(
    matcher: str, directory: str, slot: str, conditions: list[str]
) -> list[str]:
    """Define a matcher that selects a ready replica from a directory of `upstreams.py`."""
    candidates = f"try_files /{ONLY_DIR}/{slot} /{{sampan_turn}}/* /{ALL_DIR}/*"
    return [
        f"{matcher} {{",
        "file {",
        f"root {POOLS_DIR}/{directory}",
        candidates,
        "}",
        *conditions,
        "}",
    ]


def _render_proxy(matcher: str, options: list[str], transport: list[str]) -> list[str]:
    """Return a `reverse_proxy` block that sends matching requests to the selected replica."""
    return [f"reverse_proxy {matcher} {{sampan_replica}} {{", *transport, *options, "}"]


def _render_transport(name: str, protocol: str, pool_options: str) -> list[str]:
    """Return the `transport http` block for a protocol, with `pool_options`.

    For https, the Host header is kept and the replica's certificate is not verified.
    """
    lines = ["transport http {", pool_options]
    if protocol == "https":
        lines.insert(0, "header_up Host {hostport}")
        lines += ["tls_insecure_skip_verify", f"tls_server_name {name}"]
    elif protocol == "h2c":
        lines.append("versions h2c 2")
    return [*lines, "}"]


def _render_proxy_options(
    protocol: str, settings: DomainSettings, program: CaddyProgram
) -> list[str]:
    """Return the `reverse_proxy` options that this Caddy version supports.

    They keep streams open through a reload, close h2c connections, and pass only the client's
    address in X-Forwarded-For behind trusted proxies.
    """
    lines = []
    if program.supports_stream_close_delay:
        lines.append("stream_close_delay 12h")
    if protocol == "h2c" and program.version >= (2, 8):  # with 2.6 this makes requests hang
        lines.append("header_up Connection close")
    if settings.trusted_proxies and program.supports_client_ip:
        lines.append("header_up X-Forwarded-For {client_ip}")
    elif settings.trusted_proxies:
        lines += [f"trusted_proxies {settings.trusted_proxies}", _LAST_FORWARDED_FOR]
    return lines


def _render_wait_subrequest(pool_key: str) -> list[str]:
    """Render the subrequest that holds a request at the daemon until a replica is ready."""
    return [
        *(
            "@sampan_expected not file {",
            f"root {POOLS_DIR}/{pool_key}",
            f"try_files /{CLOSED_FILE}",
            "}",
        ),
        f"reverse_proxy @sampan_expected unix/{HOME}/{WAITING_SOCKET} {{",
        *("method GET", f"rewrite /{pool_key}?", "header_up -Authorization", "header_up -Cookie"),
        *(f"lb_try_duration {MAX_WAIT_S:g}s", "lb_try_interval 250ms"),  # without a daemon
        *("handle_response {", "vars sampan_waited true", "}", "}"),
    ]


def has_email(caddyfile: str) -> bool:
    """Return whether a rendered Caddyfile sets the ACME email address."""
    global_options = caddyfile.partition("servers {")[0]
    return any(line.split()[:1] == ["email"] for line in global_options.splitlines())
