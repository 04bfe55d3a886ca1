"""`docker ps`: which containers match. How a row looks is in rows.py.

`exited` and `status` filters and a limit show stopped containers too, as Docker does.
"""

import re
from collections.abc import Callable, Iterable, Sequence

from sampan.engine.containers.create import ports
from sampan.engine.containers.record import HEALTH_NONE, Container
from sampan.engine.containers.registry import ContainerRegistry, NoSuchContainer
from sampan.engine.containers.views.parts import format_status
from sampan.engine.containers.views.rows import ContainerRow, summarise_row
from sampan.engine.images.platforms import find_manifest
from sampan.errors import InvalidArgument, NotFound
from sampan.lib.concurrency.workers import Workers
from sampan.lib.dataclass import dataclass, field
from sampan.lib.go import gotime
from sampan.oci.digest import Digest
from sampan.store.images import ImageStore
from sampan.wire.container_views import ContainerSummary
from sampan.wire.filters import Filters, InvalidFilter
from sampan.wire.images import OciDescriptor

FILTERS = (
    "ancestor", "annotation", "before", "exited", "expose", "health", "id", "is-task", "isolation",
    "label", "name", "network", "publish", "since", "status", "volume",
)  # fmt: skip
TASK_LABEL = "com.docker.swarm.task.id"
STATES = ("created", "running", "paused", "restarting", "removing", "exited", "dead")
HEALTHS = ("none", "starting", "healthy", "unhealthy")

Test = Callable[[Container], bool]
Tests = list[Test]  # the lister has a method named list
LinkNames = dict[str, list[str]]  # by container id
Rows = list[ContainerRow]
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
        """Return the summaries of the matching containers, newest first."""
        return [summarise_row(row) for row in await self.rows(filters, everything=everything)]

    async def rows(
        self, filters: Filters, *, everything: bool = False, limit: int = 0, size: bool = False
    ) -> Rows:
        """Return the rows of the matching containers, newest first.

        Raises InvalidFilter, and NoSuchContainer for `before` and `since`.
        """
        filters.check_keys(FILTERS)
        tests = await self._compile_filters(filters)
        stopped = everything or limit > 0 or "status" in filters or "exited" in filters
        found: list[Container] = []
        for container in reversed(self.registry.list()):
            if limit > 0 and len(found) == limit:
                break
            if container.succession is not None:  # proxies must not find it
                continue
            if (stopped or container.state.running) and all(test(container) for test in tests):
                found.append(container)
        sizes = await self.workers.run(self._measure_all, found) if size else {}
        images = await self.workers.run(self._resolve_image_names, found)
        links = self._collect_links()
        now_ns = gotime.now_ns()
        return [
            ContainerRow(
                container=one,
                image=image,
                names=_list_names(one, links),
                status=format_status(one.state, now_ns),
                sizes=sizes.get(one.id, (0, 0)),
                manifest=self._manifests.get(one.image_id),
            )
            for one, image in zip(found, images, strict=True)
        ]

    def _resolve_image_names(self, containers: Sequence[Container]) -> Sequence[str]:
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

    def _measure_all(self, containers: Iterable[Container]) -> dict[str, tuple[int, int]]:
        """Return the writable and the total size of each container in bytes, by id."""
        return {one.id: self.sizes(one) for one in containers}

    def _collect_links(self) -> LinkNames:
        """Collect the `/PARENT/ALIAS` names that links give to containers."""
        names: LinkNames = {}
        for parent in self.registry.linking():
            for link in parent.links:
                names.setdefault(link.container_id, []).append(f"/{parent.name}/{link.alias}")
        return names

    # --- filters ----------------------------------------------------------------------------------

    async def _compile_filters(self, filters: Filters) -> Tests:
        """Return one test for each filter key; its values are alternatives, but all labels must
        hold.
        """
        made: Tests = []
        for key in filters.values:
            values = filters.get(key)
            if key == "label":
                made.append(lambda one: filters.match_labels(one.labels))
            elif key == "annotation":
                made.append(_match_annotations(values))
            elif key == "ancestor":
                made.append(await self._match_ancestor(values))
            elif key in {"before", "since"}:
                made.append(self._match_age(key, values))
            elif key == "name":
                made.append(self._match_name(values))
            else:
                made.append(_TESTS[key](key, values))
        return made

    async def _match_ancestor(self, values: Iterable[str]) -> Test:
        """Build the filter for containers of these images or of their descendants."""
        wanted = await self.workers.run(self._find_descendants, values)
        return lambda one: one.image_id in wanted

    def _find_descendants(self, values: Iterable[str]) -> set[Digest]:
        """Return the ids of the named images and of all that were built from them. Blocks."""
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

    def _match_age(self, key: str, values: Iterable[str]) -> Test:
        """Build the filter for containers created before, or since, the named ones."""
        moments = []
        for text in values:
            other = self.registry.find(text)
            if other is None:
                raise NoSuchContainer(text)
            moments.append(other.created_ns)
        if key == "before":
            return lambda one: all(one.created_ns < moment for moment in moments)
        return lambda one: all(one.created_ns > moment for moment in moments)

    def _match_name(self, values: Iterable[str]) -> Test:
        """Build the filter for containers with a name or link alias that matches a value."""
        links = self._collect_links()
        return lambda one: any(
            _matches(values, name) or _matches(values, name[1:]) for name in _list_names(one, links)
        )


def _list_names(container: Container, links: LinkNames) -> list[str]:
    """Return the container's own name and those that links give it, sorted."""
    return sorted([f"/{container.name}", *links.get(container.id, [])])


def _match_annotations(values: tuple[str, ...]) -> Test:
    """Build the filter for containers with all of these annotations, given as labels are."""
    as_labels = Filters({"label": values})
    return lambda one: as_labels.match_labels(one.host.Annotations or {})


def _match_status(key: str, values: tuple[str, ...]) -> Test:
    """Build the filter for containers in any of these states."""
    _check_values(key, values, STATES)
    return lambda one: one.state.status in values


def _match_health(key: str, values: tuple[str, ...]) -> Test:
    """Build the filter for containers with any of these health statuses."""
    _check_values(key, values, HEALTHS)
    return lambda one: _get_health_status(one) in values


def _match_exit_code(key: str, values: tuple[str, ...]) -> Test:
    """Build the filter for containers that exited with any of these codes."""
    codes = {_parse_number(key, value) for value in values}
    return lambda one: one.state.status == "exited" and one.state.exit_code in codes


def _match_id(key: str, values: tuple[str, ...]) -> Test:
    """Build the filter for containers whose id matches any of these patterns."""
    return lambda one: _matches(values, one.id)


def _match_network(key: str, values: tuple[str, ...]) -> Test:
    """Build the filter for containers on any of these networks, by name or id prefix."""
    return lambda one: any(
        value == name or (value and attachment.network_id.startswith(value))
        for value in values
        for name, attachment in one.networks.items()
    )


def _match_volume(key: str, values: tuple[str, ...]) -> Test:
    """Build the filter for containers with a mount of this name, source or destination."""
    wanted = {value for value in values if value}
    return lambda one: any(
        wanted & {point.name, point.destination, point.source, point.asked_source}
        for point in one.mounts
    )


def _match_published(key: str, values: tuple[str, ...]) -> Test:
    """Match containers by the host's side of a published port."""
    wanted = _parse_ports(key, values)
    return lambda one: any((port.host_port, port.proto) in wanted for port in one.ports)


def _match_exposed(key: str, values: tuple[str, ...]) -> Test:
    """Build the filter for containers that expose any of these ports."""
    wanted = _parse_ports(key, values)
    return lambda one: any(port in wanted for port in ports.list_exposed(one.config, one.host))


def _match_task(key: str, values: tuple[str, ...]) -> Test:
    """Match the containers of a swarm's tasks, by their label."""
    _check_values(key, values, ("true", "false", "1", "0"))
    wanted = {value in {"true", "1"} for value in values}
    return lambda one: (TASK_LABEL in one.own_labels) in wanted


def _match_isolation(key: str, values: tuple[str, ...]) -> Test:
    """Match all containers for `default` and `process`, and none for Windows' other kinds."""
    return lambda _: bool({"default", "process"} & set(values))


_TESTS: dict[str, Callable[[str, tuple[str, ...]], Test]] = {
    "status": _match_status,
    "health": _match_health,
    "exited": _match_exit_code,
    "id": _match_id,
    "network": _match_network,
    "volume": _match_volume,
    "publish": _match_published,
    "expose": _match_exposed,
    "is-task": _match_task,
    "isolation": _match_isolation,
}


def _check_values(key: str, values: tuple[str, ...], allowed: tuple[str, ...]) -> None:
    """Raise InvalidFilter if a value of the filter `key` isn't allowed."""
    for value in values:
        if value not in allowed:
            raise InvalidFilter(key, value, choices=allowed)


def _get_health_status(container: Container) -> str:
    return container.state.health.status if container.state.health else HEALTH_NONE


def _parse_number(key: str, text: str) -> int:
    try:
        return int(text)
    except ValueError as error:
        raise InvalidFilter(key, text) from error


def _parse_ports(key: str, values: tuple[str, ...]) -> set[tuple[int, str]]:
    """Expand a filter's ports and ranges to a set of (number, protocol)."""
    found: set[tuple[int, str]] = set()
    for value in values:
        try:
            first, last, proto = ports.parse_port(value)
        except InvalidArgument as error:
            raise InvalidFilter(key, value) from error
        found.update((number, proto) for number in range(first, last + 1))
    return found


def _matches(patterns: Iterable[str], text: str) -> bool:
    """Return whether a pattern equals the text or matches it as a regular expression."""
    for pattern in patterns:
        if pattern == text:
            return True
        try:
            if re.search(pattern, text):
                return True
        except re.error:
            continue
    return False
