"""The interfaces by which an agent reaches managers, over the network or in the same process."""

from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Protocol

from sampan.swarm.messages import Down, Hello, LogLines, TaskReport


class ManagerLink(Protocol):
    """The calls to one manager. All raise Unavailable if it can't be reached, and NotFound for a
    session that it doesn't know.
    """

    @property
    def address(self) -> str:
        """Return the manager's address, which also names it in the log."""
        ...

    def session(self, hello: Hello) -> AbstractAsyncContextManager[AsyncIterator[Down]]:
        """Open a session; its messages end when the manager ends it."""
        ...

    async def beat(self, session: str) -> int:
        """Send a heartbeat; return the nanoseconds until the next one."""
        ...

    async def passed(self, session: str, number: int) -> None:
        """Report that all messages before this barrier have been carried out."""
        ...

    async def settled(self, session: str, revision: int) -> None:
        """Wait until no node routes to the tasks that were withdrawn at this revision."""
        ...

    async def report(self, session: str, reports: Sequence[TaskReport]) -> None:
        """Send statuses of tasks; they are durable when this returns."""
        ...

    async def logs(self, session: str, lines: LogLines) -> bool:
        """Send log lines; return whether anybody still reads the subscription."""
        ...


class ManagerPicker(Protocol):
    """Chooses among the known managers."""

    def pick(self) -> ManagerLink:
        """Return the next manager to try. Raises Unavailable if none is known."""
        ...

    def answered(self, link: ManagerLink) -> None: ...

    def failed(self, link: ManagerLink) -> None: ...

    def learn(self, addresses: Sequence[str]) -> None:
        """Replace the known addresses by those that a manager sent."""
        ...
