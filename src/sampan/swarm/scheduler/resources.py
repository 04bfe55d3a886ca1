"""CPU, memory and generic resources: what nodes have, and what tasks reserve.

Generic resources are counted by kind. A node may have them as a number (`ssd=3`) or as named units
(`gpu=a`, `gpu=b`). Tasks always request a number, and are assigned specific units.
"""

from collections.abc import Iterable, Mapping
from typing import Self

from msgspec import Struct, field

from sampan.swarm.model import Task
from sampan.wire.services import DiscreteResource, GenericResource, NamedResource, ResourceAmounts

NamedResourceKey = tuple[str, str]  # kind and name


class ResourceCounts(Struct):
    """The resources that a node has free, or that a task reserves."""

    nano_cpus: int = 0
    memory_bytes: int = 0
    generic_counts: dict[str, int] = field(default_factory=dict)

    @classmethod
    def from_spec(cls, spec: ResourceAmounts | None) -> Self:
        """Return the spec's amounts, each named resource counting as 1; all zero for None."""
        if spec is None:
            return cls()
        kinds: dict[str, int] = {}
        for resource in spec.GenericResources or ():
            if named := resource.NamedResourceSpec:
                kinds[named.Kind] = kinds.get(named.Kind, 0) + 1
            if discrete := resource.DiscreteResourceSpec:
                kinds[discrete.Kind] = kinds.get(discrete.Kind, 0) + discrete.Value
        return cls(spec.NanoCPUs, spec.MemoryBytes, kinds)

    @classmethod
    def from_task(cls, task: Task) -> Self:
        """Return the task's reservations; limits don't count."""
        requirements = task.spec.Resources
        return cls.from_spec(requirements.Reservations if requirements else None)

    def covers(self, requested: Self) -> bool:
        """Return whether there is enough of each resource in `requested`."""
        return (
            (not requested.nano_cpus or requested.nano_cpus <= self.nano_cpus)
            and (not requested.memory_bytes or requested.memory_bytes <= self.memory_bytes)
            and all(
                count <= self.generic_counts.get(kind, 0)
                for kind, count in requested.generic_counts.items()
            )
        )

    def subtract(self, requested: Self, times: int = 1) -> None:
        """Subtract the requested resources in place; with `times` -1, add them back."""
        self.nano_cpus -= times * requested.nano_cpus
        self.memory_bytes -= times * requested.memory_bytes
        for kind, count in requested.generic_counts.items():
            self.generic_counts[kind] = self.generic_counts.get(kind, 0) - times * count


def list_named_resources(resources: Iterable[GenericResource] | None) -> list[NamedResourceKey]:
    """Return the (kind, name) pairs of the named generic resources, such as single GPUs."""
    named_resources = (resource.NamedResourceSpec for resource in resources or ())
    return [(named.Kind, named.Value) for named in named_resources if named is not None]


def assign_resources(
    requested: Mapping[str, int],
    available: Iterable[NamedResourceKey],
    in_use: Iterable[NamedResourceKey],
) -> tuple[GenericResource, ...]:
    """Choose a task's generic resources among those not `in_use`; there must be enough.

    A kind without named units in `available` is assigned as a discrete count.
    """
    units = list(available)
    used = set(in_use)
    assigned: list[GenericResource] = []
    for kind, count in requested.items():
        named = [unit for unit in units if unit[0] == kind]
        if not named:
            assigned.append(
                GenericResource(DiscreteResourceSpec=DiscreteResource(Kind=kind, Value=count))
            )
            continue
        for _, name in [unit for unit in named if unit not in used][:count]:
            assigned.append(GenericResource(NamedResourceSpec=NamedResource(Kind=kind, Value=name)))
    return tuple(assigned)
