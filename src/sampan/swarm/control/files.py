"""The API's operations on secrets and configs. Content updates are in revisions.py."""

import re
from collections.abc import Callable, Sequence
from typing import Generic, TypeVar

from msgspec.structs import replace

from sampan.swarm.agent.dependencies import list_file_ids
from sampan.swarm.control import revisions
from sampan.swarm.control.lookup import (
    check_version,
    describe_object,
    get_object,
    matches_prefix,
    remove_object,
    write,
)
from sampan.swarm.control.revisions import ContentUpdate, Item
from sampan.swarm.control.rpc_errors import RpcAlreadyExists, RpcInvalidArgument, RpcUnknown
from sampan.swarm.domains.files import list_domain_file_ids
from sampan.swarm.model import Config, Secret, Service, generate_id
from sampan.swarm.releases.history import check_not_in_history
from sampan.swarm.store.interface import Create, Store
from sampan.wire.filters import Filters
from sampan.wire.swarm import ConfigSpec, SecretSpec
from sampan.wire.swarm_views import ConfigView, Created, SecretView

Spec = TypeVar("Spec", SecretSpec, ConfigSpec)
View = TypeVar("View")
_NAME = re.compile(r"[a-zA-Z0-9]+(?:[a-zA-Z0-9-_.]*[a-zA-Z0-9])?")
MAX_NAME_LENGTH = 64
LIMIT_BYTES = {"secret": 512_000, "config": 1_024_000}  # the first size too large, as in swarmkit
FILTERS = ("id", "name", "names", "label")


class SwarmFiles(Generic[Item, Spec, View]):
    """The API's operations on secrets, or on configs."""

    def __init__(
        self,
        store: Store,
        kind: type[Item],
        make: Callable[[Spec], Item],
        view: Callable[[Item], View],
    ) -> None:
        self._store = store
        self._kind: type[Item] = kind
        self._limit_bytes = LIMIT_BYTES[kind.KIND]
        self._make: Callable[[Spec], Item] = make
        self._view: Callable[[Item], View] = view

    def list(self, filters: Filters) -> Sequence[View]:
        """Return the matching items, sorted by id; an unknown filter key is an error.

        The filters `id` and `name` match prefixes, and `names` matches exactly.
        """
        filters.check_keys(FILTERS)
        return [
            self._view(item)
            for item in sorted(self._store.tables.all(self._kind), key=lambda file: file.id)
            if matches_prefix(filters, "id", item.id)
            and matches_prefix(filters, "name", item.spec.Name)
            and filters.match_exact("names", item.spec.Name)
            and filters.match_labels(item.spec.Labels or {})
        ]

    def inspect(self, reference: str) -> View:
        """Return an item's view by id, name or id prefix. Raises ObjectMissing if there is none."""
        return self._view(self._get(reference))

    async def create(self, spec: Spec) -> Created:
        """Store a new secret or config.

        Raises InvalidArgument for an invalid name or content, RpcAlreadyExists for a duplicate
        name, and RpcUnknown if a secret driver is set, because no drivers exist.
        """
        kind_name = self._kind.KIND
        check_name(spec.Name)
        if isinstance(spec, SecretSpec) and spec.Driver is not None:
            raise RpcUnknown(f'plugin "{spec.Driver.Name}" not found')
        revisions.check_content(spec.Data, kind_name, self._limit_bytes)
        if self._store.tables.find_named(self._kind, spec.Name) is not None:
            raise RpcAlreadyExists(f"{kind_name} {spec.Name} already exists")
        item = self._make(replace(spec, Labels=spec.Labels or {}))
        await write(self._store, Create(item))
        return Created(ID=item.id)

    async def update(
        self, reference: str, version: int, spec: Spec, request: ContentUpdate | None = None
    ) -> None:
        """Replace the labels, and the content if the request allows it.

        Raises ObjectMissing, InvalidArgument, or OutOfSequence for a stale version.
        """
        item = self._get(reference)
        request = request or ContentUpdate()
        # Validate first, so that a request without a version still gets the specific error.
        revisions.check_update(item, spec, request)
        check_version(item, version)
        await revisions.update(self._store, item, spec, request, self._limit_bytes)

    async def remove(self, reference: str) -> None:
        """Remove an item. Raises RpcInvalidArgument, naming the services, while any uses it."""
        item = self._get(reference)
        specs = (service.spec for service in self._store.tables.all(Service))
        if names := sorted(
            spec.Name
            for spec in specs
            if item.id in list_file_ids(spec.TaskTemplate)
            or item.id in list_domain_file_ids(self._store.tables, spec)
        ):
            raise RpcInvalidArgument(
                f"{item.KIND} '{item.spec.Name}' is in use by the following "
                f"service{'s' if len(names) > 1 else ''}: {', '.join(names)}"
            )
        check_not_in_history(self._store.tables, item)
        await remove_object(self._store, item)

    def _get(self, reference: str) -> Item:
        """Return the item by id, name or id prefix. Raises ObjectMissing, AmbiguousReference."""
        return get_object(self._store.tables, self._kind, reference)


def check_name(name: str) -> None:
    """Raise RpcInvalidArgument unless the name is valid for a secret or config."""
    if not name:
        raise RpcInvalidArgument("name must be provided")
    if len(name) > MAX_NAME_LENGTH or _NAME.fullmatch(name) is None:
        raise RpcInvalidArgument(
            "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, "
            "and the start and end character must be [a-zA-Z0-9]"
        )


def make_secrets(store: Store) -> SwarmFiles[Secret, SecretSpec, SecretView]:
    return SwarmFiles(store, Secret, lambda spec: Secret(id=generate_id(), spec=spec), _view_secret)


def make_configs(store: Store) -> SwarmFiles[Config, ConfigSpec, ConfigView]:
    return SwarmFiles(store, Config, lambda spec: Config(id=generate_id(), spec=spec), _view_config)


def _view_secret(secret: Secret) -> SecretView:
    """Return the secret's API view, without its data."""
    return SecretView(
        **describe_object(secret),
        Spec=replace(secret.spec, Data=""),
        Editions=revisions.view_revisions(secret),
    )


def _view_config(config: Config) -> ConfigView:
    return ConfigView(
        **describe_object(config), Spec=config.spec, Editions=revisions.view_revisions(config)
    )
