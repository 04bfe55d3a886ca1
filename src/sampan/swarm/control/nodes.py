"""Lists, inspects, updates and removes nodes.

`spec.Role` is the desired role: the node then gets a new certificate and starts or stops its
manager asynchronously. Changes that would lose the quorum are rejected.
"""

import asyncio
from collections.abc import Container, Mapping, Sequence
from contextlib import suppress
from typing import Protocol

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import Internal, InvalidArgument
from sampan.swarm.control import views
from sampan.swarm.control.lookup import get_object, matches_prefix, remove_object
from sampan.swarm.control.rpc_errors import FailedPrecondition, OutOfSequence
from sampan.swarm.domains.checks import check_node_change
from sampan.swarm.etcd.members import check_removal
from sampan.swarm.model import Node
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import OutOfDate, Store, Update
from sampan.wire.filters import Filters
from sampan.wire.swarm import NodeSpec
from sampan.wire.swarm_views import ManagerStatusView, NodeView

FILTERS = ("id", "label", "membership", "name", "node.label", "role")
ROLES = frozenset({"worker", "manager"})
AVAILABILITIES = frozenset({"active", "pause", "drain"})
MEMBERSHIPS = frozenset({"accepted", "pending"})
# etcd refuses to remove a member for some seconds after another has joined.
DEMOTION_TIMEOUT_S = 20.0


class ManagerState(Struct, frozen=True):
    """A manager's state in etcd: whether it is the leader, and whether it is reachable."""

    is_leader: bool
    is_reachable: bool


class ManagerStates(Protocol):
    def get_manager_states(self) -> Mapping[str, ManagerState]:
        """Return the states by node id; a missing manager counts as reachable and not leading."""
        ...


class Nodes:
    def __init__(self, store: Store, managers: ManagerStates) -> None:
        self._store = store
        self._managers = managers

    def list(self, filters: Filters) -> Sequence[NodeView]:
        """Return the matching nodes, sorted by id; every node's membership is "accepted".

        An unknown filter key is an error; an invalid role or membership raises Internal.
        """
        filters.check_keys(FILTERS)
        check_filter_values(filters, "role", ROLES)
        check_filter_values(filters, "membership", MEMBERSHIPS)
        if "membership" in filters and "accepted" not in filters.get("membership"):
            return []  # every joined node is accepted
        states = self._managers.get_manager_states()
        return [
            views.view_node(node, _view_manager(node, states))
            for node in sorted(self._store.tables.all(Node), key=lambda node: node.id)
            if _matches_filters(node, filters)
        ]

    def inspect(self, reference: str) -> NodeView:
        """Return a node's view by id, name or id prefix.

        Raises ObjectMissing, AmbiguousReference.
        """
        node = get_object(self._store.tables, Node, reference)
        return views.view_node(node, _view_manager(node, self._managers.get_manager_states()))

    async def update(self, reference: str, version: int, spec: NodeSpec) -> None:
        """Replace a node's spec, with role and availability in lower case.

        Raises InvalidArgument for an invalid role or availability, FailedPrecondition for a
        demotion that would lose the quorum, and OutOfSequence if the spec changed since `version`;
        other changes of the node are no conflict.
        """
        node = get_object(self._store.tables, Node, reference)
        role = spec.Role.lower()
        availability = spec.Availability.lower()
        if role not in ROLES:
            raise InvalidArgument(f'invalid Role: "{spec.Role}"')
        if availability not in AVAILABILITIES:
            raise InvalidArgument(f'invalid Availability: "{spec.Availability}"')
        normalized = replace(spec, Role=role, Availability=availability, Labels=spec.Labels or {})
        while True:
            if not node.spec_version < version <= node.version:
                raise OutOfSequence
            if node.spec.Role == "manager" and role == "worker":
                self._check_demotion(node)
            check_node_change(self._store.tables, node, replace(node, spec=normalized))
            try:
                await self._store.apply(
                    Update(replace(node, spec=normalized, spec_version=node.version))
                )
            except OutOfDate:
                # Retry: a change of the node's state or addresses is no conflict for the client.
                node = get_object(self._store.tables, Node, node.id)
                await asyncio.sleep(0)
            else:
                return

    async def remove(self, reference: str, *, force: bool = False) -> None:
        """Remove a node, waiting up to DEMOTION_TIMEOUT_S for a pending demotion.

        Raises FailedPrecondition for a manager and, unless forced, for a node that is not down.
        """
        node = get_object(self._store.tables, Node, reference)
        with suppress(TimeoutError, StopAsyncIteration), self._store.watch() as commits:
            async with asyncio.timeout(DEMOTION_TIMEOUT_S):
                while node.spec.Role == "worker" and _is_manager(node):
                    await anext(commits)
                    node = get_object(self._store.tables, Node, node.id)
        if _is_manager(node):
            raise FailedPrecondition(
                f"node {node.id} is a cluster manager and is a member of the raft cluster. "
                "It must be demoted to worker before removal"
            )
        if not force and node.spec.Role == "manager":
            raise FailedPrecondition(f"node {node.id} is a manager and can't be removed")
        if not force and node.status.state is not NodeState.DOWN:
            raise FailedPrecondition(f"node {node.id} is not down and can't be removed")
        await remove_object(self._store, node)

    def _check_demotion(self, node: Node) -> None:
        """Raise FailedPrecondition for the last manager, or one that the quorum needs."""
        states = self._managers.get_manager_states()
        managers = (other for other in self._store.tables.all(Node) if other.spec.Role == "manager")
        try:
            check_removal(
                {manager.id: _get_state(manager, states).is_reachable for manager in managers},
                node.id,
            )
        except InvalidArgument as error:
            raise FailedPrecondition(error.message) from error


def _is_manager(node: Node) -> bool:
    """Return whether the node still acts as a manager, whatever role its spec asks for."""
    return node.manager is not None or node.role == "manager"


def _get_state(node: Node, states: Mapping[str, ManagerState]) -> ManagerState:
    """Return the manager's state; an unknown one counts as reachable and not leading."""
    return states.get(node.id, ManagerState(is_leader=False, is_reachable=True))


def _view_manager(node: Node, states: Mapping[str, ManagerState]) -> ManagerStatusView | None:
    """Return the node's leadership, reachability and address; None unless it is a manager."""
    if node.manager is None:
        return None
    state = _get_state(node, states)
    return ManagerStatusView(
        Leader=state.is_leader,
        Reachability="reachable" if state.is_reachable else "unreachable",
        Addr=node.manager.addr,
    )


def check_filter_values(filters: Filters, key: str, allowed: Container[str]) -> None:
    """Raise Internal if the filter has a value that is not allowed."""
    for value in filters.get(key):
        if value not in allowed:
            raise Internal(f"Invalid {key} filter: '{value}'")  # dockerd answers 500


def _matches_filters(node: Node, filters: Filters) -> bool:
    """Return whether the node passes the filters; `id` and `name` (or hostname) match prefixes.

    `label` matches engine labels, `node.label` the spec's labels, and `role` the desired role.
    """
    return (
        matches_prefix(filters, "id", node.id)
        and matches_prefix(filters, "name", node.spec.Name or node.description.hostname)
        and filters.match_exact("role", node.spec.Role or node.role)
        and filters.match_labels(node.description.engine_labels)
        and filters.match_labels(node.spec.Labels or {}, key="node.label")
    )
