"""Find the webhooks and builds that stop when people lose rights, and hand them over.

Before removing a member, disabling an account or requiring two-factor authentication, the user is
shown the webhooks and builds that run on behalf of the affected accounts (rights.py). An
organisation can take over those in its repositories, so that they continue. In another user's
repository they stop until the owner re-enables them.

Functions run in the caller's transaction.
"""

import logging
from collections.abc import Callable, Sequence
from enum import StrEnum
from functools import partial

from msgspec import Struct
from sqlalchemy import Connection, literal, null, select, union_all, update

from sampan.errors import Conflict
from sampan.hub.accounts import organisations, users
from sampan.hub.accounts.organisations import Organisation
from sampan.hub.accounts.permissions import OrgRole
from sampan.hub.accounts.schema import accounts, organisation_members, organisation_tokens
from sampan.hub.accounts.users import Account
from sampan.hub.audit.entries import audit_repository
from sampan.hub.automation.rights import can_act
from sampan.hub.automation.schema import build_sources, webhooks
from sampan.hub.db.schema import ORGANISATION, namespaces, repositories
from sampan.lib.log import fields

log = logging.getLogger(__name__)

token_columns = organisation_tokens.c


class TakeoverChoice(StrEnum):
    """The choice for webhooks and builds that a change would stop."""

    # Refuse the change with AutomationWouldStop, so that the user can choose.
    ASK = "ask"
    TAKE = "take"  # take over, so that they continue
    # Let them stop.
    LEAVE = "leave"


class AutomationEntry(Struct, frozen=True):
    """A webhook, or a source of builds (`webhook_id` None), that acts in the name of `holder`."""

    repository_id: int
    namespace: str
    repository: str
    kind: str  # the namespace's kind
    webhook_id: int | None
    name: str
    url: str
    holder: str

    @property
    def path(self) -> str:
        """Return the repository's path, `namespace/repository`."""
        return f"{self.namespace}/{self.repository}"

    @property
    def title(self) -> str:
        """Return "webhook NAME" or "automated builds", for messages."""
        return f"webhook {self.name}" if self.webhook_id else "automated builds"

    @property
    def can_be_taken(self) -> bool:
        """Return whether the repository belongs to an organisation, which can take this over."""
        return self.kind == ORGANISATION


class AutomationWouldStop(Conflict):
    """Raised to undo a change that would stop webhooks or builds, so that the user is asked."""

    def __init__(self, stopping: Sequence[AutomationEntry], tokens: Sequence[str]) -> None:
        """List what would stop, and the organisation `tokens` that the affected user created."""
        consequences = [
            f"{automation.title} of {automation.path} would stop" for automation in stopping
        ]
        consequences += [f"the access token {token} would remain valid" for token in tokens]
        super().__init__(", ".join(consequences), hint="take over what would stop, or let it stop")
        self.stopping = stopping
        self.tokens = tokens


def list_authorized(
    connection: Connection,
    *,
    namespace_id: int | None = None,
    repository_id: int | None = None,
    holder: str = "",
) -> list[AutomationEntry]:
    """Return the working webhooks and sources, filtered by namespace, repository or holder."""
    automations = list_automations(connection, namespace_id, repository_id, holder)
    return [
        automation
        for automation in automations
        if can_act(connection, automation.holder, automation.repository_id)
    ]


def list_automations(
    connection: Connection,
    namespace_id: int | None = None,
    repository_id: int | None = None,
    holder: str = "",
) -> list[AutomationEntry]:
    """Return the sources and active webhooks, also those whose holder has lost the right.

    Only the given filters apply. The result is sorted by namespace, repository and name.
    """
    hooks = select(
        webhooks.c.repository_id,
        webhooks.c.id,
        webhooks.c.name,
        webhooks.c.url,
        webhooks.c.creator.label("holder"),
    ).where(webhooks.c.is_active)
    builds = select(
        build_sources.c.repository_id,
        null(),
        literal(""),
        build_sources.c.url,
        build_sources.c.linked_by,
    )
    automated = union_all(hooks, builds).subquery()
    query = (
        select(
            automated.c.repository_id,
            namespaces.c.name,
            repositories.c.name,
            namespaces.c.kind,
            automated.c.id,
            automated.c.name,
            automated.c.url,
            automated.c.holder,
        )
        .join_from(automated, repositories, repositories.c.id == automated.c.repository_id)
        .join(namespaces, namespaces.c.id == repositories.c.namespace_id)
        .order_by(namespaces.c.name, repositories.c.name, automated.c.name)
    )
    if namespace_id is not None:
        query = query.where(namespaces.c.id == namespace_id)
    if repository_id is not None:
        query = query.where(repositories.c.id == repository_id)
    if holder:
        query = query.where(automated.c.holder == holder)
    return [AutomationEntry(*row) for row in connection.execute(query)]


def list_tokens_created_by(
    connection: Connection, creator: str, namespace_id: int | None
) -> list[str]:
    """Return the enabled tokens that `creator` made for organisations they still own.

    Each is "ORGANISATION: LABEL", sorted. The list is empty if the creator's account is disabled.
    """
    member = organisation_members.c
    person = namespaces.alias()
    query = (
        select(namespaces.c.name + ": " + token_columns.label)
        .join_from(
            organisation_tokens, namespaces, namespaces.c.id == token_columns.organisation_id
        )
        .join(organisation_members, member.organisation_id == token_columns.organisation_id)
        .join(accounts, accounts.c.id == member.account_id)
        .join(person, person.c.id == member.account_id)
        .where(token_columns.creator == creator, person.c.name == creator, token_columns.is_active)
        .where(member.role == OrgRole.OWNER, accounts.c.is_active)
    )
    if namespace_id is not None:
        query = query.where(token_columns.organisation_id == namespace_id)
    return list(connection.scalars(query.order_by(namespaces.c.name, token_columns.label)))


def change_rights(
    connection: Connection,
    change: Callable[[], object],
    choice: TakeoverChoice,
    *,
    namespace_id: int | None = None,
    holder: str = "",
) -> list[AutomationEntry]:
    """Call `change`, and return the webhooks and builds that it stops, auditing and logging each.

    With TAKE, those in an organisation's repositories are handed over to it instead. With ASK,
    raises AutomationWouldStop if anything would stop or an organisation token created by `holder`
    would outlive the holder's ownership; the caller's transaction must then roll back.
    """
    authorized = list_authorized(connection, namespace_id=namespace_id, holder=holder)
    tokens = (
        list_tokens_created_by(connection, holder, namespace_id)
        if choice is TakeoverChoice.ASK
        else []
    )
    change()
    tokens = (
        tokens if tokens and not list_tokens_created_by(connection, holder, namespace_id) else []
    )
    stopping = [
        automation
        for automation in authorized
        if not can_act(connection, automation.holder, automation.repository_id)
    ]
    if (stopping or tokens) and choice is TakeoverChoice.ASK:
        raise AutomationWouldStop(stopping, tokens)
    if choice is TakeoverChoice.TAKE:
        for automation in stopping:
            if automation.can_be_taken:
                set_holder(connection, automation, automation.namespace)
        stopping = [automation for automation in stopping if not automation.can_be_taken]
    for automation in stopping:
        audit_data = {"what": automation.title, "who": automation.holder}
        audit_repository(connection, automation.repository_id, "repo.stopped", **audit_data)
        log.warning(
            fields(
                "stopped with the rights of its holder", repository=automation.path, **audit_data
            )
        )
    return stopping


def set_holder(connection: Connection, automation: AutomationEntry, holder: str) -> None:
    """Make `holder` the account that a webhook or build source runs as, and audit the change."""
    if automation.webhook_id is None:
        condition = build_sources.c.repository_id == automation.repository_id
        connection.execute(update(build_sources).where(condition).values(linked_by=holder))
    else:
        condition = webhooks.c.id == automation.webhook_id
        connection.execute(update(webhooks).where(condition).values(creator=holder))
    audit_data = {"what": automation.title, "who": automation.holder, "to": holder}
    audit_repository(connection, automation.repository_id, "repo.taken", **audit_data)


def change_member(
    connection: Connection,
    organisation: Organisation,
    name: str,
    role: OrgRole | None,
    choice: TakeoverChoice,
) -> list[AutomationEntry]:
    """Give an account a role in the organisation, or with None remove it; see `change_rights`."""
    account = users.get(connection, name)
    change = partial(organisations.remove_member, connection, organisation, account)
    if role is not None:
        change = partial(organisations.set_member, connection, organisation, account, role)
    return change_rights(connection, change, choice, namespace_id=organisation.id, holder=name)


def change_two_factor_required(
    connection: Connection,
    organisation: Organisation,
    required: bool,
    choice: TakeoverChoice,
    *,
    by: Account | None = None,
) -> list[AutomationEntry]:
    """Set whether the organisation's members need two-factor codes; see `change_rights`."""
    change = partial(
        organisations.set_two_factor_required, connection, organisation, required, by=by
    )
    return change_rights(connection, change, choice, namespace_id=organisation.id)
