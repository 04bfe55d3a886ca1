"""LDAP sign-in and synchronization of accounts with the directory.

No account is disabled if the directory is unreachable or returns no users at all.
"""

import logging
from collections.abc import Sequence
from typing import Protocol

from msgspec import Struct

from sampan.errors import Unavailable
from sampan.hub.accounts.users import Account
from sampan.hub.db.engine import HubDatabase
from sampan.hub.sso import identities
from sampan.hub.sso.identities import AdmissionRules, Person
from sampan.hub.sso.suspension import apply_change, find_changes, list_linked
from sampan.lib.log import fields

log = logging.getLogger(__name__)


class DirectoryLookup(Protocol):
    """The part of directory.py that is needed here; that module loads ldap3."""

    @property
    def can_list(self) -> bool: ...

    def authenticate(self, name: str, password: str) -> Person | None: ...

    def find_users(self, subjects: Sequence[str]) -> list[Person]: ...


class LdapAuthenticator(Struct, frozen=True):
    """Implements PasswordDirectory of accounts/logins.py. Blocking and thread-safe."""

    directory: DirectoryLookup
    rules: AdmissionRules
    database: HubDatabase

    def is_responsible_for(self, account: Account | None) -> bool:
        """Return whether to try LDAP for this account.

        True for an unknown name, an LDAP account or an ownerless account; otherwise only if linking
        is enabled and the account is not an administrator.
        """
        if account is None or account.by_ldap or account.is_ownerless:
            return True
        return self.rules.link != "never" and not account.is_admin

    def authenticate(self, name: str, password: str) -> Account | None:
        """Verify the password with LDAP and return the account, or None if it is wrong.

        Creates or links the account if needed and updates its teams (`identities.admit`). Raises
        Unavailable or Unauthenticated.
        """
        person = self.directory.authenticate(name, password)
        if person is None:
            return None
        return self.database.write_now(identities.admit, self.rules, person)

    def synchronize(self) -> None:
        """Synchronize linked accounts and teams with LDAP, suspending users who were removed.

        Logs a warning and changes nothing if the directory is unavailable.
        """
        linked = self.database.read_now(list_linked, self.rules.provider)
        try:
            directory_users = self.directory.find_users(list(linked))
        except Unavailable as error:
            log.warning(fields("people not checked", reason=error.message))
            return
        by_subject = dict.fromkeys(linked) | {
            person.subject[: identities.MAX_SUBJECT_LENGTH]: person for person in directory_users
        }
        changes = self.database.read_now(find_changes, self.rules, by_subject)
        for change in changes:  # separate transactions, so other writers are not blocked
            self.database.write_now(apply_change, rules=self.rules, change=change)
