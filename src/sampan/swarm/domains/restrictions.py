"""Store the access controls that must outlast their service, so that its removal exposes nothing.

    a path's login       remains, or else a service with a shorter path would serve that path
    a domain's config    remains while other services of the stack serve the domain

Both end when the service exists again without the label, or when the owner releases them.
"""

import hashlib
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from sampan.errors import Conflict
from sampan.swarm.domains.claims import DomainClaim, list_all_claims
from sampan.swarm.model import ID_LENGTH, DomainRestriction, Service
from sampan.swarm.reconciler import ChangeGroup, Reconciler
from sampan.swarm.store.interface import Create, Remove, Store, StoreEvent, Update
from sampan.swarm.store.tables import Tables

_KEY = "restrictions"


def plan_restrictions(tables: Tables, claims: Sequence[DomainClaim]) -> list[DomainRestriction]:
    """Return the restrictions of all `claims`, and the stored ones of removed services. Pure."""
    served = {(claim.stack, claim.name) for claim in claims}
    restrictions = {
        stored.id: stored
        for stored in tables.all(DomainRestriction)
        if is_orphaned(tables, stored) and (stored.path or (stored.stack, stored.name) in served)
    }
    for claim in claims:
        current = [
            replace(_make_restriction(claim, route.path.lower()), login=route.login)
            for route in claim.routes
            if route.path and route.login is not None
        ]
        if claim.config:
            current.append(replace(_make_restriction(claim, ""), config=claim.config))
        restrictions |= {restriction.id: restriction for restriction in current}
    return list(restrictions.values())


def is_orphaned(tables: Tables, restriction: DomainRestriction) -> bool:
    return tables.find_named(Service, restriction.service) is None


def _make_restriction(claim: DomainClaim, path: str) -> DomainRestriction:
    digest = hashlib.sha256(f"{claim.stack} {claim.name}{path}".encode()).hexdigest()
    return DomainRestriction(
        id=digest[:ID_LENGTH],
        name=claim.name,
        path=path,
        stack=claim.stack,
        service=claim.spec.Name,
    )


async def release_restrictions(store: Store, location: str) -> bool:
    """Remove the restrictions of a domain or domain path; return whether there were any.

    Raises Conflict if a service still sets one.
    """
    stored = store.tables.all(DomainRestriction)
    matching = [item for item in stored if item.name + item.path == location]
    for restriction in matching:
        if not is_orphaned(store.tables, restriction):
            raise Conflict(f"service {restriction.service} still restricts {location}")
    if matching:
        await store.apply(*map(Remove, matching))
    return bool(matching)


class RestrictionKeeper(Reconciler[str]):
    """Keeps the stored restrictions equal to `plan_restrictions`."""

    def list_initial_keys(self) -> Iterable[str]:
        return (_KEY,)

    def list_affected_keys(self, event: StoreEvent) -> Iterable[str]:
        versions = [item for item in (event.old, event.item) if isinstance(item, Service)]
        is_affected = versions and (
            self.tables.count(DomainRestriction) or list_all_claims(versions)
        )
        return (_KEY,) if is_affected else ()

    def plan(self, key: str) -> Iterable[ChangeGroup]:
        stored = {item.id: item for item in self.tables.all(DomainRestriction)}
        for desired in plan_restrictions(self.tables, list_all_claims(self.tables.all(Service))):
            old = stored.pop(desired.id, None)
            if old is None:
                yield [Create(desired)]
                continue
            new = replace(old, service=desired.service, login=desired.login, config=desired.config)
            if new != old:
                yield [Update(new)]
        for obsolete in stored.values():
            yield [Remove(obsolete)]
