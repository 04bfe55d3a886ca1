"""Report the domains of services: on a manager for every entry node, on a worker for itself."""

import asyncio
import socket
from collections.abc import Callable, Iterator, Mapping
from types import NoneType

from msgspec import Struct
from msgspec.structs import replace

from sampan.daemon.internet.domains import DomainWiring
from sampan.daemon.tasks.node_data import NodeData, call_node
from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.errors import SampanError
from sampan.lib.structs import BaseComponent
from sampan.recorder.facts import Problem
from sampan.recorder.swarm.view import DOMAIN_SUBJECT, ENTRY_NODE_SUBJECT
from sampan.swarm.domains.checks import (
    UNENCRYPTED_WARNING,
    explain_internal_domain,
    is_unencrypted_between_nodes,
)
from sampan.swarm.domains.entry_nodes import explain_skipped, list_entry_nodes
from sampan.swarm.domains.restrictions import release_restrictions
from sampan.swarm.model import Node
from sampan.swarm.networkmap import plan_service_sites
from sampan.swarm.node.role_factories import ManagerContext
from sampan.swarm.peer.methods import PeerMethod
from sampan.swarm.peer.server import MANAGERS, PeerRoute
from sampan.swarm.states import NodeState
from sampan.swarm.volume_moves import get_node_name
from sampan.wire.extensions.domain_names import is_internal_domain
from sampan.wire.extensions.domain_views import DomainTarget, DomainView
from sampan.wire.extensions.labels import ENTRY
from sampan.wire.extensions.swarm_sites import EntryReport, SiteReport, SwarmSite

READ_REPORT = PeerMethod("/domains/report", NoneType, EntryReport, MANAGERS, timeout_s=3)
_WATCH = "domains of services"
_COMMAND = "sampan domains"
_NO_ENTRY_NODE = f"the swarm has no entry node: give a node the label {ENTRY}=true"


class NodeReport(Struct, frozen=True):
    """An entry node's report. If `is_missing`, the report's `failure` says why."""

    node: str
    report: EntryReport
    is_missing: bool = False
    is_down: bool = False


class SwarmDomainReports(BaseComponent):
    """`problems` are the recorder's open problems."""

    domains: DomainWiring
    data: NodeData
    problems: Mapping[str, Problem]
    is_leaderless: Callable[[], bool]

    def routes(self) -> list[PeerRoute]:
        return [READ_REPORT.route(lambda _node_id, _: self.domains.report_entry())]

    def make_watch(self) -> ProblemWatch:
        return ProblemWatch(_WATCH, self._find_problems, "no longer had an error")

    async def describe(self) -> list[DomainView]:
        """Return a row for each route or redirect on each entry node."""
        sites, reports = await self._collect()
        rows = []
        for name, site in sites.items():
            for report in reports or [NodeReport("", EntryReport(failure=_NO_ENTRY_NODE))]:
                rows += _describe_site(name, site, report)
        manager = self.data.manager
        if manager and is_unencrypted_between_nodes(manager.store.tables):
            rows = [replace(row, Notice=UNENCRYPTED_WARNING) for row in rows]
        return sorted(rows, key=lambda row: (row.Name, row.Path, row.Node))

    async def release(self, location: str) -> bool:
        """Lift a removed service's restriction; return whether there was one. Raises Conflict."""
        manager = self.data.manager
        return manager is not None and await release_restrictions(manager.store, location)

    async def _collect(self) -> tuple[Mapping[str, SwarmSite], list[NodeReport]]:
        """Return the sites, and a report for each entry node and each skipped node."""
        manager = self.data.manager
        if manager is None:
            own = NodeReport(socket.gethostname(), await self.domains.report_entry())
            sites = self.domains.entry_plan.sites
            return sites, [own] if sites else []
        sites = plan_service_sites(manager.store.tables).sites
        nodes = manager.store.tables.all(Node) if sites else []
        entry_nodes = list_entry_nodes(nodes)
        reports = await asyncio.gather(*(self._query(manager, node) for node in entry_nodes))
        for node in nodes:
            if node not in entry_nodes and (reason := explain_skipped(node)):
                reports.append(NodeReport(get_node_name(node), EntryReport(failure=reason)))
        for name, site in sites.items():
            # A joining manager is never refused because of a domain.
            if len(entry_nodes) > 1 and is_internal_domain(name) and not site.secret_names:
                sites[name] = replace(site, error=explain_internal_domain(name))
        return sites, reports

    async def _query(self, manager: ManagerContext, node: Node) -> NodeReport:
        name = get_node_name(node)
        if node.id == manager.node_id:
            return NodeReport(name, await self.domains.report_entry())
        try:
            return NodeReport(name, await call_node(manager, node, READ_REPORT))
        except SampanError as error:
            report = EntryReport(failure=f"its state is unknown: {error.message}")
            is_down = node.status.state == NodeState.DOWN
            return NodeReport(name, report, is_missing=True, is_down=is_down)

    async def _find_problems(self) -> list[ProblemFinding]:
        """Return the errors of nodes and domains. While a state is unknown, none is resolved.

        A node that is down, and a service without tasks, have their own problems.
        """
        is_starting = self.data.manager is None and self.is_leaderless()
        sites, reports = await self._collect()
        findings = {finding.subject: finding for finding in list_findings(sites, reports)}
        is_unknown = is_starting or any(item.is_missing and not item.is_down for item in reports)
        down = {ENTRY_NODE_SUBJECT + report.node for report in reports if report.is_down}
        for subject, problem in self.problems.items():
            if problem.watch == _WATCH and not problem.ending and (is_unknown or subject in down):
                findings.setdefault(subject, problem.to_finding())
        return list(findings.values())


def list_findings(
    sites: Mapping[str, SwarmSite], reports: list[NodeReport]
) -> Iterator[ProblemFinding]:
    """Yield one finding for each failed entry node, and one for each domain with errors."""
    for item in reports:
        if item.report.failure and not item.is_missing:
            subject = ENTRY_NODE_SUBJECT + item.node
            yield ProblemFinding(subject, "failed to serve domains", item.report.failure, _COMMAND)
    for name, site in sites.items():
        nodes_by_error: dict[str, list[str]] = {}
        for item in reports:
            if error := item.report.sites.get(name, SiteReport()).error:
                nodes_by_error.setdefault(error, []).append(item.node)
        details = [f"on {', '.join(nodes)}: {error}" for error, nodes in nodes_by_error.items()]
        detail = ("; ".join(details) or site.error) if reports else _NO_ENTRY_NODE
        if detail:
            yield ProblemFinding(DOMAIN_SUBJECT + name, "had an error", detail, _COMMAND)


def _describe_site(name: str, site: SwarmSite, node_report: NodeReport) -> list[DomainView]:
    """Return one node's row for each route of a site, or for its redirect."""
    state = node_report.report.sites.get(name, SiteReport())
    row = DomainView(
        name,
        Issuer=state.issuer,
        Expires=state.expires,
        Error=node_report.report.failure or state.error or site.error,
        Files=list(state.files),
        Redirect=site.redirect,
        Node=node_report.node,
        Service=site.service,
        IsUnknown=node_report.is_missing,
    )
    rows = []
    for route in site.routes:
        error = "" if route.targets else "no task with this domain is ready"
        if route.is_orphaned:
            error = (
                "the service that set its login was removed; to serve it without a login: "
                f"sampan domains release {name}{route.path}"
            )
        rows.append(
            replace(
                row,
                Path=route.path,
                Login=route.login is not None,
                Targets=[DomainTarget(*target) for target in route.targets],
                Service=route.targets[0][0] if route.targets else site.service,
                Error=row.Error or error,
            )
        )
    return rows or [row]
