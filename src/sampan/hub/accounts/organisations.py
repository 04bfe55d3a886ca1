"""Organisations, their members and teams. Functions run in the caller's transaction.

    organisation --< members (owner, editor, member)
                 `-< teams --< members, roles on the organisation's repositories

Every change writes an audit entry. An organisation always has an owner; removing a member also
removes the member from its teams. `library` is the organisation of the images without a namespace
in their name; only an administrator can create it.
"""

from typing import Any

from msgspec import Struct
from sqlalchemy import Connection, Select, delete, insert, select, update

from sampan.errors import Denied, NotFound
from sampan.hub.accounts.ownership import (
    LastOwner,
    check_empty,
    claim_name,
    list_sole_ownerships,
    remove_namespace,
    select_is_private,
)
from sampan.hub.accounts.permissions import OrgRole, TokenScope
from sampan.hub.accounts.schema import (
    accounts,
    collaborators,
    organisation_members,
    organisations,
    team_members,
    teams,
)
from sampan.hub.accounts.users import Account, Principal, list_by_ids
from sampan.hub.audit.entries import note
from sampan.hub.db.rows import find_record, get_namespace_name, list_records, make_record
from sampan.hub.db.schema import ORGANISATION, namespaces, repositories


class Organisation(Struct, frozen=True):
    id: int
    name: str
    full_name: str
    private_by_default: bool
    created_ns: int
    needs_codes: bool = False  # members must use two-factor authentication


class OrganisationMember(Struct, frozen=True):
    account_id: int
    name: str
    full_name: str
    email: str
    role: OrgRole
    teams: tuple[str, ...] = ()


class OrganisationNotFound(NotFound):
    def __init__(self, name: str) -> None:
        super().__init__(f"no such organisation: {name}")


class CodesNeeded(Denied):
    def __init__(self, organisation: str) -> None:
        super().__init__(
            f"{organisation} requires two-factor authentication",
            hint="set it up in Settings, Signing in",
        )


class MemberNotFound(NotFound):
    def __init__(self, name: str, organisation: str) -> None:
        super().__init__(f"{name} is not a member of {organisation}")


def _select_organisations() -> Select[Any]:
    return select(organisations, namespaces.c.name, namespaces.c.created_ns).join(
        namespaces, namespaces.c.id == organisations.c.id
    )


def create(
    connection: Connection, name: str, *, owner: Account, full_name: str = ""
) -> Organisation:
    """Create an organisation with `owner` as its first member. Raises BadName, NamespaceTaken."""
    namespace_id = claim_name(connection, name, ORGANISATION)
    connection.execute(
        insert(organisations).values(
            id=namespace_id, full_name=full_name[:100], private_by_default=select_is_private()
        )
    )
    connection.execute(
        insert(organisation_members).values(
            organisation_id=namespace_id, account_id=owner.id, role=OrgRole.OWNER.value
        )
    )
    note(connection, "org.create", name)
    return get(connection, name)


def find(connection: Connection, name: str) -> Organisation | None:
    query = _select_organisations().where(namespaces.c.name == name)
    return find_record(connection, Organisation, query)


def get(connection: Connection, name: str) -> Organisation:
    """Return the organisation. Raises OrganisationNotFound."""
    organisation = find(connection, name)
    if organisation is None:
        raise OrganisationNotFound(name)
    return organisation


def enter(
    connection: Connection, caller: Principal, name: str, *, as_owner: bool = False
) -> tuple[Organisation, bool]:
    """Check the caller's membership; return the organisation and whether the caller owns it.

    Hub administrators count as owners. Raises OrganisationNotFound for non-members and tokens
    without the admin scope, Denied for non-owners if `as_owner` is set, and CodesNeeded if required
    two-factor authentication is missing.
    """
    organisation = get(connection, name)
    role = None
    if caller.account is not None and caller.scope in (None, TokenScope.ADMIN):
        role = find_role(connection, organisation.id, caller.account.id)
    if role is None and not caller.is_admin:
        raise OrganisationNotFound(name)
    if (
        organisation.needs_codes
        and caller.account
        and not (caller.account.is_guarded or caller.is_admin)
    ):
        raise CodesNeeded(name)
    owns = role is OrgRole.OWNER or caller.is_admin
    if as_owner and not owns:
        raise Denied(f"only owners of {name} may do that")
    return organisation, owns


def list_organisations(connection: Connection) -> list[Organisation]:
    query = _select_organisations().order_by(namespaces.c.name)
    return list_records(connection, Organisation, query)


def edit(
    connection: Connection, organisation_id: int, *, full_name: str, private_by_default: bool
) -> None:
    connection.execute(
        update(organisations)
        .filter_by(id=organisation_id)
        .values(full_name=full_name.strip()[:100], private_by_default=private_by_default)
    )
    note(connection, "org.edit", get_namespace_name(connection, organisation_id))


def require_codes(
    connection: Connection, organisation: Organisation, needed: bool, *, by: Account | None = None
) -> None:
    """Set whether members must use two-factor authentication.

    The roles of members without it are suspended. Raises CodesNeeded if the account `by` would lock
    itself out.
    """
    if needed and by is not None and not (by.is_guarded or by.is_admin):
        raise CodesNeeded(organisation.name)
    mine = organisations.c.id == organisation.id
    connection.execute(update(organisations).where(mine).values(needs_codes=needed))
    note(connection, "org.codes", organisation.name, needed="yes" if needed else "no")


def is_shut_out(connection: Connection, organisation_id: int, account: Account) -> bool:
    """Return whether the account fails the organisation's two-factor requirement."""
    if account.is_guarded:
        return False
    mine = organisations.c.id == organisation_id
    return bool(connection.scalar(select(organisations.c.needs_codes).where(mine)))


def remove(connection: Connection, name: str) -> None:
    """Delete the organisation. Raises OrganisationNotFound, OwnsRepositories, NamedByCopy."""
    organisation = get(connection, name)
    check_empty(connection, name, organisation.id)
    remove_namespace(connection, organisation.id)
    note(connection, "org.delete", name)


def list_for_account(connection: Connection, account_id: int) -> list[tuple[Organisation, OrgRole]]:
    """Return the account's organisations, sorted by name, each with its role there."""
    rows = connection.execute(
        _select_organisations()
        .add_columns(organisation_members.c.role)
        .join(organisation_members, organisation_members.c.organisation_id == organisations.c.id)
        .where(organisation_members.c.account_id == account_id)
        .order_by(namespaces.c.name)
    )
    return [(make_record(Organisation, row), OrgRole(row.role)) for row in rows]


def find_role(connection: Connection, organisation_id: int, account_id: int) -> OrgRole | None:
    role = connection.scalar(
        select(organisation_members.c.role).filter_by(
            organisation_id=organisation_id, account_id=account_id
        )
    )
    return OrgRole(role) if role else None


def list_members(connection: Connection, organisation_id: int) -> list[OrganisationMember]:
    rows = connection.execute(
        select(
            accounts.c.id,
            namespaces.c.name,
            accounts.c.full_name,
            accounts.c.email,
            organisation_members.c.role,
        )
        .join(accounts, accounts.c.id == organisation_members.c.account_id)
        .join(namespaces, namespaces.c.id == accounts.c.id)
        .where(organisation_members.c.organisation_id == organisation_id)
        .order_by(namespaces.c.name)
    ).all()
    theirs: dict[int, list[str]] = {}
    for row in connection.execute(
        select(team_members.c.account_id, teams.c.name)
        .join(teams, teams.c.id == team_members.c.team_id)
        .where(teams.c.organisation_id == organisation_id)
        .order_by(teams.c.name)
    ):
        theirs.setdefault(row.account_id, []).append(row.name)
    return [
        make_record(
            OrganisationMember,
            row,
            account_id=row.id,
            role=OrgRole(row.role),
            teams=tuple(theirs.get(row.id, ())),
        )
        for row in rows
    ]


def list_unguarded(connection: Connection, organisation_id: int) -> frozenset[str]:
    """Return the names of the members who can sign in with a password alone."""
    theirs = select(organisation_members.c.account_id).filter_by(organisation_id=organisation_id)
    return frozenset(
        account.name for account in list_by_ids(connection, theirs) if not account.is_guarded
    )


def set_member(
    connection: Connection, organisation: Organisation, account: Account, role: OrgRole
) -> None:
    """Add a member or change their role. Raises LastOwner."""
    known = find_role(connection, organisation.id, account.id)
    if known is not role:
        note(connection, "org.member.role", organisation.name, who=account.name, role=role.value)
    if known is None:
        connection.execute(
            insert(organisation_members).values(
                organisation_id=organisation.id, account_id=account.id, role=role.value
            )
        )
        return
    if role is not OrgRole.OWNER:
        _keep_an_owner(connection, organisation, account)
    connection.execute(
        update(organisation_members)
        .filter_by(organisation_id=organisation.id, account_id=account.id)
        .values(role=role.value)
    )


def remove_member(connection: Connection, organisation: Organisation, account: Account) -> None:
    """Remove a member from the organisation, its teams and its repositories' collaborators.

    Raises MemberNotFound or LastOwner.
    """
    if find_role(connection, organisation.id, account.id) is None:
        raise MemberNotFound(account.name, organisation.name)
    _keep_an_owner(connection, organisation, account)
    note(connection, "org.member.removed", organisation.name, who=account.name)
    own_teams = select(teams.c.id).filter_by(organisation_id=organisation.id)
    connection.execute(
        delete(team_members).where(
            team_members.c.account_id == account.id, team_members.c.team_id.in_(own_teams)
        )
    )
    owned = select(repositories.c.id).filter_by(namespace_id=organisation.id)
    connection.execute(
        delete(collaborators).where(
            collaborators.c.account_id == account.id, collaborators.c.repository_id.in_(owned)
        )
    )
    connection.execute(
        delete(organisation_members).filter_by(
            organisation_id=organisation.id, account_id=account.id
        )
    )


def _keep_an_owner(connection: Connection, organisation: Organisation, account: Account) -> None:
    """Raise LastOwner if the account is the organisation's only owner."""
    if organisation.name in list_sole_ownerships(connection, account.id):
        raise LastOwner(account.name, organisation.name)
