"""Mapping of single sign-on identities to hub accounts.

linked before        that account; it is re-enabled if it was suspended
link = name, email   an existing account, but never an administrator's: those link
                     themselves in their settings
make-accounts        a new account without a local password
[[teams]]            the provider's groups determine team membership at each sign-in
"""

import logging
import re
import time
import unicodedata
from collections.abc import Sequence

from msgspec import Struct
from sqlalchemy import Connection, delete, insert, select, update

from sampan.errors import Conflict, Unauthenticated
from sampan.hub.accounts import links, organisations, teams, users
from sampan.hub.accounts.login_tables import LDAP, outside_logins
from sampan.hub.accounts.names import InvalidField, is_email
from sampan.hub.accounts.ownership import NamespaceTaken
from sampan.hub.accounts.permissions import OrgRole
from sampan.hub.accounts.schema import access_tokens
from sampan.hub.accounts.users import Account
from sampan.hub.audit.entries import audit_action
from sampan.hub.sso.settings import LinkPolicy, TeamRule
from sampan.lib.log import fields

log = logging.getLogger(__name__)

MAX_SUBJECT_LENGTH = 255
# Latin letters that do not decompose into a base letter and an accent.
_LATIN_TRANSLITERATION = str.maketrans(
    {"æ": "ae", "œ": "oe", "þ": "th", "ø": "o", "ł": "l", "đ": "d", "ð": "d", "ħ": "h"}
    | {"\N{LATIN SMALL LETTER DOTLESS I}": "i"}
)
_SEPARATORS = re.compile(r"[^a-z0-9]+")


class Person(Struct, frozen=True):
    """An identity provider's user, identified by an immutable `subject`.

    `email` is set only if the provider verified it. `groups` are in lower case; None if unknown.
    `fallback_name` names the account if `name` has letters that account names can't have.
    """

    subject: str
    name: str
    fallback_name: str = ""
    email: str = ""
    full_name: str = ""
    groups: frozenset[str] | None = frozenset()


class AdmissionRules(Struct, frozen=True):
    """The settings that decide which account and teams a provider's person gets."""

    provider: str
    link: LinkPolicy
    make_accounts: bool
    teams: tuple[TeamRule, ...] = ()
    issuer: str = ""  # an OpenID Connect subject is unique only within its issuer


class AccountNameTaken(Unauthenticated):
    def __init__(self, name: str) -> None:
        super().__init__(
            f"another account named {name} already exists",
            hint="if it is yours, sign in with its password and link it in Settings, Signing in",
        )


class InvalidAccountName(Unauthenticated):
    def __init__(self, name: str, reason: InvalidField) -> None:
        super().__init__(f"{name or 'nothing'} is not a valid account name: {reason.message}")


def admit(
    connection: Connection, rules: AdmissionRules, person: Person, *, chosen_name: str = ""
) -> Account:
    """Return the user's account, linking or creating it (as `chosen_name`, if given) if needed.

    Also lifts a suspension and updates team memberships. Linking to LDAP removes the local
    password. Raises AccountNameTaken, InvalidAccountName, or Unauthenticated if the account is
    disabled or may not be created.
    """
    account = find_linked(connection, rules, person.subject)
    if account is None:
        account = _find_linkable(connection, rules, person)
        if account is None:
            account = _create_account(connection, rules, person, chosen_name.strip().lower())
        link_account(connection, rules, person.subject, account)
        if rules.provider == LDAP:
            users.replace_password_hash(connection, account.id, None)
    record_seen(connection, rules.provider, account)
    account = users.get(connection, account.name)
    if not account.is_active:
        raise Unauthenticated(f"the account {account.name} is disabled")
    sync_teams(connection, account, person.groups, rules.teams)
    return account


def migrate_issuer(connection: Connection, rules: AdmissionRules, previous_issuer: str) -> None:
    """Move linked logins with `previous_issuer` or no issuer to the current issuer.

    Existing links to the current issuer are unchanged. Refresh tokens of other issuers are deleted,
    because they are no longer used.
    """
    link = outside_logins.c
    current_subjects = select(link.subject).where(
        link.provider == rules.provider, link.issuer == rules.issuer
    )
    older = link.issuer.in_({"", previous_issuer} - {rules.issuer}) & link.subject.not_in(
        current_subjects
    )
    connection.execute(
        update(outside_logins)
        .where(link.provider == rules.provider, older)
        .values(issuer=rules.issuer)
    )
    others = (link.provider == rules.provider) & (link.issuer != rules.issuer)
    connection.execute(update(outside_logins).where(others).values(refresh_token=None))


def find_linked(connection: Connection, rules: AdmissionRules, subject: str) -> Account | None:
    """Return the account that is linked to the provider's person `subject`, or None."""
    condition = (
        (outside_logins.c.provider == rules.provider)
        & (outside_logins.c.issuer == rules.issuer)
        & (outside_logins.c.subject == subject[:MAX_SUBJECT_LENGTH])
    )
    account_id = connection.scalar(select(outside_logins.c.account_id).where(condition))
    return users.find_by_id(connection, account_id) if account_id else None


def link_account(
    connection: Connection, rules: AdmissionRules, subject: str, account: Account
) -> None:
    """Link the account with a subject, replacing its older link, and write an audit entry.

    Raises Conflict if the subject is linked to another account.
    """
    linked_account = find_linked(connection, rules, subject)
    if linked_account is not None and linked_account.id != account.id:
        raise Conflict(f"that SSO user is already linked to the account {linked_account.name}")
    provider = rules.provider
    unlink_account(connection, provider, account)
    connection.execute(
        insert(outside_logins).values(
            provider=provider,
            issuer=rules.issuer,
            subject=subject[:MAX_SUBJECT_LENGTH],
            account_id=account.id,
            seen_ns=time.time_ns(),
        )
    )
    audit_action(connection, "user.linked", account.name, provider=provider)


def unlink_account(connection: Connection, provider: str, account: Account) -> None:
    """Delete the account's link to the provider, if any, without an audit entry."""
    connection.execute(delete(outside_logins).filter_by(provider=provider, account_id=account.id))


def release_account(connection: Connection, account: Account) -> None:
    """Unlink an account from single sign-on, so that the next user with its name gets it.

    Revokes its access tokens, sessions and administrator status, enables the account, and writes
    audit entries. Raises Conflict if it is not linked.
    """
    condition = outside_logins.c.account_id == account.id
    deleted = connection.execute(delete(outside_logins).where(condition)).rowcount
    if not deleted:
        raise Conflict(f"{account.name} isn't linked to single sign-on")
    connection.execute(delete(access_tokens).filter_by(account_id=account.id))
    users.revoke_sessions(connection, account.id)
    users.set_flags(
        connection, account.id, is_active=True, is_admin=False if account.is_admin else None
    )
    audit_action(connection, "user.unlinked", account.name)


def record_seen(connection: Connection, provider: str, account: Account) -> None:
    """Record that the provider has just confirmed the user; clear any warning and suspension.

    An account that was disabled for another reason remains disabled.
    """
    condition = (outside_logins.c.provider == provider) & (
        outside_logins.c.account_id == account.id
    )
    was_suspended = connection.scalar(select(outside_logins.c.is_gone).where(condition))
    values = {"seen_ns": time.time_ns(), "is_gone": False, "is_warned": False}
    connection.execute(update(outside_logins).where(condition).values(values))
    if was_suspended:
        users.set_flags(connection, account.id, is_active=True)


def _find_linkable(connection: Connection, rules: AdmissionRules, person: Person) -> Account | None:
    """Find an existing account for the person: an ownerless one, or one that `link` allows.

    An ownerless account of that name always matches. Otherwise linking needs an ASCII name or a
    confirmed email address, and never selects an administrator.
    """
    account = users.find(connection, to_account_name(person.name))
    if account is not None and account.is_ownerless:
        return account
    account = None
    if rules.link == "name" and person.name.isascii():  # müller isn't muller
        account = users.find(connection, to_account_name(person.name))
    elif rules.link == "email" and person.email:
        account = users.find_by_email(connection, person.email)
        if account is not None and not links.is_confirmed(connection, account):
            account = None
    return None if account is None or account.is_admin else account


def _create_account(
    connection: Connection, rules: AdmissionRules, person: Person, chosen_name: str
) -> Account:
    """Create an account without a password for the person, with a valid email address confirmed.

    The name is `chosen_name`, or is derived from `name` or else `fallback_name`. Raises
    AccountNameTaken, InvalidAccountName, or Unauthenticated if the rules forbid new accounts.
    """
    if not rules.make_accounts:
        raise Unauthenticated(
            f"{person.name} is known to the identity provider, but has no account on this hub"
        )
    name = chosen_name or to_account_name(person.name) or to_account_name(person.fallback_name)
    email = person.email if is_email(person.email) else ""
    try:
        account = users.create(
            connection, name, password_hash=None, email=email, full_name=person.full_name
        )
    except NamespaceTaken as error:
        raise AccountNameTaken(name) from error
    except InvalidField as error:
        raise InvalidAccountName(chosen_name or person.name, error) from error
    if email:
        links.set_confirmed(connection, account)
    return account


def to_account_name(text: str) -> str:
    """Convert a name to an account name: `José.Doe@example.org` -> `jose.doe`.

    Other separators than a single "." or "_" become "-", and the result has at most 30 characters.
    Returns "" if the name has non-Latin letters.
    """
    latin = text.partition("@")[0].casefold().translate(_LATIN_TRANSLITERATION)
    parts = unicodedata.normalize("NFKD", latin)
    plain = "".join(part for part in parts if not unicodedata.combining(part))
    if any(character.isalpha() and not character.isascii() for character in plain):
        return ""
    name = _SEPARATORS.sub(lambda match: match[0] if match[0] in {".", "_"} else "-", plain)
    return name.strip("-._")[:30].rstrip("-._")


def sync_teams(
    connection: Connection,
    account: Account,
    groups: frozenset[str] | None,
    rules: Sequence[TeamRule],
) -> None:
    """Synchronize the account's membership in the mapped teams with its groups.

    Creates missing teams and organisation memberships. A plain member who leaves their last team
    also leaves the organisation. Logs and skips a missing organisation, and logs if no rule
    matches. Only logs a warning if `groups` is None.
    """
    if not rules:
        return
    if groups is None:
        log.warning(fields("teams left as they are: in too many groups", name=account.name))
        return
    desired = {rule.team for rule in rules if rule.group.lower() in groups}
    if not desired:
        group_names = ", ".join(sorted(groups)) or "none"
        log.info(fields("in none of [[teams]]", name=account.name, groups=group_names))
    for path in dict.fromkeys(rule.team for rule in rules):
        owner, _, name = path.partition("/")
        organisation = organisations.find(connection, owner)
        if organisation is None:
            log.warning(fields("no such organization", setting="[[teams]]", name=owner))
            continue
        team = teams.find(connection, organisation, name)
        role = organisations.find_role(connection, organisation.id, account.id)
        if path in desired:
            if role is None:
                organisations.set_member(connection, organisation, account, OrgRole.MEMBER)
            joined_team = team or teams.create(connection, organisation, name)
            teams.add_member(connection, organisation, joined_team, account)
        elif team is not None and teams.has_member(connection, team, account):
            teams.remove_member(connection, team, account)
            if role is OrgRole.MEMBER and not teams.list_member_teams(
                connection, organisation, account
            ):
                organisations.remove_member(connection, organisation, account)
