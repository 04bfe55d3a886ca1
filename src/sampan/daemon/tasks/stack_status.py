"""Report stacks in a manager's `status`: unfinished releases, and their volumes' backups.

A lost node can't say where its backups are, so each manager keeps the nodes' last reports in a
file. The reports contain no key or password.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from sampan.daemon.tasks.node_data import DESCRIBE_BACKUP, NodeData, call_node
from sampan.engine.backups.model import read_record, write_record
from sampan.engine.events import EventLog
from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.errors import SampanError, Unavailable
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import BaseComponent
from sampan.recorder.facts import Problem, make_command
from sampan.recorder.swarm.health import get_node_name
from sampan.recorder.swarm.stack_data import (
    NodeBackup,
    advise_on_lost_node,
    explain_missing_backup,
    is_backup_overdue,
    list_stack_data,
)
from sampan.swarm.model import Node
from sampan.swarm.node.api import SwarmApi
from sampan.swarm.node.role_factories import ManagerContext
from sampan.swarm.states import NodeState
from sampan.wire.recorder.formatting import format_rough_duration
from sampan.wire.recorder.records import Advice

_Check = Callable[[ManagerContext], Awaitable[list[ProblemFinding]]]


class _StoredReports(Struct, frozen=True):
    nodes: dict[str, NodeBackup] = {}
    version: int = 1


class StackStatus(BaseComponent):
    data: NodeData
    path: Path
    workers: Workers
    api: SwarmApi
    problems: Mapping[str, Problem]

    def register(self, events: EventLog) -> None:
        checks: dict[str, _Check] = {
            "stack backups": self._check_backups,
            "stack releases": self._check_releases,
        }
        for name, find in checks.items():
            list_findings = partial(self._list_findings, name, find)
            events.watches.append(ProblemWatch(name, list_findings, "was fixed or removed"))
        events.advice_sources.extend([self._list_running_changes, self._list_advice])

    async def _list_findings(self, watch: str, find: _Check) -> list[ProblemFinding]:
        """Run a check; while this manager is locked or starting, keep the watch's problems open."""
        if self.data.manager:
            with suppress(Unavailable):
                return await find(self.data.manager)
        info = self.api.get_info()
        if info.LocalNodeState in {"active", "inactive"} and not info.ControlAvailable:
            return []
        problems = self.problems.values()
        return [problem.to_finding() for problem in problems if problem.watch == watch]

    async def _check_releases(self, _manager: ManagerContext) -> list[ProblemFinding]:
        return [
            ProblemFinding(f"stack {stack.Name}", "was left unfinished", stack.Problem, stack.Fix)
            for stack in self.api.control.stacks.list()
            if stack.Problem
        ]

    async def _list_running_changes(self) -> list[Advice]:
        advice = []
        with suppress(Unavailable):  # not a manager
            for stack in self.api.control.stacks.list():
                if change := stack.Running:
                    details = ", ".join(filter(None, [change.Command, change.Activity]))
                    text = (
                        f"Change {change.Number} of stack {stack.Name} has been running for "
                        f"{format_rough_duration(change.Seconds)} ({details}). To end it at once"
                    )
                    advice.append(Advice(text, make_command("stack rollback --now", stack.Name)))
        return advice

    async def _check_backups(self, manager: ManagerContext) -> list[ProblemFinding]:
        """Query the nodes with stack data; return a finding for each atomic stack at risk."""
        located = list_stack_data(manager.store.tables)
        if not located:
            return []
        reports = await self._refresh(manager, {data.node_id for data in located})
        findings = []
        for data in located:
            backup = reports.get(data.node_id, NodeBackup())
            missing = explain_missing_backup(data, backup, time.time_ns())
            if missing and is_backup_overdue(data, backup):
                subject = f"stack {data.stack} on {backup.hostname}"
                command = _make_backup_command(backup)
                findings.append(ProblemFinding(subject, "had no recent backup", missing, command))
        return findings

    async def _refresh(self, manager: ManagerContext, node_ids: set[str]) -> dict[str, NodeBackup]:
        """Return and store the nodes' reports; a node that doesn't answer keeps its last one."""
        stored = await self._read_reports()
        reports = {node_id: stored[node_id] for node_id in node_ids & stored.keys()}

        async def query(node: Node) -> None:
            with suppress(SampanError):
                backup = await call_node(manager, node, DESCRIBE_BACKUP)
                reports[node.id] = replace(backup, hostname=get_node_name(node))

        nodes = [node for node in manager.store.tables.all(Node) if node.id in node_ids]
        await asyncio.gather(*map(query, nodes))
        if reports != stored and self.data.manager is manager:
            await self.workers.run(write_record, self.path, _StoredReports(reports))
        return reports

    async def _read_reports(self) -> dict[str, NodeBackup]:
        return await self.workers.run(lambda: read_record(self.path, _StoredReports).nodes)

    async def _list_advice(self) -> list[Advice]:
        """Return the recovery commands for lost nodes, and notes about data on the other nodes."""
        manager = self.data.manager
        if manager is None:
            return []
        reports = await self._read_reports()
        tables = manager.store.tables
        this_node = tables.find(Node, manager.node_id)
        now_ns = time.time_ns()
        advice: list[Advice | None] = []
        for data in list_stack_data(tables):
            if this_node is None or data.node_id == this_node.id:
                continue  # the engine's own advice covers this node
            node = tables.find(Node, data.node_id)
            hostname = get_node_name(node) if node else data.node_id
            backup = reports.get(data.node_id, NodeBackup(hostname=hostname))
            missing = explain_missing_backup(data, backup, now_ns)
            if node is None or node.status.state == NodeState.DOWN:
                advice.append(advise_on_lost_node(data, backup, this_node, now_ns))
            elif data.node_id not in reports:
                text = f"The backups of stack {data.stack} on {hostname} are unknown. On that node"
                advice.append(Advice(text, "sampan status"))
            elif missing and not is_backup_overdue(data, backup):
                text = f"Stack {data.stack} has no recent backup of {missing}"
                advice.append(Advice(text, _make_backup_command(backup)))
        return list(filter(None, advice))


def _make_backup_command(backup: NodeBackup) -> str:
    return "sampan backup" if backup.repository else "sampan backup --to REPOSITORY"
