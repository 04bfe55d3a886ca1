"""`docker ps`: which containers match. How a row looks is in rows.py.

`exited` and `status` filters and a limit show stopped containers too, as Docker does.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from operator import gt, lt

from msgspec import field
from msgspec.structs import replace

from sampan.engine.containers.create import ports
from sampan.engine.containers.features import Features, hide_feature_ports
from sampan.engine.containers.kinds import PROJECT_LABEL, TASK
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import HEALTH_NONE, ROLE_STOP_FIRST, Container
from sampan.engine.containers.views.parts import format_status
from sampan.engine.containers.views.rows import ContainerRow, summarise_row
from sampan.engine.images.platforms import find_manifest
from sampan.errors import InvalidArgument, NotFound
from sampan.lib.go import gotime
from sampan.oci.digest import Digest
from sampan.store.images import ImageStore
from sampan.wire.container_views import ContainerSummary
from sampan.wire.extensions.labels import COMPOSE_PREFIX
from sampan.wire.filters import Filters, InvalidFilter
from sampan.wire.images import OciDescriptor

_FILTER_CHOICES = {
    "status": ("created", "running", "paused", "restarting", "removing", "exited", "dead"),
    "health": ("none", "starting", "healthy", "unhealthy"),
    "is-task": ("true", "false", "1", "0"),
}
# A container passes one of these filters if any of its values equals a filter value.
_FILTER_VALUES: dict[str, Callable[[Container], Iterable[object]]] = {
    "status": lambda container: [container.state.status],
    "health": lambda container: [
        container.state.health.status if container.state.health else HEALTH_NONE
    ],
    "exited": lambda container: (
        [container.state.exit_code] if container.state.status == "exited" else []
    ),
    "publish": lambda container: [(port.host_port, port.proto) for port in container.ports],
    "expose": lambda container: ports.list_exposed(container.config, container.host),
    "is-task": lambda container: ["true", "1"] if container.kind is TASK else ["false", "0"],
    "isolation": lambda _: ["default", "process"],  # the other kinds are Windows'
    "volume": lambda container: [
        text
        for point in container.mounts
        for text in (point.name, point.destination, point.source, point.requested_source)
    ],
}
FILTERS = (
    *_FILTER_VALUES,
    "ancestor",
    "annotation",
    "before",
    "id",
    "label",
    "name",
    "network",
    "since",
)

ContainerPredicate = Callable[[Container], bool]
LinkNames = dict[str, list[str]]  # by container id
Rows = list[ContainerRow]  # the lister has a method named list
Summaries = list[ContainerSummary]


class Lister(ContainerOperation, kw_only=True):
    """`sizes` returns a container's (writable layer, total) bytes; it blocks."""

    images: ImageStore
    sizes: Callable[[Container], tuple[int, int]]
    features: Features = ()
    _manifests: dict[Digest, OciDescriptor | None] = field(default_factory=dict)

    async def list(self, filters: Filters, *, include_stopped: bool = False) -> Summaries:
        """Return the summaries of the matching containers, newest first."""
        return [
            summarise_row(row)
            for row in await self.list_rows(filters, include_stopped=include_stopped)
        ]

    async def list_rows(
        self, filters: Filters, *, include_stopped: bool = False, limit: int = 0, size: bool = False
    ) -> Rows:
        """Return the rows of the matching containers, newest first.

        Stopped containers are listed with `include_stopped`, a `limit`, or a `status` or `exited`
        filter. `size` also measures disk usage. The old container of a stop-first update shows as
        restarting. Ports of features are hidden. Raises InvalidFilter, and NoSuchContainer for
        `before` and `since`.
        """
        filters.check_keys(FILTERS)
        predicates = [await self._compile_filter(key, filters) for key in filters.values]
        shows_stopped = include_stopped or limit > 0 or "status" in filters or "exited" in filters
        containers: list[Container] = []
        for stored in reversed(
            _apply_update_states(self._list_candidates(filters), self.registry.list_hidden())
        ):
            if limit > 0 and len(containers) == limit:
                break
            container = hide_feature_ports(self.features, stored)
            if (shows_stopped or container.state.running) and all(
                predicate(container) for predicate in predicates
            ):
                containers.append(container)
        sizes = (
            await self.workers.run(
                lambda: {container.id: self.sizes(container) for container in containers}
            )
            if size
            else {}
        )
        images = await self.workers.run(self._resolve_image_names, containers)
        links = self._collect_links()
        now_ns = gotime.now_ns()
        return [
            ContainerRow(
                container=container,
                image=image,
                names=_list_names(container, links),
                status=format_status(container.state, now_ns),
                sizes=sizes.get(container.id, (0, 0)),
                manifest=self._manifests.get(container.image_id),
            )
            for container, image in zip(containers, images, strict=True)
        ]

    def _list_candidates(self, filters: Filters) -> Sequence[Container]:
        """Return the visible containers; only those of one project if the filters name it."""
        for selector in filters.get("label"):
            label, _, project = selector.partition("=")
            if label == PROJECT_LABEL and project:
                members = self.registry.list_by_history_key(project)
                return [member for member in members if member.replacement is None]
        return self.registry.list()

    def _resolve_image_names(self, containers: Sequence[Container]) -> Sequence[str]:
        """Return the images' names, or ids if the name now refers to another image. Blocks.

        Also refreshes the cache of manifest descriptors.
        """
        self._manifests = {
            image_id: self._manifests.get(image_id) or find_manifest(self.images, image_id)
            for image_id in {container.image_id for container in containers}
        }
        ids_by_name: dict[str, set[Digest]] = {}
        for name in {container.image_name for container in containers}:
            try:
                ids_by_name[name] = self.images.resolve_all_platforms(name)
            except (NotFound, InvalidArgument):
                ids_by_name[name] = set()
        return [
            container.image_name
            if container.image_id in ids_by_name[container.image_name]
            else container.image_id
            for container in containers
        ]

    def _collect_links(self) -> LinkNames:
        """Collect the `/PARENT/ALIAS` names that links give to containers."""
        names: LinkNames = {}
        for parent in self.registry.list_with_links():
            for link in parent.links:
                names.setdefault(link.container_id, []).append(f"/{parent.name}/{link.alias}")
        return names

    # --- filters ----------------------------------------------------------------------------------

    async def _compile_filter(self, key: str, filters: Filters) -> ContainerPredicate:
        """Return one filter's predicate, which any value satisfies.

        For `label`, `annotation`, `before` and `since`, all values must match. Compose labels
        inherited from the image don't count. `name` and `id` take regular expressions, `network` a
        name or id prefix, and `ancestor` includes derived images. Raises InvalidFilter,
        NoSuchContainer.
        """
        values = filters.get(key)
        if key == "label":  # Compose would remove a container whose image names its project
            compose_keys = {
                text.partition("=")[0] for text in values if text.startswith(COMPOSE_PREFIX)
            }
            return lambda container: (
                filters.match_labels(container.labels)
                and (not compose_keys or compose_keys <= container.explicit_labels.keys())
            )
        if key == "annotation":
            return lambda container: filters.match_labels(container.host.Annotations or {}, key=key)
        if key == "ancestor":
            images = await self.workers.run(self._find_descendants, values)
            return lambda container: container.image_id in images
        if key in {"before", "since"}:
            timestamps_ns = [self.registry.get(text).created_ns for text in values]
            is_within = lt if key == "before" else gt
            return lambda container: all(
                is_within(container.created_ns, timestamp_ns) for timestamp_ns in timestamps_ns
            )
        if key == "name":
            links = self._collect_links()
            return lambda container: any(
                _matches(values, name) or _matches(values, name[1:])
                for name in _list_names(container, links)
            )
        if key == "id":
            return lambda container: _matches(values, container.id)
        if key == "network":  # by name, or by id prefix
            return lambda container: any(
                value == name or (value and attachment.network_id.startswith(value))
                for value in values
                for name, attachment in container.networks.items()
            )
        accepted = {parsed for value in values for parsed in _parse_value(key, value)}
        return lambda container: not accepted.isdisjoint(_FILTER_VALUES[key](container))

    def _find_descendants(self, values: Iterable[str]) -> set[Digest]:
        """Return the ids of the named images and all built from them; skip unknown names.

        Blocks.
        """
        descendants: set[Digest] = set()
        pending: list[Digest] = []
        for text in values:
            try:
                pending += self.images.resolve_all_platforms(text)
            except (NotFound, InvalidArgument):
                continue
        while pending:
            identifier = pending.pop()
            if identifier not in descendants:
                descendants.add(identifier)
                pending += [child.id for child in self.images.list_children(identifier)]
        return descendants


def _list_names(container: Container, links: LinkNames) -> list[str]:
    """Return the container's own name and those that links give it, sorted."""
    return sorted([f"/{container.name}", *links.get(container.id, [])])


def _parse_value(key: str, value: str) -> Iterable[object]:
    """Expand a value of the filter `key` to the values it matches.

    A port range gives (port, protocol) pairs, `exited` an integer, and "" nothing. Raises
    InvalidFilter.
    """
    if key in _FILTER_CHOICES and value not in _FILTER_CHOICES[key]:
        raise InvalidFilter(key, value, choices=_FILTER_CHOICES[key])
    try:
        if key in {"publish", "expose"}:
            first, last, proto = ports.parse_port(value)
            return [(number, proto) for number in range(first, last + 1)]
        if key == "exited":
            return [int(value)]
    except (InvalidArgument, ValueError) as error:
        raise InvalidFilter(key, value) from error
    return [value] if value else []


def _matches(patterns: Iterable[str], text: str) -> bool:
    """Return whether a pattern equals the text or, as a valid regular expression, occurs in it."""
    for pattern in patterns:
        if pattern == text:
            return True
        try:
            if re.search(pattern, text):
                return True
        except re.error:
            continue
    return False


def _apply_update_states(
    containers: Sequence[Container], hidden: Sequence[Container]
) -> list[Container]:
    """Show the old container of a stop-first update as restarting, or paused if the new one is.

    Returns all `containers` in order. An old container that still has a process is unchanged.
    """
    by_id = {container.id: container for container in containers}
    for new in hidden:
        old = by_id.get(new.replacement_state.other)
        if old and new.replacement_state.role == ROLE_STOP_FIRST and not old.state.pid:
            state = new.state if new.state.paused else replace(old.state, restarting=True)
            by_id[old.id] = replace(old, state=state)
    return list(by_id.values())
