"""Reconcile Caddy with the containers' labels and the administrator's files.

    <data-root>/domains/served.json    the sites and the Caddyfile that Caddy has last accepted

That file is written after Caddy has accepted a change, so a daemon that is killed in between
repeats the change. An error affects only its own site, which takes the first form that Caddy
accepts:

    its current files -> its last valid files -> disabled, with status 503 -> omitted

The last valid files are used only if they have a snippet or the site needs no snippet, because a
snippet may restrict access. All methods block and are not thread-safe.
"""

import re
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.engine.domains.caddy import CANDIDATE, Caddy, CaddyRefused
from sampan.engine.domains.caddyfile import HOME, CaddyProgram, find_snippet_line, render_caddyfile
from sampan.engine.domains.certificates import CertificateReader
from sampan.engine.domains.guarded_paths import (
    GuardedPath,
    plan_guarded,
    read_guarded,
    write_guarded,
)
from sampan.engine.domains.orders import OrderState, can_wait, list_resting
from sampan.engine.domains.own_files import OwnFiles, UnusableSnippet
from sampan.engine.domains.routes import group_by_name, list_routes
from sampan.engine.domains.settings import DomainSettings
from sampan.engine.domains.sites import DomainSite, Holders, SiteFiles, Sites, plan_sites
from sampan.engine.domains.snippet_checks import explain_defeated_guard
from sampan.engine.domains.tracking import BriefTracking
from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.lib.atomicfile import write_atomic
from sampan.lib.domain_names import is_decodable

_PLACE = re.compile(rf"(?:,? at )?{HOME}/{CANDIDATE}:(\d+)(?: - Error during parsing)?(?::? )?")
_UNSERVED = "can't be served"
_DEFEATED = "has an access restriction that doesn't work"
_PREAMBLE = "adapting config using caddyfile: "


class _Served(Struct, frozen=True):
    """The configuration that Caddy last accepted, which omits the `resting` domains.

    `loaded` is the Unix time at which Caddy last loaded each domain.
    """

    sites: dict[str, DomainSite] = {}
    caddyfile: str = ""
    program: str = ""
    loaded: dict[str, float] = {}
    resting: frozenset[str] = frozenset()


class SiteFault(Struct, frozen=True):
    """Why a site isn't served as configured. `what` is the problem's summary in `status`."""

    detail: str
    what: str = "has an invalid file"


class _Round(Struct, frozen=True):
    """The inputs of one reconciliation. With `is_thorough`, unchanged sites are validated too."""

    holders: Holders
    settings: DomainSettings
    program: CaddyProgram
    own: OwnFiles
    is_thorough: bool = False


class DomainProxy:
    """Reconciles Caddy.

    `sites` are the desired sites, `unused_files` the administrator's files that belong to no site,
    and `pid` is Caddy's PID, or 0.
    """

    def __init__(self, folder: Path, tracking: BriefTracking) -> None:
        self._tracking = tracking
        self.caddy = Caddy(folder / "caddy")
        self._file = folder / "served.json"
        self._served = _Served()
        with suppress(FileNotFoundError, msgspec.DecodeError):  # losing it costs one reload
            self._served = msgspec.json.decode(self._file.read_bytes(), type=_Served)
        self.sites = self._served.sites
        self.faults: dict[str, SiteFault] = {}
        self.strays: list[str] = []
        self._guarded_file = folder / "guarded.json"
        self.guarded: list[GuardedPath] = []
        self.program: CaddyProgram | None = None
        self.is_waiting = False  # a change is waiting for ACME orders
        self.pid = 0
        self._refusals: dict[tuple[str, str], str] = {}  # by program and a site's configuration

    def apply(
        self, containers: Sequence[Container], settings: DomainSettings, *, force: bool
    ) -> None:
        """Start, reload or stop Caddy as needed; `force` reloads even without a change.

        Writes guarded.json and served.json, switches the conntrack rule, and deletes unused
        certificate copies. Updates `sites`, `problems` and `unused_files`. Raises SampanError and
        OSError.
        """
        known = read_guarded(self._guarded_file)
        self.guarded = plan_guarded(known, containers)
        if self.guarded != known:
            write_guarded(self._guarded_file, self.guarded)
        holders = group_by_name(containers)
        self.sites = plan_sites(self.sites, holders, self.guarded)
        self.is_waiting = False
        self.faults = {}
        if not self.sites:
            self.stop()
            self._file.unlink(missing_ok=True)
            self._served = _Served()
            self.strays = []
            return
        self.pid = self.caddy.find_pid()
        if not self.pid:
            self.caddy.prepare()
        own = OwnFiles(Path(settings.folder), self.caddy.folder)
        root = settings.acme_root and own.copy(Path(settings.acme_root))
        self.program = self.caddy.inspect_program()
        this = _Round(holders, replace(settings, acme_root=root), self.program, own)
        if force:
            self._refusals.clear()
        try:
            self._serve(this, force=force)
        except CaddyRefused as error:
            self._find_culprits(replace(this, is_thorough=True), error)
            self._serve(this, force=force)
        self._tracking.switch(is_on=True)
        in_use = [site.files for site in self.sites.values() if site.files]
        own.drop_copies({root, *(files.certificate for files in in_use)})
        mentions = [settings.acme_root, *(files.snippet for files in in_use)]
        self.strays = own.list_strays(holders, "\n".join(mentions))

    def release(self, place: str, containers: Sequence[Container]) -> None:
        """Remove the stored login of a domain path, without reloading Caddy.

        Raises Conflict if a container still has the login, and NotFound if the path isn't
        protected.
        """
        for container in containers:
            for route in list_routes(container):
                if route.place == place and route.login is not None:
                    raise Conflict(f"container {container.name} still has the login of {place}")
        known = read_guarded(self._guarded_file)
        left = [guard for guard in known if guard.name + guard.path != place]
        if left == known:
            raise NotFound(f"no such protected path: {place}")
        write_guarded(self._guarded_file, left)

    def stop(self) -> None:
        """Stop Caddy and remove the conntrack rule."""
        self.caddy.stop()
        self._tracking.switch(is_on=False)
        self.pid = 0

    def _serve(self, this: _Round, *, force: bool) -> None:
        """Load the valid sites into Caddy if they changed, and update served.json.

        Restarts an upgraded Caddy. Sets `is_waiting` instead if the change waits for ACME orders.
        """
        accepted = {}
        for name in self.sites:
            if site := self._settle(name, this):
                accepted[name] = site
        self.sites = {**self.sites, **accepted}
        if self.pid and self._served.program not in {"", this.program.key}:  # it was upgraded
            self.stop()
        now = time.time()
        orders = {} if force else self._list_orders(accepted, this.settings)
        resting = list_resting(orders, self._served.resting, now)
        served = replace(self._served, sites=accepted, program=this.program.key)
        if force or not self.pid or _render(accepted, resting, this) != served.caddyfile:
            if self.pid and can_wait(self._served.sites, accepted, orders, now):
                self.is_waiting = True
                return
            resting = list_resting(orders, accepted, now)
            text = _render(accepted, resting, this)
            self._load(text)
            loaded = {name: served.loaded[name] if name in resting else now for name in accepted}
            served = replace(served, caddyfile=text, loaded=loaded, resting=frozenset(resting))
        if served != self._served:
            write_atomic(self._file, msgspec.json.encode(served))
            self._served = served

    def _load(self, text: str) -> None:
        """Reload Caddy with this Caddyfile, or start Caddy if it isn't running."""
        if self.pid:
            self.caddy.reload(text)
        else:
            self.caddy.start(text)
            self.pid = self.caddy.find_pid()

    def _list_orders(self, sites: Sites, settings: DomainSettings) -> dict[str, OrderState]:
        """Return the ACME order state of each loaded domain that has no certificate yet."""
        reader = CertificateReader(self.caddy.folder, settings)
        orders = {}
        for name, loaded in self._served.loaded.items():
            files = sites[name].files if name in sites else None
            if not (files and files.certificate) and (order := reader.find_order(name, loaded)):
                orders[name] = order
        return orders

    def _find_culprits(self, this: _Round, refusal: CaddyRefused) -> None:
        """Record the sites that made Caddy reject a change; this may stop Caddy.

        Raises CaddyRefused if no site is responsible.
        """
        self.caddy.validate(render_caddyfile({}, this.settings, this.program))
        known = len(self._refusals)
        for name in self.sites:
            self._settle(name, this)
        if len(self._refusals) > known:
            return
        for name, site in self.sites.items():  # valid, but may fail at run time, like `bind`
            served = self._served.sites.get(name)
            if site.files and site.files.snippet and (not served or served.files != site.files):
                text = render_caddyfile({name: site}, this.settings, this.program)
                self._refusals[this.program.key, text] = refusal.message
        if len(self._refusals) == known:
            raise refusal
        self.stop()  # Caddy may be running a part of the rejected change

    def _settle(self, name: str, this: _Round) -> DomainSite | None:
        """Return the first form of the site that Caddy accepts, or None if it accepts none.

        Records a fallback or a bypassed access control in `problems`.
        """
        if not is_decodable(name):  # Caddy 2.6 would notice that only in the middle of a reload
            self.faults[name] = SiteFault("its xn-- part is truncated or mistyped", _UNSERVED)
            return None
        served = self._served.sites.get(name)
        last = served.files if served else None
        names = _list_container_names(this.holders[name])
        containers = {container for container in names if container not in this.holders}
        try:
            files = this.own.read(name, containers, last)
        except InvalidArgument as error:
            fault = error.message
            wants_snippet = isinstance(error, UnusableSnippet)
        else:
            site = replace(self.sites[name], files=files)
            fault = self._judge(name, site, this, is_new=files not in {last, SiteFiles()})
            wants_snippet = bool(files.snippet)
            if not fault:
                has_login = any(route.login is not None for route in site.routes)
                if defeat := explain_defeated_guard(files.snippet, has_login=has_login):
                    self.faults[name] = SiteFault(f"{files.snippet_path}, {defeat}", _DEFEATED)
                return site
        if last and (last.snippet or not wants_snippet):
            site = replace(self.sites[name], files=last)
            if not self._judge(name, site, this):
                self.faults[name] = SiteFault(f"{fault}; the last valid files remain in use")
                return site
        site = replace(self.sites[name], files=None)
        if refusal := self._judge(name, site, this):
            self.faults[name] = SiteFault(refusal, _UNSERVED)
            return None
        self.faults[name] = SiteFault(f"{fault}; the site answers 503")
        return site

    def _judge(self, name: str, site: DomainSite, this: _Round, *, is_new: bool = False) -> str:
        """Return why Caddy rejects a site, or "". Rejections are cached.

        Runs `caddy validate` only for new files or with `is_thorough`.
        """
        text = render_caddyfile({name: site}, this.settings, this.program)
        key = (this.program.key, text)
        if key not in self._refusals and (is_new or this.is_thorough):
            try:
                self.caddy.validate(text)
            except CaddyRefused as error:
                self._refusals[key] = error.message
        refusal = self._refusals.get(key, "")
        return refusal and _explain_refusal(refusal, text, name, site.files or SiteFiles())


def _render(sites: Sites, resting: set[str], this: _Round) -> str:
    awake = {name: site for name, site in sites.items() if name not in resting}
    return render_caddyfile(awake, this.settings, this.program)


def _list_container_names(containers: Sequence[Container]) -> set[str]:
    """Return the names of the containers and of their services, in lower case."""
    names = {container.name for container in containers}
    names |= {container.service.rpartition("/")[2] for container in containers}
    return set(map(str.lower, names))


def _explain_refusal(refusal: str, text: str, name: str, files: SiteFiles) -> str:
    """Return Caddy's error with the administrator's file and line instead of the Caddyfile's."""
    place = _PLACE.search(refusal)
    reason = _PLACE.sub("", refusal).removeprefix(_PREAMBLE)
    if place and files.snippet:
        line = find_snippet_line(text, name, files.snippet, int(place[1]))
        return f"Caddy refuses {files.snippet_path}, line {line}: {reason}"
    paths = " or ".join(filter(None, (files.snippet_path, files.certificate_path)))
    return f"Caddy refuses {paths or 'this domain'}: {reason}"
