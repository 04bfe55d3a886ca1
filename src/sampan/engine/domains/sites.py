"""Decide which sites Caddy serves, and write them as a Caddyfile. Pure.

Caddy before 2.7 cuts all WebSockets at a reload. So a name stays while any container has it,
running or not, and a site keeps its unused slots until something else needs a reload.
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.engine.domains.settings import INTERNAL, DomainSettings
from sampan.engine.domains.targets import list_upstreams

HOME = "/proc/self/cwd"  # Caddy's folder: its user can't pass through the data root
ADMIN = f"unix/{HOME}/run/admin.sock"
STORAGE, CERTIFICATE_LOG = "storage", "run/certificates.log"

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
}}"""
# Requests wait for a container that is restarting. Without kept connections, the request after an
# update's switch goes to the new container, and none meets a connection that the old one closes.
_PROXY = """lb_policy round_robin
lb_try_duration 10s
lb_try_interval 50ms
transport http {
keepalive off
}"""


class SiteFiles(Struct, frozen=True):
    """A site's snippet, and the path of its own certificate with the key, in Caddy's folder."""

    snippet: str = ""
    certificate: str = ""


class DomainSite(Struct, frozen=True):
    """`files` is None while Caddy has refused all that the administrator wrote for this site."""

    upstreams: tuple[str, ...]
    files: SiteFiles | None = SiteFiles()


Sites = Mapping[str, DomainSite]  # by name


def plan_sites(
    known: Sites, containers: Mapping[str, Sequence[Container]]
) -> dict[str, DomainSite]:
    """Return the sites with the upstreams now in use. A new name needs a running container."""
    found = {}
    for name, some in sorted(containers.items()):
        used = tuple(sorted({each for one in some for each in list_upstreams(one, name)}))
        if name in known:
            found[name] = replace(known[name], upstreams=used or known[name].upstreams)
        elif used:
            found[name] = DomainSite(used)
    return found


def keep_slots(known: Sites, wanted: Sites) -> dict[str, DomainSite]:
    """Return the wanted sites, each with its known upstreams if those only add unused slots."""
    return {
        name: replace(site, upstreams=known[name].upstreams)
        if name in known and _has_spare_slots(known[name], site)
        else site
        for name, site in wanted.items()
    }


def _has_spare_slots(known: DomainSite, wanted: DomainSite) -> bool:
    """Compare upstreams. A port of the host's network is no slot: another program may take it."""
    spare = set(known.upstreams) - set(wanted.upstreams)
    is_covered = set(wanted.upstreams) <= set(known.upstreams)
    return is_covered and not any(one.startswith("localhost:") for one in spare)


def render_caddyfile(sites: Sites, settings: DomainSettings, *, keeps_streams: bool) -> str:
    """Return the Caddyfile. `settings.acme_root` must be a path in Caddy's folder."""
    options = {
        "email": settings.email,
        "acme_ca": "" if settings.acme == INTERNAL else settings.acme,
        "acme_ca_root": settings.acme_root and f"{HOME}/{settings.acme_root}",
    }
    lines = ["{", _OPTIONS, *(f"{key} {text}" for key, text in options.items() if text), "}"]
    for name, site in sites.items():
        files = site.files or SiteFiles()
        lines.append(f"{name} {{")
        if files.certificate:
            lines.append(f"tls {HOME}/{files.certificate} {HOME}/{files.certificate}")
        elif settings.is_internal(name):
            lines.append("tls internal")
        if site.files is None:  # the snippet may have been meant to keep strangers out
            lines.append("respond 503")
        else:
            lines += [files.snippet, *_render_proxy(site.upstreams, keeps_streams=keeps_streams)]
        lines.append("}")
    return "\n".join(lines) + "\n"


def _render_proxy(upstreams: Sequence[str], *, keeps_streams: bool) -> list[str]:
    lines = [f"reverse_proxy {' '.join(upstreams)} {{", _PROXY]
    lines += ["fail_duration 1s"] if len(upstreams) > 1 else []
    lines += ["stream_close_delay 12h"] if keeps_streams else []
    return [*lines, "}"]
