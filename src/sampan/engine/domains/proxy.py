"""Bring Caddy in line with the containers' labels and the administrator's files.

    <data-root>/domains/served.json    the sites and the Caddyfile that Caddy has last accepted

That file is written after Caddy has taken a change, so a daemon that is killed in between repeats
the change. A mistake costs only its own site, which takes the first form that Caddy accepts:

    its present files -> its last valid files -> closed, with status 503 -> left out

The last files count only if they have a snippet, or none is wanted: a snippet may be a guard.
All methods block, and belong to one thread at a time.
"""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.engine.domains.caddy import CANDIDATE, Caddy, CaddyRefused
from sampan.engine.domains.caddyfile import HOME, CaddyProgram, find_snippet_line, render_caddyfile
from sampan.engine.domains.own_files import OwnFiles, UnusableSnippet
from sampan.engine.domains.settings import DomainSettings
from sampan.engine.domains.sites import DomainSite, SiteFiles, plan_sites
from sampan.errors import InvalidArgument
from sampan.lib.atomicfile import write_atomic
from sampan.lib.domain_names import is_decodable

_PLACE = re.compile(rf"(?:,? at )?{HOME}/{CANDIDATE}:(\d+)(?: - Error during parsing)?(?::? )?")
_UNSERVED = "can't be served"
_PREAMBLE = "adapting config using caddyfile: "

Holders = Mapping[str, Sequence[Container]]  # by name


class _Served(Struct, frozen=True):
    sites: dict[str, DomainSite] = {}
    caddyfile: str = ""
    program: str = ""


class SiteFault(Struct, frozen=True):
    """Why a site isn't served as its owner wants; `what` is in the words of a problem."""

    detail: str
    what: str = "has an invalid file"


class _Round(Struct, frozen=True):
    """The facts of one change. A thorough round lets Caddy judge unchanged sites too."""

    holders: Holders
    settings: DomainSettings
    program: CaddyProgram
    own: OwnFiles
    is_thorough: bool = False


class DomainProxy:
    """`sites` are the wanted ones, `strays` the files that belong to none, and `pid` is Caddy's."""

    def __init__(self, folder: Path) -> None:
        self.caddy = Caddy(folder / "caddy")
        self._file = folder / "served.json"
        self._served = _Served()
        with suppress(FileNotFoundError, msgspec.DecodeError):  # it costs one reload
            self._served = msgspec.json.decode(self._file.read_bytes(), type=_Served)
        self.sites = self._served.sites
        self.faults: dict[str, SiteFault] = {}
        self.strays: list[str] = []
        self.pid = 0
        self._refusals: dict[tuple[str, str], str] = {}  # by program and a site's configuration

    def apply(self, holders: Holders, settings: DomainSettings, *, force: bool) -> None:
        """Start, reload or stop Caddy as needed; `force` reloads. Raises SampanError, OSError."""
        self.sites = plan_sites(self.sites, holders)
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
        this = _Round(holders, replace(settings, acme_root=root), self.caddy.inspect_program(), own)
        if force:
            self._refusals.clear()
        try:
            self._serve(this, force=force)
        except CaddyRefused as error:
            self._find_culprits(replace(this, is_thorough=True), error)
            self._serve(this, force=force)
        in_use = [site.files for site in self.sites.values() if site.files]
        own.drop_copies({root, *(files.certificate for files in in_use)})
        mentions = [settings.acme_root, *(files.snippet for files in in_use)]
        self.strays = own.list_strays(holders, "\n".join(mentions))

    def stop(self) -> None:
        self.caddy.stop()
        self.pid = 0

    def _serve(self, this: _Round, *, force: bool) -> None:
        accepted = {}
        for name in self.sites:
            if site := self._settle(name, this):
                accepted[name] = site
        self.sites = {**self.sites, **accepted}
        text = render_caddyfile(accepted, this.settings, this.program)
        if self.pid and self._served.program not in {"", this.program.key}:  # it was upgraded
            self.stop()
        if not self.pid:
            self.caddy.start(text)
            self.pid = self.caddy.find_pid()
        elif force or text != self._served.caddyfile:
            self.caddy.reload(text)
        served = _Served(accepted, text, this.program.key)
        if served != self._served:
            write_atomic(self._file, msgspec.json.encode(served))
            self._served = served

    def _find_culprits(self, this: _Round, refusal: CaddyRefused) -> None:
        """Note the sites for which Caddy has refused a change. Raises CaddyRefused for none."""
        self.caddy.validate(render_caddyfile({}, this.settings, this.program))
        known = len(self._refusals)
        for name in self.sites:
            self._settle(name, this)
        if len(self._refusals) > known:
            return
        for name, site in self.sites.items():  # valid, but it fails when it runs, as `bind` may
            served = self._served.sites.get(name)
            if site.files and site.files.snippet and (not served or served.files != site.files):
                text = render_caddyfile({name: site}, this.settings, this.program)
                self._refusals[this.program.key, text] = refusal.message
        if len(self._refusals) == known:
            raise refusal
        self.stop()  # it may have left a part of the refused change running

    def _settle(self, name: str, this: _Round) -> DomainSite | None:
        """Return the site in the first form that Caddy accepts, and note why it isn't the best."""
        if not is_decodable(name):  # Caddy 2.6 would notice that only in the middle of a reload
            self.faults[name] = SiteFault("its xn-- part is cut or mistyped", _UNSERVED)
            return None
        served = self._served.sites.get(name)
        last = served.files if served else None
        containers = _list_container_names(this.holders[name]) - this.holders.keys()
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
                return site
        if last and (last.snippet or not wants_snippet):
            site = replace(self.sites[name], files=last)
            if not self._judge(name, site, this):
                self.faults[name] = SiteFault(f"{fault}; the last valid files stay")
                return site
        site = replace(self.sites[name], files=None)
        if refusal := self._judge(name, site, this):
            self.faults[name] = SiteFault(refusal, _UNSERVED)
            return None
        self.faults[name] = SiteFault(f"{fault}; the site answers 503")
        return site

    def _judge(self, name: str, site: DomainSite, this: _Round, *, is_new: bool = False) -> str:
        """Return why Caddy refuses a site, or "". It sees only new files, until it has failed."""
        text = render_caddyfile({name: site}, this.settings, this.program)
        key = (this.program.key, text)
        if key not in self._refusals and (is_new or this.is_thorough):
            try:
                self.caddy.validate(text)
            except CaddyRefused as error:
                self._refusals[key] = error.message
        refusal = self._refusals.get(key, "")
        return refusal and _explain_refusal(refusal, text, name, site.files or SiteFiles())


def _list_container_names(containers: Sequence[Container]) -> set[str]:
    """Return the names of the containers and of their services, in lower case."""
    names = {container.name for container in containers}
    names |= {container.service.rpartition("/")[2] for container in containers}
    return set(map(str.lower, names))


def _explain_refusal(refusal: str, text: str, name: str, files: SiteFiles) -> str:
    """Return Caddy's refusal with the administrator's file and line in place of our Caddyfile's."""
    place = _PLACE.search(refusal)
    reason = _PLACE.sub("", refusal).removeprefix(_PREAMBLE)
    if place and files.snippet:
        line = find_snippet_line(text, name, files.snippet, int(place[1]))
        return f"Caddy refuses {files.snippet_path}, line {line}: {reason}"
    paths = " or ".join(filter(None, (files.snippet_path, files.certificate_path)))
    return f"Caddy refuses {paths or 'this name'}: {reason}"
