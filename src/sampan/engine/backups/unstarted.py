"""Report the containers that a failed or broken-off restore should have started."""

from sampan.engine.backups.results import BackupResults
from sampan.engine.containers.record import Container
from sampan.engine.findings import ProblemFinding, ProblemWatch


class UnstartedContainers:
    """A container is owed until it has run, or was seen and then removed."""

    def __init__(self, results: BackupResults) -> None:
        self._results = results
        self._is_reported = False
        self.watch = ProblemWatch("restore", self._find, "has no container left to start")

    def is_owed(self, container: Container) -> bool:
        return container.name in self._results.state.owed and not container.state.started_ns

    async def expect(self, names: list[str]) -> None:
        """Note the containers that the running restore is to start."""
        self._results.state.owed |= dict.fromkeys(names, False)
        await self._results.store()

    async def review(self) -> None:
        """Forget the containers that are no longer owed."""
        state = self._results.state
        owed = {}
        for name, was_seen in state.owed.items():
            container = self._results.registry.find(name)
            if container is None or container.name != name:  # a name may be the start of an id
                if not was_seen:
                    owed[name] = False
            elif not container.state.started_ns:
                owed[name] = True
        if owed != state.owed:
            state.owed = owed
            await self._results.store()

    async def _find(self) -> list[ProblemFinding]:
        await self.review()
        state = self._results.state
        if state.running != "restore":
            self._is_reported = bool(state.owed)
        if not (self._is_reported and state.owed):
            return []
        detail = f"it didn't start {', '.join(sorted(state.owed))}; run it again to see why"
        return [ProblemFinding("the restore", "was left unfinished", detail)]
