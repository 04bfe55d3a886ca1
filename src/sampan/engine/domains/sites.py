"""Decide which sites Caddy serves. Pure.

Caddy before 2.7 cuts all WebSockets at a reload. So a site says nothing of its replicas
(`ways.py` does), and a name stays while any container has it, running or not.
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct

from sampan.engine.containers.record import Container


class SiteFiles(Struct, frozen=True):
    """A site's snippet, and the path of its own certificate with the key, in Caddy's folder.

    `snippet_path` and `certificate_path` name the administrator's files that they come from.
    """

    snippet: str = ""
    certificate: str = ""
    snippet_path: str = ""
    certificate_path: str = ""


class DomainSite(Struct, frozen=True):
    """`files` is None while the site is closed, since its file can't be used."""

    files: SiteFiles | None = SiteFiles()


Sites = Mapping[str, DomainSite]  # by name


def plan_sites(
    known: Sites, containers: Mapping[str, Sequence[Container]]
) -> dict[str, DomainSite]:
    """Return the sites to serve, without their files. A new name needs a running container."""
    return {
        name: DomainSite()
        for name, holders in sorted(containers.items())
        if name in known or any(holder.state.pid for holder in holders)
    }
