"""The sites of swarm services, as managers send them to entry nodes, and the nodes' reports.

An entry node also stores its `EntryPlan`. Nodes of other versions read these records, so new fields
need a default and no field may be renamed.
"""

from msgspec import Struct

from sampan.wire.extensions.domain_names import PROTOCOLS

MESH_PORT = 984  # on a route's loopback address, just above the slots of containers
HEALTH_PATH = "/.well-known/sampan/health"


class SwarmRoute(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A path of a site, in lower case. `login` is None for a public route.

    `targets` has the name and port of each service with a ready task. Without targets, requests
    wait if `is_expected`. With `is_orphaned`, the service that set the login was removed.
    """

    path: str = ""
    protocol: str = PROTOCOLS[0]
    login: str | None = None
    targets: tuple[tuple[str, int], ...] = ()
    is_expected: bool = False
    is_orphaned: bool = False


class SwarmSite(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A domain with its routes, the shortest first, or else the domain to which it redirects.

    `snippet` is the text of the config `config_name`, and `certificate` the PEM chain and key from
    `secret_names`. A site with an `error` answers only 503.
    """

    stack: str = ""
    service: str = ""
    routes: tuple[SwarmRoute, ...] = ()
    redirect: str = ""
    snippet: str = ""
    config_name: str = ""
    certificate: str = ""
    secret_names: str = ""
    error: str = ""


class EntryPlan(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The sites that a node serves, by domain, and the addresses of the other entry nodes."""

    sites: dict[str, SwarmSite] = {}
    peers: tuple[str, ...] = ()


class SiteReport(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A site's state on one entry node. `expires` is in RFC 3339, or "" without a certificate."""

    issuer: str = ""
    expires: str = ""
    error: str = ""
    files: tuple[str, ...] = ()


class EntryReport(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An entry node's sites, by domain. `failure` says why its Caddy doesn't serve them."""

    failure: str = ""
    sites: dict[str, SiteReport] = {}
