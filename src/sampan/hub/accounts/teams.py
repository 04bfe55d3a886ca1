"""Teams of an organisation, and the roles that teams and collaborators have on repositories."""

from typing import Any

from msgspec import Struct
from sqlalchemy import Connection, Select, delete, func, insert, select, update

from sampan.errors import AlreadyExists, Conflict, NotFound
from sampan.hub.accounts.names import check_team
from sampan.hub.accounts.organisations import MemberNotFound, Organisation, find_role
from sampan.hub.accounts.permissions import Role
from sampan.hub.accounts.schema import accounts, collaborators, team_members, team_roles, teams
from sampan.hub.accounts.users import Account
from sampan.hub.audit.entries import audit_action, audit_repository
from sampan.hub.db.rows import find_record, get_namespace_name, has_rows, list_records
from sampan.hub.db.schema import namespaces, repositories


class Team(Struct, frozen=True):
    id: int
    organisation_id: int
    name: str
    description: str
    # The number of members.
    members: int


class RepositoryRole(Struct, frozen=True):
    """A collaborator's or a team's role on one repository."""

    name: str
    role: Role


class TeamExists(AlreadyExists):
    def __init__(self, name: str) -> None:
        super().__init__(f"the team {name} already exists")


def _select_teams(organisation_id: int) -> Select[Any]:
    """Select the organisation's teams, each with its member count as `members`."""
    members = select(func.count()).where(team_members.c.team_id == teams.c.id).scalar_subquery()
    return select(teams, members.label("members")).where(teams.c.organisation_id == organisation_id)


def create(
    connection: Connection, organisation: Organisation, name: str, description: str = ""
) -> Team:
    """Create a team and write an audit entry.

    Raises InvalidField, TeamExists. The description is stripped and truncated to 255 characters.
    """
    check_team(name)
    if find(connection, organisation, name):
        raise TeamExists(name)
    connection.execute(
        insert(teams).values(
            organisation_id=organisation.id, name=name, description=description.strip()[:255]
        )
    )
    audit_action(connection, "org.team.create", organisation.name, team=name)
    return get(connection, organisation, name)


def find(connection: Connection, organisation: Organisation, name: str) -> Team | None:
    return find_record(connection, Team, _select_teams(organisation.id).where(teams.c.name == name))


def get(connection: Connection, organisation: Organisation, name: str) -> Team:
    """Return the organisation's team. Raises NotFound."""
    team = find(connection, organisation, name)
    if team is None:
        raise NotFound(f"no such team: {name}")
    return team


def list_teams(connection: Connection, organisation_id: int) -> list[Team]:
    """Return the organisation's teams, sorted by name."""
    return list_records(connection, Team, _select_teams(organisation_id).order_by(teams.c.name))


def edit(connection: Connection, team: Team, *, name: str, description: str) -> None:
    """Set the team's name and description, without an audit entry.

    Raises InvalidField, TeamExists. The description is stripped and truncated to 255 characters.
    """
    check_team(name)
    same_name = _select_teams(team.organisation_id).where(teams.c.name == name)
    if has_rows(connection, same_name.where(teams.c.id != team.id)):
        raise TeamExists(name)
    connection.execute(
        update(teams).filter_by(id=team.id).values(name=name, description=description.strip()[:255])
    )


def remove(connection: Connection, team: Team) -> None:
    """Delete the team with its memberships and roles, and write an audit entry."""
    owner = get_namespace_name(connection, team.organisation_id)
    audit_action(connection, "org.team.delete", owner, team=team.name)
    connection.execute(delete(teams).filter_by(id=team.id))


def list_members(connection: Connection, team: Team) -> list[tuple[str, str, str]]:
    """Return the name, full name and email address of each member, sorted by name."""
    rows = connection.execute(
        select(namespaces.c.name, accounts.c.full_name, accounts.c.email)
        .join(accounts, accounts.c.id == namespaces.c.id)
        .join(team_members, team_members.c.account_id == accounts.c.id)
        .where(team_members.c.team_id == team.id)
        .order_by(namespaces.c.name)
    )
    return [(row.name, row.full_name, row.email) for row in rows]


def has_member(connection: Connection, team: Team, account: Account) -> bool:
    condition = (team_members.c.team_id == team.id) & (team_members.c.account_id == account.id)
    return has_rows(connection, select(team_members.c.team_id).where(condition))


def list_member_teams(
    connection: Connection, organisation: Organisation, account: Account
) -> list[str]:
    """Return the names of the account's teams in the organisation."""
    rows = connection.execute(
        select(teams.c.name)
        .join(team_members, team_members.c.team_id == teams.c.id)
        .where(teams.c.organisation_id == organisation.id, team_members.c.account_id == account.id)
    )
    return [row.name for row in rows]


def add_member(
    connection: Connection, organisation: Organisation, team: Team, account: Account
) -> None:
    """Add an organisation member to a team, and write an audit entry.

    Does nothing if the account is already in the team. Raises MemberNotFound.
    """
    if find_role(connection, organisation.id, account.id) is None:
        raise MemberNotFound(account.name, organisation.name)
    if not has_member(connection, team, account):
        connection.execute(insert(team_members).values(team_id=team.id, account_id=account.id))
        action = "org.team.member.add"
        audit_action(connection, action, organisation.name, who=account.name, team=team.name)


def remove_member(connection: Connection, team: Team, account: Account) -> None:
    """Remove the account from the team and write an audit entry. Raises MemberNotFound."""
    result = connection.execute(
        delete(team_members).filter_by(team_id=team.id, account_id=account.id)
    )
    if result.rowcount == 0:
        raise MemberNotFound(account.name, team.name)
    owner = get_namespace_name(connection, team.organisation_id)
    audit_action(connection, "org.team.member.remove", owner, who=account.name, team=team.name)


def list_roles_of_team(connection: Connection, team: Team) -> list[RepositoryRole]:
    """List the team's role on each repository, sorted by the repository's name."""
    rows = connection.execute(
        select(repositories.c.name, team_roles.c.role)
        .join(repositories, repositories.c.id == team_roles.c.repository_id)
        .where(team_roles.c.team_id == team.id)
        .order_by(repositories.c.name)
    )
    return [RepositoryRole(row.name, Role(row.role)) for row in rows]


def list_team_roles(connection: Connection, repository_id: int) -> list[RepositoryRole]:
    """List each team's role on the repository, sorted by the team's name."""
    rows = connection.execute(
        select(teams.c.name, team_roles.c.role)
        .join(teams, teams.c.id == team_roles.c.team_id)
        .where(team_roles.c.repository_id == repository_id)
        .order_by(teams.c.name)
    )
    return [RepositoryRole(row.name, Role(row.role)) for row in rows]


def list_collaborators(connection: Connection, repository_id: int) -> list[RepositoryRole]:
    """List each collaborator's role on the repository, sorted by account name."""
    rows = connection.execute(
        select(namespaces.c.name, collaborators.c.role)
        .join(namespaces, namespaces.c.id == collaborators.c.account_id)
        .where(collaborators.c.repository_id == repository_id)
        .order_by(namespaces.c.name)
    )
    return [RepositoryRole(row.name, Role(row.role)) for row in rows]


def set_team_role(
    connection: Connection, repository_id: int, team: Team, role: Role | None
) -> None:
    """Set the team's role on a repository (None removes it), and write an audit entry."""
    audit_data = {"who": f"the team {team.name}", "role": role.value if role else "none"}
    audit_repository(connection, repository_id, "repo.collaborator", **audit_data)
    connection.execute(delete(team_roles).filter_by(repository_id=repository_id, team_id=team.id))
    if role is not None:
        connection.execute(
            insert(team_roles).values(repository_id=repository_id, team_id=team.id, role=role.value)
        )


def set_collaborator(
    connection: Connection, repository_id: int, account: Account, role: Role | None
) -> None:
    """Set the account's role on a repository (None removes it), and write an audit entry.

    Raises Conflict if the account owns the repository.
    """
    owner_id = connection.execute(
        select(repositories.c.namespace_id).filter_by(id=repository_id)
    ).scalar_one()
    if owner_id == account.id:
        raise Conflict(f"{account.name} owns the repository")
    audit_data = {"who": account.name, "role": role.value if role else "none"}
    audit_repository(connection, repository_id, "repo.collaborator", **audit_data)
    condition = (collaborators.c.repository_id == repository_id) & (
        collaborators.c.account_id == account.id
    )
    connection.execute(delete(collaborators).where(condition))
    if role is not None:
        connection.execute(
            insert(collaborators).values(
                repository_id=repository_id, account_id=account.id, role=role.value
            )
        )
