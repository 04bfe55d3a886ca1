"""Write the sites as a Caddyfile, for Caddy 2.6 and later. Pure.

A request passes the guards and the administrator's snippet, and then up to four `reverse_proxy`:

    1. to a replica, if `ways.py` names one
    2. else a question without the body to the daemon, which answers when a replica is ready
    3. to a replica, as in 1
    4. to nowhere, which gives the error page

Caddy never repeats a request: it would lose the body, or deliver a GET twice. For the same reason
it keeps no connection to a replica: Go's client repeats a GET on each kept connection that ends.

Caddy sorts directives by their kind. Ours are of the last kind that a snippet has use for, so that
all of the snippet comes first.
"""

import re

from msgspec import Struct

from sampan.engine.domains.settings import INTERNAL, DomainSettings
from sampan.engine.domains.sites import DomainSite, SiteFiles, Sites
from sampan.engine.domains.targets import derive_address
from sampan.engine.domains.ways import ALL, CLOSED, LONGEST_WAIT_S, WAITING_SOCKET, WAYS

HOME = "/proc/self/cwd"  # Caddy's folder: its user can't pass through the data root
ADMIN = f"unix/{HOME}/run/admin.sock"
STORAGE = "storage"
CERTIFICATE_LOG = "run/certificates.log"

_OF_VISITORS = (
    *("request>remote_ip", "request>remote_port", "request>client_ip", "request>proto"),
    *("request>method", "request>uri", "request>headers", "request>tls"),
    *("request>transfer_encoding", "resp_headers", "user_id", "bytes_read", "size"),
)
_FORGOTTEN = "\n".join(f"{field} delete" for field in _OF_VISITORS)
_OPTIONS = f"""admin {ADMIN}
storage file_system {HOME}/{STORAGE}
skip_install_trust
log default {{
output file {HOME}/run/caddy.log {{
roll_size 5MiB
roll_keep 1
}}
level WARN
}}
log certificates {{
output file {HOME}/{CERTIFICATE_LOG} {{
roll_size 1MiB
roll_keep 1
}}
include tls.obtain tls.renew tls.issuance http.acme_client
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
{_FORGOTTEN}
}}
}}
}}"""
# The recorder's own checks aren't counted as requests.
_UNCOUNTED = """@sampan_check {
header User-Agent sampan-check
remote_ip 127.0.0.1
}
skip_log @sampan_check"""
# Two digits of the request's random id give one of 64 turns; a matched file's name is an address.
_PLACEHOLDERS = """map {http.request.uuid} {sampan_turn} {
~^(.).{18}(.) "${1}${2}"
}
map {http.matchers.file.relative} {sampan_replica} {
~([^/]+)$ "${1}"
}"""
_OUTSIDE = "not remote_ip 127.0.0.0/8 ::1"
# A login without accounts is the only refusal that Caddy sorts before a snippet's `handle`.
_LOCAL_GUARD = f"""@sampan_outside {_OUTSIDE}
basicauth @sampan_outside {{
}}"""
_LOCAL_PAGE = f"""@sampan_stranger {_OUTSIDE}
respond @sampan_stranger "This site answers only its own machine." 403"""
_UNAVAILABLE = '"This site is not available at the moment."'
_ERROR_PAGE = f"""@sampan_failed vars {{http.error.status_code}} 502
respond @sampan_failed {_UNAVAILABLE} 502"""


class CaddyProgram(Struct, frozen=True):
    """The installed Caddy. `key` changes with an upgrade."""

    key: str
    version: tuple[int, ...]

    @property
    def keeps_streams(self) -> bool:
        """Tell whether WebSockets can stay open through a reload."""
        return self.version >= (2, 7)


def render_caddyfile(sites: Sites, settings: DomainSettings, program: CaddyProgram) -> str:
    """Return the Caddyfile. `settings.acme_root` must be a path in Caddy's folder."""
    options = {
        "email": settings.email,
        "acme_ca": "" if settings.acme == INTERNAL else settings.acme,
        "acme_ca_root": settings.acme_root and f"{HOME}/{settings.acme_root}",
    }
    lines = ["{", _OPTIONS, *(f"{key} {text}" for key, text in options.items() if text), "}"]
    for name, site in sites.items():
        lines += [f"{name} {{", *_render_site(name, site, settings, program), "}"]
    return "\n".join(lines) + "\n"


def find_snippet_line(text: str, name: str, snippet: str, number: int) -> int:
    """Return the line of a site's snippet that is nearest to line `number` of the Caddyfile."""
    opening = text.splitlines().index(f"{name} {{") + 1
    return max(min(number - opening, len(snippet.splitlines())), 1)


def _render_site(
    name: str, site: DomainSite, settings: DomainSettings, program: CaddyProgram
) -> list[str]:
    files = site.files or SiteFiles()
    lines = [files.snippet, _UNCOUNTED]
    if not _has_directive(files.snippet, "log"):
        lines.append("log")
    if files.certificate:
        lines.append(f"tls {HOME}/{files.certificate} {HOME}/{files.certificate}")
    elif settings.is_internal(name):
        lines.append("tls internal")
    if site.files is None:  # the snippet may have been meant to keep strangers out
        return [*lines, f"respond {_UNAVAILABLE} 503"]
    pages = [_ERROR_PAGE]
    if f".{name}".endswith(".localhost"):
        lines.append(_LOCAL_GUARD)
        pages.append(_LOCAL_PAGE)
    if not _has_directive(files.snippet, "handle_errors"):
        lines += ["handle_errors {", *pages, "}"]
    return [*lines, _PLACEHOLDERS, *_render_way(derive_address(name), program)]


def _has_directive(snippet: str, directive: str) -> bool:
    return bool(re.search(rf"(?m)^\s*{directive}(\s|$)", snippet))


def _render_way(key: str, program: CaddyProgram) -> list[str]:
    root = f"root {HOME}/{WAYS}/{key}"
    matchers = [
        *("@sampan_ready file {", root, f"try_files /{{sampan_turn}}/* /{ALL}/*", "}"),
        *("@sampan_expected not file {", root, f"try_files /{CLOSED}", "}"),
    ]
    passing = ["reverse_proxy @sampan_ready {sampan_replica} {"]
    passing += ["transport http {", "keepalive off", "}"]
    if program.keeps_streams:
        passing.append("stream_close_delay 12h")
    passing.append("}")
    waiting = [
        f"reverse_proxy @sampan_expected unix/{HOME}/{WAITING_SOCKET} {{",
        *("method GET", f"rewrite /{key}?", "header_up -Authorization", "header_up -Cookie"),
        *(f"lb_try_duration {LONGEST_WAIT_S:g}s", "lb_try_interval 250ms"),  # without a daemon
        *("handle_response {", "vars sampan_waited true", "}", "}"),
    ]
    return [*matchers, *passing, *waiting, *passing, f"reverse_proxy unix/{HOME}/nowhere"]
