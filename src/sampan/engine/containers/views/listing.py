"""`docker ps`: which containers match. How a row looks is in rows.py.

`exited` and `status` filters and a limit show stopped containers too, as Docker does.
"""

import re
from collections.abc import Callable, Iterable, Sequence

from sampan.engine.containers.create import ports
from sampan.engine.containers.record import HEALTH_NONE, Container
from sampan.engine.containers.registry import ContainerRegistry, NoSuchContainer
from sampan.engine.containers.views.parts import status_text
from sampan.engine.containers.views.rows import Links, Row, summary
from sampan.engine.images.platforms import find_manifest
from sampan.errors import InvalidArgument, NotFound
from sampan.lib import gotime
from sampan.lib.dataclass import dataclass, field
from sampan.lib.workers import Workers
from sampan.oci.digest import Digest
from sampan.store.images import ImageStore
from sampan.wire.container_views import ContainerSummary
from sampan.wire.filters import Filters, InvalidFilter
from sampan.wire.images import OciDescriptor

FILTERS = (
    "ancestor", "before", "exited", "expose", "health", "id", "is-task", "isolation", "label",
    "name", "network", "publish", "since", "status", "volume",
)  # fmt: skip
TASK_LABEL = "com.docker.swarm.task.id"
STATES = ("created", "running", "paused", "restarting", "removing", "exited", "dead")
HEALTHS = ("none", "starting", "healthy", "unhealthy")

Test = Callable[[Container], bool]
Tests = list[Test]  # the lister has a method named list
Rows = list[Row]
Summaries = list[ContainerSummary]


@dataclass(slots=True, kw_only=True, eq=False, repr=False)
class Lister:
    """`sizes` gives a container's (own, whole) bytes; it blocks."""

    registry: ContainerRegistry
    images: ImageStore
    workers: Workers
    sizes: Callable[[Container], tuple[int, int]]
    _manifests: dict[Digest, OciDescriptor | None] = field(default_factory=dict, init=False)

    async def list(self, filters: Filters, *, everything: bool = False) -> Summaries:
        """See `rows`."""
        return [summary(row) for row in await self.rows(filters, everything=everything)]

    async def rows(
        self, filters: Filters, *, everything: bool = False, limit: int = 0, size: bool = False
    ) -> Rows:
        """Newest first. Raises InvalidFilter, and NoSuchContainer for `before` and `since`."""
        filters.check_keys(FILTERS)
        tests = await self._tests(filters)
        stopped = everything or limit > 0 or "status" in filters or "exited" in filters
        found: list[Container] = []
        for container in reversed(self.registry.list()):
            if limit > 0 and len(found) == limit:
                break
            if (stopped or container.state.running) and all(test(container) for test in tests):
                found.append(container)
        sizes = await self.workers.run(self._all_sizes, found) if size else {}
        images = await self.workers.run(self._image_names, found)
        links = self._links()
        now_ns = gotime.now_ns()
        return [
            Row(
                container=one,
                image=image,
                names=links.of(one),
                status=status_text(one.state, now_ns),
                sizes=sizes.get(one.id, (0, 0)),
                manifest=self._manifests.get(one.image_id),
            )
            for one, image in zip(found, images, strict=True)
        ]

    def _image_names(self, containers: Sequence[Container]) -> Sequence[str]:
        """Return the images' names, or ids where the name means another image now. Blocks."""
        self._manifests = {
            one: self._manifests.get(one) or find_manifest(self.images, one)
            for one in {container.image_id for container in containers}
        }
        means: dict[str, set[Digest]] = {}
        for name in {one.image_name for one in containers}:
            try:
                means[name] = self.images.all_meant(name)
            except (NotFound, InvalidArgument):
                means[name] = set()
        return [
            one.image_name if one.image_id in means[one.image_name] else one.image_id
            for one in containers
        ]

    def _all_sizes(self, containers: Iterable[Container]) -> dict[str, tuple[int, int]]:
        return {one.id: self.sizes(one) for one in containers}

    def _links(self) -> Links:
        names: dict[str, list[str]] = {}
        for parent in self.registry.linking():
            for link in parent.links:
                names.setdefault(link.container_id, []).append(f"/{parent.name}/{link.alias}")
        return Links(names)

    # --- filters ----------------------------------------------------------------------------------

    async def _tests(self, filters: Filters) -> Tests:
        """One test for each filter key; values of a key are alternatives, labels must all hold."""
        made: Tests = []
        for key in filters.values:
            values = filters.get(key)
            if key == "label":
                made.append(lambda one: filters.match_labels(one.labels))
            elif key == "ancestor":
                made.append(await self._ancestor(values))
            elif key in {"before", "since"}:
                made.append(self._age(key, values))
            elif key == "name":
                made.append(self._name(values))
            else:
                made.append(_TESTS[key](key, values))
        return made

    async def _ancestor(self, values: Iterable[str]) -> Test:
        wanted = await self.workers.run(self._descendants, values)
        return lambda one: one.image_id in wanted

    def _descendants(self, values: Iterable[str]) -> set[Digest]:
        """The images named and all built from them. Blocks."""
        found: set[Digest] = set()
        pending: list[Digest] = []
        for text in values:
            try:
                pending += self.images.all_meant(text)
            except (NotFound, InvalidArgument):
                continue
        while pending:
            identifier = pending.pop()
            if identifier not in found:
                found.add(identifier)
                pending += [child.id for child in self.images.children(identifier)]
        return found

    def _age(self, key: str, values: Iterable[str]) -> Test:
        moments = []
        for text in values:
            other = self.registry.find(text)
            if other is None:
                raise NoSuchContainer(text)
            moments.append(other.created_ns)
        if key == "before":
            return lambda one: all(one.created_ns < moment for moment in moments)
        return lambda one: all(one.created_ns > moment for moment in moments)

    def _name(self, values: Iterable[str]) -> Test:
        links = self._links()
        return lambda one: any(
            _matches(values, name) or _matches(values, name[1:]) for name in links.of(one)
        )


def _by_status(key: str, values: tuple[str, ...]) -> Test:
    _check_values(key, values, STATES)
    return lambda one: one.state.status in values


def _by_health(key: str, values: tuple[str, ...]) -> Test:
    _check_values(key, values, HEALTHS)
    return lambda one: _health_word(one) in values


def _by_exit_code(key: str, values: tuple[str, ...]) -> Test:
    codes = {_number(key, value) for value in values}
    return lambda one: one.state.status == "exited" and one.state.exit_code in codes


def _by_id(key: str, values: tuple[str, ...]) -> Test:
    return lambda one: _matches(values, one.id)


def _by_network(key: str, values: tuple[str, ...]) -> Test:
    return lambda one: any(
        value == name or (value and attachment.network_id.startswith(value))
        for value in values
        for name, attachment in one.networks.items()
    )


def _by_volume(key: str, values: tuple[str, ...]) -> Test:
    wanted = {value for value in values if value}
    return lambda one: any(
        wanted & {point.name, point.destination, point.source, point.asked_source}
        for point in one.mounts
    )


def _by_published(key: str, values: tuple[str, ...]) -> Test:
    """The host's side: who has this port of the machine."""
    wanted = _port_set(key, values)
    return lambda one: any((port.host_port, port.proto) in wanted for port in one.ports)


def _by_exposed(key: str, values: tuple[str, ...]) -> Test:
    wanted = _port_set(key, values)
    return lambda one: any(port in wanted for port in ports.exposed(one.config, one.host))


def _by_task(key: str, values: tuple[str, ...]) -> Test:
    """A swarm's containers have this label from whoever makes them."""
    _check_values(key, values, ("true", "false", "1", "0"))
    wanted = {value in {"true", "1"} for value in values}
    return lambda one: (TASK_LABEL in one.own_labels) in wanted


def _by_isolation(key: str, values: tuple[str, ...]) -> Test:
    """A word of Windows engines: ours are all of the default kind."""
    return lambda _: bool({"default", "process"} & set(values))


_TESTS: dict[str, Callable[[str, tuple[str, ...]], Test]] = {
    "status": _by_status,
    "health": _by_health,
    "exited": _by_exit_code,
    "id": _by_id,
    "network": _by_network,
    "volume": _by_volume,
    "publish": _by_published,
    "expose": _by_exposed,
    "is-task": _by_task,
    "isolation": _by_isolation,
}


def _check_values(key: str, values: tuple[str, ...], allowed: tuple[str, ...]) -> None:
    for value in values:
        if value not in allowed:
            raise InvalidFilter(key, value, choices=allowed)


def _health_word(container: Container) -> str:
    return container.state.health.status if container.state.health else HEALTH_NONE


def _number(key: str, text: str) -> int:
    try:
        return int(text)
    except ValueError as error:
        raise InvalidFilter(key, text) from error


def _port_set(key: str, values: tuple[str, ...]) -> set[tuple[int, str]]:
    found: set[tuple[int, str]] = set()
    for value in values:
        try:
            first, last, proto = ports.parse_port(value)
        except InvalidArgument as error:
            raise InvalidFilter(key, value) from error
        found.update((number, proto) for number in range(first, last + 1))
    return found


def _matches(patterns: Iterable[str], text: str) -> bool:
    """Docker takes a value as a regular expression, or as itself."""
    for pattern in patterns:
        if pattern == text:
            return True
        try:
            if re.search(pattern, text):
                return True
        except re.error:
            continue
    return False
