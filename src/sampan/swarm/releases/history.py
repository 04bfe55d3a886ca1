"""Answer questions about the history of an atomic stack. Pure.

A *release* is an entry that succeeded, unless it is an automatic rollback. The *base* is the last
entry that succeeded. The entries after it are *unsettled*: if one of them has left a service
changed, the stack is between two releases.
"""

from collections.abc import Iterator, Mapping

from sampan.errors import Conflict
from sampan.swarm.control.image_ids import get_container
from sampan.swarm.model import Object, Release, Service
from sampan.swarm.releases import specs
from sampan.swarm.releases.record import ServicePhase
from sampan.swarm.store.tables import Tables
from sampan.wire.projects.replacement import ChangeState
from sampan.wire.projects.stacks import StackService

HISTORY_LIMIT = 10


class StackHistory:
    """A stack's entries, oldest first, at one moment. `updated` replaces its stored version."""

    def __init__(self, tables: Tables, stack: str, updated: Release | None = None) -> None:
        self.stack = stack
        entries = {entry.number: entry for entry in tables.all(Release) if entry.stack == stack}
        if updated:
            entries[updated.number] = updated
        self.entries = [entries[number] for number in sorted(entries)]
        self.last = self.entries[-1] if entries else None
        self.last_number = max(entries, default=0)
        self.running = self.last if self.last and is_running(self.last) else None
        done = [entry for entry in self.entries if entry.status.state is ChangeState.DONE]
        self.base = done[-1] if done else None
        self.releases = [entry for entry in done if not entry.target.is_automatic]
        self.release_number = self.releases[-1].number if self.releases else 0
        base_number = self.base.number if self.base else 0
        self.unsettled = [
            entry for entry in self.entries if entry.number > base_number and not is_running(entry)
        ]

    def find_change(self, change_id: str) -> Release | None:
        return next((entry for entry in self.entries if entry.target.change_id == change_id), None)

    def map_leftovers(self) -> dict[str, Release]:
        """Map each service that unsettled entries have left changed to the last of them."""
        return {
            name: entry
            for entry in self.unsettled
            for name, progress in entry.status.services.items()
            if progress.phase is not ServicePhase.REVERTED
        }

    @property
    def is_between_releases(self) -> bool:
        return bool(self.base and self.map_leftovers())

    def map_expected(self) -> dict[str, StackService]:
        """Return the services as the finished changes have left them."""
        expected = dict(self.base.target.services) if self.base else {}
        for name, entry in self.map_leftovers().items():
            match entry.status.services[name].phase:
                case ServicePhase.REMOVED:
                    expected.pop(name, None)
                case ServicePhase.REVERTING:
                    expected[name] = entry.target.previous[name]
                case _:
                    expected[name] = entry.target.services[name]
        return expected

    def list_modified(self, services: Mapping[str, Service]) -> list[str]:
        """Return the services that another client has changed, added or removed."""
        if self.running:
            return []
        expected = self.map_expected()
        changed = {
            name
            for name in expected.keys() & services.keys()
            if specs.list_differences(expected[name].Spec, services[name].spec)
        }
        return sorted(changed | (expected.keys() ^ services.keys()))

    def list_expired(self) -> list[Release]:
        """Return the entries beyond the limit, except for those that a rollback needs."""
        needed = [
            *self.releases[-2:],
            *self.map_leftovers().values(),
            *[entry for entry in self.unsettled if entry.status.one_way][:1],
            self.base,
        ]
        numbers = {entry.number for entry in needed if entry}
        numbers |= {entry.target.returns_to for entry in self.entries[-1:]}
        return [entry for entry in self.entries[:-HISTORY_LIMIT] if entry.number not in numbers]


def is_running(entry: Release) -> bool:
    return entry.status.state is ChangeState.RUNNING


def iter_restorable(tables: Tables) -> Iterator[tuple[Release, StackService]]:
    """Yield every version of a service that a rollback or a running change may install."""
    for entry in sorted(tables.all(Release), key=lambda entry: -entry.first_version):
        if entry.status.state in {ChangeState.DONE, ChangeState.RUNNING}:
            yield from ((entry, service) for service in entry.target.services.values())
        if is_running(entry):
            yield from ((entry, service) for service in entry.target.previous.values())


def list_images(tables: Tables) -> list[str]:
    """Return the IDs of the images that the histories need and no registry has, newest first."""
    images = (get_container(service.Spec).ImageID for _, service in iter_restorable(tables))
    return list(dict.fromkeys(filter(None, images)))


def check_not_in_history(tables: Tables, item: Object) -> None:
    """Raise Conflict if a stack needs this network, secret or config for a rollback."""
    for entry, service in iter_restorable(tables):
        if item.id in specs.list_referenced_ids(tables, service.Spec):
            raise Conflict(
                f"{item.KIND} {item.unique_name} is in use by release {entry.number} of stack "
                f"{entry.stack}, which a rollback can restore",
                hint="`sampan stack deploy --atomic=false` deletes the stack's history",
            )
