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
from msgspec import Struct, field
from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.engine.domains.accounts import (
    create_missing_accounts,
    list_abandoned_accounts,
    remove_account,
)
from sampan.engine.domains.caddy import CANDIDATE_FILE, Caddy, CaddyCommandError
from sampan.engine.domains.caddyfile import (
    HOME,
    CaddyProgram,
    find_snippet_line,
    has_email,
    render_caddyfile,
)
from sampan.engine.domains.certificates import CertificateReader
from sampan.engine.domains.conntrack import ConntrackTimeoutRule
from sampan.engine.domains.custom_files import CustomDomainFiles, UnusableSnippet
from sampan.engine.domains.orders import OrderState, list_backing_off, should_defer_reload
from sampan.engine.domains.protected_paths import (
    ProtectedPath,
    plan_protected_paths,
    read_protected_paths,
    write_protected_paths,
)
from sampan.engine.domains.routes import group_by_domain, list_routes
from sampan.engine.domains.settings import DomainSettings
from sampan.engine.domains.sites import ContainersByDomain, DomainSite, SiteFiles, Sites, plan_sites
from sampan.engine.domains.snippet_checks import explain_bypassed_restriction
from sampan.engine.domains.swarm_sites import (
    SwarmDomains,
    check_local_logins,
    plan_swarm_sites,
    read_swarm_certificate,
    read_swarm_files,
)
from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.lib.atomicfile import write_atomic
from sampan.wire.extensions.domain_names import is_valid_punycode

_ERROR_LOCATION = re.compile(
    rf"(?:,? at )?{HOME}/{CANDIDATE_FILE}:(\d+)(?: - Error during parsing)?(?::? )?"
)
_NO_SWARM = SwarmDomains()
_UNSERVED_SUMMARY = "can't be served"
_BYPASSED_SUMMARY = "has an access restriction that doesn't work"
_ERROR_PREFIX = "adapting config using caddyfile: "


class _ServedConfig(Struct, frozen=True):
    """The configuration that Caddy last accepted.

    `loaded` is the Unix time at which Caddy last loaded each domain. `backing_off` has the domains
    that the Caddyfile omits, because they are backing off after a rejected ACME order.
    """

    sites: dict[str, DomainSite] = {}
    caddyfile: str = ""
    program: str = ""
    loaded: dict[str, float] = {}
    backing_off: frozenset[str] = field(name="resting", default=frozenset())


class DomainSiteProblem(Struct, frozen=True):
    """Why a site isn't served as configured; `status` shows the `summary`."""

    detail: str
    summary: str = "has an invalid file"


class _ReconcileInputs(Struct, frozen=True):
    """The inputs of one reconciliation. With `validate_all`, unchanged sites are validated too."""

    by_domain: ContainersByDomain
    settings: DomainSettings
    program: CaddyProgram
    custom_files: CustomDomainFiles
    swarm: SwarmDomains
    validate_all: bool = False


class DomainProxy:
    """Reconciles Caddy.

    `sites` are the desired sites, `unused_files` the administrator's files that belong to no site,
    and `pid` is Caddy's PID, or 0.
    """

    def __init__(self, directory: Path, conntrack_rule: ConntrackTimeoutRule) -> None:
        self._conntrack_rule = conntrack_rule
        self.caddy = Caddy(directory / "caddy")
        self._file = directory / "served.json"
        self._served = _ServedConfig()
        with suppress(FileNotFoundError, msgspec.DecodeError):  # losing it costs one reload
            self._served = msgspec.json.decode(self._file.read_bytes(), type=_ServedConfig)
        self.sites = self._served.sites
        self.problems: dict[str, DomainSiteProblem] = {}
        self.unused_files: list[str] = []
        self._protected_file = directory / "guarded.json"
        self.protected_paths: list[ProtectedPath] = []
        self.program: CaddyProgram | None = None
        self.is_waiting = False  # a change is waiting for ACME orders
        self.pid = 0
        self._rejections: dict[tuple[str, str], str] = {}  # by program and a site's configuration

    @property
    def served_sites(self) -> Sites:
        """The sites that Caddy has last accepted."""
        return self._served.sites

    def apply(
        self,
        containers: Sequence[Container],
        settings: DomainSettings,
        swarm: SwarmDomains = _NO_SWARM,
        *,
        force: bool,
    ) -> None:
        """Start, reload or stop Caddy as needed; `force` reloads even without a change.

        Without sites, Caddy is stopped. If Caddy rejects the change, the responsible sites fall
        back and the load is repeated. Writes guarded.json and served.json, switches the conntrack
        rule, and deletes unused certificate copies. Updates `sites`, `problems` and `unused_files`.
        Raises SampanError and OSError.
        """
        stored = read_protected_paths(self._protected_file)
        self.protected_paths = plan_protected_paths(stored, containers)
        if self.protected_paths != stored:
            write_protected_paths(self._protected_file, self.protected_paths)
        by_domain = group_by_domain(containers)
        swarm_sites = plan_swarm_sites(self.sites, swarm, by_domain)
        self.sites = plan_sites(self.sites, by_domain, self.protected_paths) | swarm_sites
        self.is_waiting = False
        self.problems = {}
        if not self.sites and not swarm.sites:
            self.stop()
            self._file.unlink(missing_ok=True)
            self._served = _ServedConfig()
            self.unused_files = []
            return
        self.pid = self.caddy.find_pid()
        if not self.pid:
            self.caddy.prepare()
        custom_files = CustomDomainFiles(Path(settings.folder), self.caddy.directory)
        root = settings.acme_root and custom_files.copy_pem(Path(settings.acme_root))
        self.program = self.caddy.inspect_program()
        inputs = _ReconcileInputs(
            by_domain, replace(settings, acme_root=root), self.program, custom_files, swarm
        )
        if force:
            self._rejections.clear()
        try:
            self._load_sites(inputs, force=force)
        except CaddyCommandError as error:
            self._record_rejected_sites(replace(inputs, validate_all=True), error)
            self._load_sites(inputs, force=force)
        self._conntrack_rule.set_enabled(enabled=True)
        in_use = [site.files for site in self.sites.values() if site.files]
        custom_files.prune_copies({root, *(files.certificate for files in in_use)})
        mentions = [settings.acme_root, *(files.snippet for files in in_use)]
        self.unused_files = custom_files.list_unused(
            {*by_domain, *swarm.sites}, "\n".join(mentions)
        )

    def release(self, location: str, containers: Sequence[Container]) -> None:
        """Remove the stored login of a domain path, without reloading Caddy.

        Raises Conflict if a container still has the login, and NotFound if the path isn't
        protected.
        """
        for container in containers:
            for route in list_routes(container):
                if route.location == location and route.login is not None:
                    raise Conflict(f"container {container.name} still has the login of {location}")
        stored = read_protected_paths(self._protected_file)
        remaining = [entry for entry in stored if entry.name + entry.path != location]
        if remaining == stored:
            raise NotFound(f"no such protected path: {location}")
        write_protected_paths(self._protected_file, remaining)

    def stop(self) -> None:
        """Stop Caddy and remove the conntrack rule."""
        self.caddy.stop()
        self._conntrack_rule.set_enabled(enabled=False)
        self.pid = 0

    def _load_sites(self, inputs: _ReconcileInputs, *, force: bool) -> None:
        """Load the valid sites into Caddy if they changed, and update served.json.

        Restarts an upgraded Caddy. Unless `force` is set, omits the domains that are backing off,
        and only sets `is_waiting` if the change waits for ACME orders.
        """
        accepted = {}
        for name in self.sites:
            if site := self._choose_valid_site(name, inputs):
                accepted[name] = site
        self.sites = {**self.sites, **accepted}
        if self.pid and self._served.program not in {"", inputs.program.key}:  # it was upgraded
            self.stop()
        now = time.time()
        orders = {} if force else self._list_orders(accepted, inputs.settings)
        backing_off = list_backing_off(orders, self._served.backing_off, now)
        served = replace(self._served, sites=accepted, program=inputs.program.key)
        if force or not self.pid or _render(accepted, backing_off, inputs) != served.caddyfile:
            if self.pid and should_defer_reload(self._served.sites, accepted, orders, now):
                self.is_waiting = True
                return
            backing_off = list_backing_off(orders, accepted, now)
            text = _render(accepted, backing_off, inputs)
            self._load(text, inputs)
            loaded = {
                name: served.loaded[name] if name in backing_off else now for name in accepted
            }
            served = replace(
                served, caddyfile=text, loaded=loaded, backing_off=frozenset(backing_off)
            )
        if served != self._served:
            write_atomic(self._file, msgspec.json.encode(served))
            self._served = served

    def _load(self, text: str, inputs: _ReconcileInputs) -> None:
        """Reload Caddy with this Caddyfile, or start Caddy if it isn't running.

        For an older Caddy, first stores the ACME accounts that are missing.
        """
        abandoned = list_abandoned_accounts(self.caddy.directory, inputs.settings)
        if not inputs.settings.email and (abandoned or has_email(self._served.caddyfile)):
            self.caddy.validate(text)
            self.stop()  # Caddy remembers an email address across reloads
        for account in abandoned:
            remove_account(self.caddy.directory, account)
        if not inputs.program.locks_account_registration:
            create_missing_accounts(self.caddy.directory, inputs.settings)
        if self.pid:
            self.caddy.reload(text)
        else:
            self.caddy.start(text)
            self.pid = self.caddy.find_pid()

    def _list_orders(self, sites: Sites, settings: DomainSettings) -> dict[str, OrderState]:
        """Return the ACME order state of each loaded domain that has no certificate yet."""
        reader = CertificateReader(self.caddy.directory, settings)
        orders = {}
        for name, loaded in self._served.loaded.items():
            files = sites[name].files if name in sites else None
            if not (files and files.certificate) and (order := reader.find_order(name, loaded)):
                orders[name] = order
        return orders

    def _record_rejected_sites(
        self, inputs: _ReconcileInputs, rejection: CaddyCommandError
    ) -> None:
        """Record the sites that made Caddy reject a change; this may stop Caddy.

        Sites that fail validation are responsible. If all are valid, the sites with a changed
        snippet are, and Caddy is stopped. Raises CaddyCommandError if no site is responsible.
        """
        self.caddy.validate(render_caddyfile({}, inputs.settings, inputs.program))
        previous_count = len(self._rejections)
        for name in self.sites:
            self._choose_valid_site(name, inputs)
        if len(self._rejections) > previous_count:
            return
        for name, site in self.sites.items():  # valid, but may fail at run time, like `bind`
            served = self._served.sites.get(name)
            if site.files and site.files.snippet and (not served or served.files != site.files):
                text = render_caddyfile({name: site}, inputs.settings, inputs.program)
                self._rejections[inputs.program.key, text] = rejection.message
        if len(self._rejections) == previous_count:
            raise rejection
        self.stop()  # Caddy may be running a part of the rejected change

    def _choose_valid_site(self, name: str, inputs: _ReconcileInputs) -> DomainSite | None:
        """Return the first form of the site that Caddy accepts, or None if it accepts none.

        Records a fallback or a bypassed access control in `problems`.
        """
        # Caddy 2.6 would notice that only in the middle of a reload.
        if not is_valid_punycode(name):
            self.problems[name] = DomainSiteProblem(
                "its xn-- part is truncated or mistyped", _UNSERVED_SUMMARY
            )
            return None
        served = self._served.sites.get(name)
        last_files = served.files if served else None
        if self.sites[name].is_swarm:
            return self._choose_swarm_site(name, inputs, last_files)
        names = _list_container_names(inputs.by_domain[name])
        containers = {container for container in names if container not in inputs.by_domain}
        try:
            files = inputs.custom_files.read(name, containers, last_files)
        except InvalidArgument as error:
            reason = error.message
            wants_snippet = isinstance(error, UnusableSnippet)
        else:
            site = replace(self.sites[name], files=files)
            reason = self._validate_site(
                name, site, inputs, is_new=files not in {last_files, SiteFiles()}
            )
            wants_snippet = bool(files.snippet)
            if not reason:
                self._record_bypass(name, site, files)
                return site
        if last_files and (last_files.snippet or not wants_snippet):
            site = replace(self.sites[name], files=last_files)
            if not self._validate_site(name, site, inputs):
                self.problems[name] = DomainSiteProblem(
                    f"{reason}; the last valid files remain in use"
                )
                return site
        return self._disable_site(name, reason, inputs)

    def _choose_swarm_site(
        self, name: str, inputs: _ReconcileInputs, last_files: SiteFiles | None
    ) -> DomainSite | None:
        """Return a swarm's site with its current files, or else disabled.

        The last valid files are no fallback: other nodes may already enforce the new ones.
        """
        desired = inputs.swarm.sites[name]
        try:
            check_local_logins(name, desired, inputs.by_domain.get(name, ()), self.protected_paths)
            files = read_swarm_files(name, desired, inputs.custom_files)
        except InvalidArgument as error:
            reason = error.message
        else:
            site = replace(self.sites[name], files=files, is_closed=False)
            is_new = files not in {last_files, SiteFiles()}
            if not (reason := self._validate_site(name, site, inputs, is_new=is_new)):
                self._record_bypass(name, site, files)
                return site
        disabled = self._disable_site(name, reason, inputs)
        certificate = read_swarm_certificate(desired, inputs.custom_files)
        closed = replace(self.sites[name], files=certificate, is_closed=True)
        return disabled if self._validate_site(name, closed, inputs) else closed

    def _record_bypass(self, name: str, site: DomainSite, files: SiteFiles) -> None:
        """Record a problem if the site's snippet defeats an access control."""
        has_login = any(route.login is not None for route in site.routes)
        if bypass := explain_bypassed_restriction(files.snippet, has_login=has_login):
            detail = f"{files.snippet_path}, {bypass}"
            self.problems[name] = DomainSiteProblem(detail, _BYPASSED_SUMMARY)

    def _disable_site(self, name: str, reason: str, inputs: _ReconcileInputs) -> DomainSite | None:
        """Record the problem; return the site that answers 503, or None if Caddy rejects it."""
        site = replace(self.sites[name], files=None)
        if rejection := self._validate_site(name, site, inputs):
            self.problems[name] = DomainSiteProblem(rejection, _UNSERVED_SUMMARY)
            return None
        self.problems[name] = DomainSiteProblem(f"{reason}; the site answers 503")
        return site

    def _validate_site(
        self, name: str, site: DomainSite, inputs: _ReconcileInputs, *, is_new: bool = False
    ) -> str:
        """Return why Caddy rejects a site, or "". Rejections are cached.

        Runs `caddy validate` only for new files or with `validate_all`.
        """
        text = render_caddyfile({name: site}, inputs.settings, inputs.program)
        key = (inputs.program.key, text)
        if key not in self._rejections and (is_new or inputs.validate_all):
            try:
                self.caddy.validate(text)
            except CaddyCommandError as error:
                self._rejections[key] = error.message
        rejection = self._rejections.get(key, "")
        return rejection and _explain_rejection(rejection, text, name, site.files or SiteFiles())


def _render(sites: Sites, backing_off: set[str], inputs: _ReconcileInputs) -> str:
    """Return the Caddyfile without the sites that are backing off."""
    active = {name: site for name, site in sites.items() if name not in backing_off}
    return render_caddyfile(active, inputs.settings, inputs.program, inputs.swarm.sites)


def _list_container_names(containers: Sequence[Container]) -> set[str]:
    """Return the names of the containers and of their services, in lower case."""
    names = {container.name for container in containers}
    names |= {container.service.rpartition("/")[2] for container in containers}
    return set(map(str.lower, names))


def _explain_rejection(rejection: str, text: str, name: str, files: SiteFiles) -> str:
    """Return Caddy's error with the administrator's file and line instead of the Caddyfile's."""
    location = _ERROR_LOCATION.search(rejection)
    reason = _ERROR_LOCATION.sub("", rejection).removeprefix(_ERROR_PREFIX)
    if location and files.snippet:
        line = find_snippet_line(text, name, files.snippet, int(location[1]))
        return f"Caddy refuses {files.snippet_path}, line {line}: {reason}"
    paths = " or ".join(filter(None, (files.snippet_path, files.certificate_path)))
    return f"Caddy refuses {paths or 'this domain'}: {reason}"
