"""Stores nodes as ready or down, along with their descriptions.

`NodeStatus.since_ns` identifies the session that wrote the status (sessions.py), so a previous
manager cannot mark a node as down after the node has moved.
"""

from contextlib import suppress

from msgspec.structs import replace

from sampan.lib.concurrency.clock import Clock
from sampan.swarm.messages import Hello
from sampan.swarm.model import Node, NodeStatus
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import ObjectMissing, Store, update_node

HEARTBEAT_FAILURE = "heartbeat failure"  # swarmkit's message, shown by `node inspect`


class Registrar:
    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock

    async def mark_ready(self, node_id: str, hello: Hello, addr: str) -> int:
        """Store the node as ready, with its description and addresses; return the new `since_ns`.

        That value is the current time, but always above the previous one. Raises ObjectMissing.
        """
        since_ns = self._clock.now_ns()

        def change(node: Node) -> Node:
            nonlocal since_ns
            since_ns = max(since_ns, node.status.since_ns + 1)
            status = NodeStatus(state=NodeState.READY, addr=addr, since_ns=since_ns)
            return replace(
                node,
                status=status,
                description=hello.description,
                data_path_addr=hello.data_path_addr or node.data_path_addr or addr,
                exchange_addr=hello.exchange_addr,
            )

        await update_node(self._store, node_id, change)
        return since_ns

    async def mark_down(self, node_id: str, since_ns: int) -> None:
        """Store the node as down with "heartbeat failure", and advance its `since_ns`.

        Does nothing if the node was removed, is already down, or has another session than
        `since_ns`.
        """

        def change(node: Node) -> Node:
            status = node.status
            if status.since_ns != since_ns or status.state == NodeState.DOWN:
                return node
            down = NodeStatus(
                state=NodeState.DOWN,
                message=HEARTBEAT_FAILURE,
                addr=status.addr,
                since_ns=max(self._clock.now_ns(), since_ns + 1),
            )
            return replace(node, status=down)

        with suppress(ObjectMissing):
            await update_node(self._store, node_id, change)
