"""Bring Caddy in line with the containers' labels and the administrator's files.

    <data-root>/domains/served.json    the sites and the Caddyfile that Caddy has last accepted

That file is written after Caddy has taken a change, so a daemon that is killed in between repeats
the change. A site's files are validated by themselves, so that one mistake never stops the other
sites. All methods block, and belong to one thread at a time.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.engine.domains.caddy import Caddy, CaddyRefused
from sampan.engine.domains.own_files import OwnFiles
from sampan.engine.domains.settings import DomainSettings
from sampan.engine.domains.sites import (
    DomainSite,
    SiteFiles,
    keep_slots,
    plan_sites,
    render_caddyfile,
)
from sampan.errors import InvalidArgument
from sampan.lib.atomicfile import write_atomic


class _Served(Struct, frozen=True):
    sites: dict[str, DomainSite] = {}
    caddyfile: str = ""
    program: str = ""


class DomainProxy:
    """`sites` are the wanted ones, `faults` the mistakes in their files, and `pid` is Caddy's."""

    def __init__(self, folder: Path) -> None:
        self.caddy = Caddy(folder / "caddy")
        self._file = folder / "served.json"
        self._served = _Served()
        with suppress(FileNotFoundError, msgspec.DecodeError):  # it costs one reload
            self._served = msgspec.json.decode(self._file.read_bytes(), type=_Served)
        self.sites = self._served.sites
        self.faults: dict[str, str] = {}
        self.pid = 0
        self._refused: dict[str, str] = {}  # Caddy's reason, by a site's configuration

    def apply(
        self,
        containers: Mapping[str, Sequence[Container]],
        settings: DomainSettings,
        *,
        force: bool,
    ) -> None:
        """Start, reload or stop Caddy as needed; `force` reloads. Raises SampanError, OSError."""
        self.sites, self.faults = plan_sites(self.sites, containers), {}
        if not self.sites:
            self.stop()
            self._file.unlink(missing_ok=True)
            self._served = _Served()
            return
        self.pid = self.caddy.find_pid()
        if not self.pid:
            self.caddy.prepare()
        program, keeps_streams = self.caddy.inspect_program()
        own = OwnFiles(Path(settings.folder), self.caddy.folder)
        root = settings.acme_root and own.copy(Path(settings.acme_root))
        settings = replace(settings, acme_root=root)
        self.sites = {name: self._add_files(name, own, settings) for name in self.sites}
        kept = keep_slots(self._served.sites, self.sites)
        text = render_caddyfile(kept, settings, keeps_streams=keeps_streams)
        wanted = _Served(kept, text, program)
        if text != self._served.caddyfile:
            text = render_caddyfile(self.sites, settings, keeps_streams=keeps_streams)
            wanted = _Served(self.sites, text, program)
        if self.pid and self._served.program not in {"", program}:  # it was upgraded
            self.stop()
        if not self.pid:
            self.caddy.start(text)
            self.pid = self.caddy.find_pid()
        elif force or wanted != self._served:
            self.caddy.reload(text)
        self._store(wanted)
        own.drop_copies(
            {root, *(one.files.certificate for one in self.sites.values() if one.files)}
        )

    def stop(self) -> None:
        self.caddy.stop()
        self.pid = 0

    def _add_files(self, name: str, own: OwnFiles, settings: DomainSettings) -> DomainSite:
        """Return the site with its present files, or else with the last ones that were valid."""
        site, served = self.sites[name], self._served.sites.get(name)
        last = served.files if served else None
        try:
            files = own.read(name)
        except InvalidArgument as error:
            self.faults[name] = error.message
            return replace(site, files=last)
        site = replace(site, files=files)
        if files in {last, SiteFiles()}:
            return site
        text = render_caddyfile({name: site}, settings, keeps_streams=False)
        if text not in self._refused:
            try:
                self.caddy.validate(text)
            except CaddyRefused as error:
                self._refused[text] = error.message
            else:
                return site
        self.faults[name] = f"Caddy refuses its files in {settings.folder}: {self._refused[text]}"
        return replace(site, files=last)

    def _store(self, served: _Served) -> None:
        if served != self._served:
            write_atomic(self._file, msgspec.json.encode(served))
            self._served = served
