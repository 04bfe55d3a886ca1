"""CPU, memory and generic resources: what nodes have, and what tasks reserve.

Generic resources are counted by kind. A node may have them as a number (`ssd=3`) or as named units
(`gpu=a`, `gpu=b`). Tasks always request a number, and are assigned specific units.
"""

from collections.abc import Iterable, Mapping
from typing import Self

from msgspec import Struct, field

from sampan.swarm.model import Task
from sampan.wire.services import DiscreteResource, GenericResource, NamedResource, ResourceAmounts

Piece = tuple[str, str]  # kind and name


class Amounts(Struct):
    """The resources that a node has free, or that a task reserves."""

    nano_cpus: int = 0
    memory_bytes: int = 0
    kinds: dict[str, int] = field(default_factory=dict)

    @classmethod
    def of(cls, asked: ResourceAmounts | None) -> Self:
        if asked is None:
            return cls()
        kinds: dict[str, int] = {}
        for resource in asked.GenericResources or ():
            if named := resource.NamedResourceSpec:
                kinds[named.Kind] = kinds.get(named.Kind, 0) + 1
            if counted := resource.DiscreteResourceSpec:
                kinds[counted.Kind] = kinds.get(counted.Kind, 0) + counted.Value
        return cls(asked.NanoCPUs, asked.MemoryBytes, kinds)

    @classmethod
    def of_task(cls, task: Task) -> Self:
        """Return the task's reservations; limits don't count."""
        asked = task.spec.Resources
        return cls.of(asked.Reservations if asked else None)

    def covers(self, wanted: Self) -> bool:
        """Return whether there is enough of each resource in `requested`."""
        return (
            (not wanted.nano_cpus or wanted.nano_cpus <= self.nano_cpus)
            and (not wanted.memory_bytes or wanted.memory_bytes <= self.memory_bytes)
            and all(count <= self.kinds.get(kind, 0) for kind, count in wanted.kinds.items())
        )

    def take(self, wanted: Self, times: int = 1) -> None:
        """Subtract the requested resources in place; with `times` -1, add them back."""
        self.nano_cpus -= times * wanted.nano_cpus
        self.memory_bytes -= times * wanted.memory_bytes
        for kind, count in wanted.kinds.items():
            self.kinds[kind] = self.kinds.get(kind, 0) - times * count


def list_pieces(resources: Iterable[GenericResource] | None) -> list[Piece]:
    """Return the (kind, name) pairs of the named generic resources, such as single GPUs."""
    named_resources = (resource.NamedResourceSpec for resource in resources or ())
    return [(named.Kind, named.Value) for named in named_resources if named is not None]


def assign_resources(
    wanted: Mapping[str, int], has: Iterable[Piece], taken: Iterable[Piece]
) -> tuple[GenericResource, ...]:
    """Choose a task's generic resources among those not `in_use`; there must be enough."""
    pieces = list(has)
    gone = set(taken)
    given: list[GenericResource] = []
    for kind, count in wanted.items():
        named = [piece for piece in pieces if piece[0] == kind]
        if not named:
            given.append(
                GenericResource(DiscreteResourceSpec=DiscreteResource(Kind=kind, Value=count))
            )
            continue
        for _, name in [piece for piece in named if piece not in gone][:count]:
            given.append(GenericResource(NamedResourceSpec=NamedResource(Kind=kind, Value=name)))
    return tuple(given)
