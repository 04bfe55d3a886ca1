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
    check_deletable,
    create_namespace,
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
from sampan.hub.audit.entries import audit_action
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
        super().__init__(f"no such organization: {name}")


class TwoFactorRequired(Denied):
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
    """Create an organisation with `owner` as its first member and the hub's default visibility.

    Writes an audit entry. `full_name` is truncated to 100 characters. Raises InvalidField,
    NamespaceTaken.
    """
    namespace_id = create_namespace(connection, name, ORGANISATION)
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
    audit_action(connection, "org.create", name)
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


def require_membership(
    connection: Connection, caller: Principal, name: str, *, as_owner: bool = False
) -> tuple[Organisation, bool]:
    """Check the caller's membership; return the organisation and whether the caller owns it.

    Hub administrators count as owners and need no two-factor authentication. Raises
    OrganisationNotFound for non-members and tokens without the admin scope, Denied for non-owners
    if `as_owner` is set, and TwoFactorRequired if required two-factor authentication is missing.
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
        and not (caller.account.satisfies_two_factor or caller.is_admin)
    ):
        raise TwoFactorRequired(name)
    is_owner = role is OrgRole.OWNER or caller.is_admin
    if as_owner and not is_owner:
        raise Denied(f"only owners of {name} may do that")
    return organisation, is_owner


def list_organisations(connection: Connection) -> list[Organisation]:
    """Return all organisations, sorted by name."""
    query = _select_organisations().order_by(namespaces.c.name)
    return list_records(connection, Organisation, query)


def edit(
    connection: Connection, organisation_id: int, *, full_name: str, private_by_default: bool
) -> None:
    """Set the default visibility and the full name, and write an audit entry.

    The full name is stripped and truncated to 100 characters.
    """
    connection.execute(
        update(organisations)
        .filter_by(id=organisation_id)
        .values(full_name=full_name.strip()[:100], private_by_default=private_by_default)
    )
    audit_action(connection, "org.edit", get_namespace_name(connection, organisation_id))


def set_two_factor_required(
    connection: Connection, organisation: Organisation, required: bool, *, by: Account | None = None
) -> None:
    """Set whether members must use two-factor authentication.

    The roles of members without it are suspended. Raises TwoFactorRequired if the account `by`
    would lock itself out.
    """
    if required and by is not None and not (by.satisfies_two_factor or by.is_admin):
        raise TwoFactorRequired(organisation.name)
    condition = organisations.c.id == organisation.id
    connection.execute(update(organisations).where(condition).values(needs_codes=required))
    audit_action(connection, "org.codes", organisation.name, needed="yes" if required else "no")


def is_locked_out(connection: Connection, organisation_id: int, account: Account) -> bool:
    """Return whether the account fails the organisation's two-factor requirement."""
    if account.satisfies_two_factor:
        return False
    condition = organisations.c.id == organisation_id
    return bool(connection.scalar(select(organisations.c.needs_codes).where(condition)))


def remove(connection: Connection, name: str) -> None:
    """Delete the organisation.

    Raises OrganisationNotFound, OwnsRepositories, UsedByReplicationRule.
    """
    organisation = get(connection, name)
    check_deletable(connection, name, organisation.id)
    remove_namespace(connection, organisation.id)
    audit_action(connection, "org.delete", name)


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
    """Return the members sorted by name, each with its sorted team names in this organisation."""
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
    teams_by_account: dict[int, list[str]] = {}
    for row in connection.execute(
        select(team_members.c.account_id, teams.c.name)
        .join(teams, teams.c.id == team_members.c.team_id)
        .where(teams.c.organisation_id == organisation_id)
        .order_by(teams.c.name)
    ):
        teams_by_account.setdefault(row.account_id, []).append(row.name)
    return [
        make_record(
            OrganisationMember,
            row,
            account_id=row.id,
            role=OrgRole(row.role),
            teams=tuple(teams_by_account.get(row.id, ())),
        )
        for row in rows
    ]


def list_members_without_two_factor(connection: Connection, organisation_id: int) -> frozenset[str]:
    """Return the names of the members who can sign in with a password alone."""
    member_ids = select(organisation_members.c.account_id).filter_by(
        organisation_id=organisation_id
    )
    return frozenset(
        account.name
        for account in list_by_ids(connection, member_ids)
        if not account.satisfies_two_factor
    )


def set_member(
    connection: Connection, organisation: Organisation, account: Account, role: OrgRole
) -> None:
    """Add a member or change their role; an unchanged role writes no audit entry.

    Raises LastOwner if the only owner would be demoted.
    """
    current_role = find_role(connection, organisation.id, account.id)
    if current_role is not role:
        audit_action(
            connection, "org.member.role", organisation.name, who=account.name, role=role.value
        )
    if current_role is None:
        connection.execute(
            insert(organisation_members).values(
                organisation_id=organisation.id, account_id=account.id, role=role.value
            )
        )
        return
    if role is not OrgRole.OWNER:
        _check_not_last_owner(connection, organisation, account)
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
    _check_not_last_owner(connection, organisation, account)
    audit_action(connection, "org.member.removed", organisation.name, who=account.name)
    team_ids = select(teams.c.id).filter_by(organisation_id=organisation.id)
    connection.execute(
        delete(team_members).where(
            team_members.c.account_id == account.id, team_members.c.team_id.in_(team_ids)
        )
    )
    repository_ids = select(repositories.c.id).filter_by(namespace_id=organisation.id)
    connection.execute(
        delete(collaborators).where(
            collaborators.c.account_id == account.id,
            collaborators.c.repository_id.in_(repository_ids),
        )
    )
    connection.execute(
        delete(organisation_members).filter_by(
            organisation_id=organisation.id, account_id=account.id
        )
    )


def _check_not_last_owner(
    connection: Connection, organisation: Organisation, account: Account
) -> None:
    """Raise LastOwner if the account is the organisation's only owner."""
    if organisation.name in list_sole_ownerships(connection, account.id):
        raise LastOwner(account.name, organisation.name)
