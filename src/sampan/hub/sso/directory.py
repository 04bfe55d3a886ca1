"""LDAP authentication and user lookup, using ldap3.

    a base        the user's entry is searched (by `bind-dn`, or anonymously), then bound with the
                  password
    a template    bound directly with the resulting DN, then read

Credentials are untrusted input. Names are escaped in filters and DNs. An empty password is never
sent, because servers treat it as an anonymous bind. After a connection failure the client backs
off, and only a few threads wait for the server at a time.
"""

import re
import ssl
import threading
import time
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, TypeVar

from msgspec import Struct

from sampan.errors import InvalidArgument, Unavailable, Unsupported
from sampan.hub.sso.identities import MAX_SUBJECT_LENGTH, Person
from sampan.hub.sso.settings import LdapSettings, split_server_url
from sampan.lib.tls import make_client_context

with warnings.catch_warnings():  # ldap3 uses older names of pyasn1's
    warnings.simplefilter("ignore", DeprecationWarning)
    try:
        import ldap3
        from ldap3.core.exceptions import LDAPException
        from ldap3.utils.conv import escape_filter_chars
        from ldap3.utils.dn import escape_rdn, parse_dn
    except ModuleNotFoundError as error:
        raise Unsupported("the LDAP library is not installed", hint="pip install ldap3") from error

T = TypeVar("T")

MAX_CONCURRENT = 4
SLOT_TIMEOUT_S = 1.0  # maximum wait for a free slot
BACKOFF_S = 15.0  # backoff after a connection failure
PAGE_SIZE = 500
LOOKUP_BATCH_SIZE = 50  # in one filter
_SIZE_LIMIT_EXCEEDED = 4  # RFC 4511: sizeLimitExceeded
# RFC 4511: noSuchObject, invalidDNSyntax, inappropriateAuthentication, invalidCredentials,
# insufficientAccessRights, unwillingToPerform
_BIND_REJECTED_CODES = frozenset({32, 34, 48, 49, 50, 53})
_ID_ATTRIBUTES = ("entryUUID", "objectGUID")  # OpenLDAP and others; Active Directory


class LdapUnavailable(Unavailable):
    def __init__(self, reason: object) -> None:
        super().__init__(f"the LDAP directory is unavailable: {reason}")


class _Tls(ldap3.Tls):  # type: ignore[misc]  # the library has no types
    """Makes ldap3 use Python's own checks of certificates and names."""

    def __init__(self, context: ssl.SSLContext) -> None:
        super().__init__()
        self._context = context

    def wrap_socket(self, connection: Any, do_handshake: bool = False) -> None:
        connection.socket = self._context.wrap_socket(
            connection.socket, server_hostname=connection.server.host
        )


class _Entry(Struct, frozen=True):
    """An LDAP entry; `values` are keyed by the attribute's name in lower case."""

    dn: str
    values: Mapping[str, list[bytes]]

    def get_values(self, attribute: str) -> list[str]:
        """Return all values of the LDAP attribute as text."""
        return [
            value.decode("utf-8", "replace") for value in self.values.get(attribute.lower(), [])
        ]

    def get_first(self, attribute: str) -> str:
        """Return the LDAP attribute's first value, or ""."""
        return next(iter(self.get_values(attribute)), "")

    @property
    def subject(self) -> str:
        """The entry's stable ID: its UUID or GUID, or else its DN."""
        if entry_uuid := self.get_first("entryUUID"):
            return entry_uuid
        guid = next(iter(self.values.get("objectguid", [])), b"")
        return guid.hex() or self.dn.lower()


class LdapDirectory:
    """A client of the directory. Blocking and thread-safe; `clock` is monotonic seconds."""

    def __init__(self, settings: LdapSettings, clock: Callable[[], float] = time.monotonic) -> None:
        """Configure the client without connecting. Raises InvalidArgument for an unreadable CA."""
        self._settings = settings
        self._clock = clock
        self._semaphore = threading.BoundedSemaphore(MAX_CONCURRENT)
        self._backoff_until_s = 0.0
        self._is_slow = False  # if set, do not wait for a slot: logins share a thread pool
        try:
            context = make_client_context(settings.ca)
        except OSError as error:
            raise InvalidArgument(f"[ldap] ca: {error}") from error
        self._scheme, host, port = split_server_url(settings.server)
        self._server = ldap3.Server(
            host,
            port,
            use_ssl=self._scheme == "ldaps",
            tls=_Tls(context),
            get_info=ldap3.NONE,
            connect_timeout=settings.timeout_s,
        )

    @property
    def can_list(self) -> bool:
        """True if people can be looked up without their own passwords."""
        return bool(self._settings.base) and bool(
            self._settings.bind_dn or not self._settings.template
        )

    def authenticate(self, name: str, password: str) -> Person | None:
        """Return the user, or None if the credentials are wrong, empty or contain NUL.

        Raises LdapUnavailable.
        """
        if not name or not password or "\0" in name + password:
            return None
        return self._run_limited(lambda: self._authenticate(name, password))

    def find(self, name: str) -> Person | None:
        """Find the user who may sign in by this name; None unless exactly one entry matches.

        Raises LdapUnavailable.
        """

        def operation() -> Person | None:
            with self._connect_as_service() as service:
                entry = self._find_entry(service, name)
                return self._make_person(service, entry, name) if entry else None

        return self._run_limited(operation)

    def find_users(self, subjects: Sequence[str]) -> list[Person]:
        """Return the users among `subjects` who may sign in.

        Searches in batches, because many servers limit the result size. Raises LdapUnavailable,
        also if the directory returns no users at all.
        """

        def operation() -> list[Person]:
            with self._connect_as_service() as service:
                entries = []
                for start in range(0, len(subjects), LOOKUP_BATCH_SIZE):
                    batch = subjects[start : start + LOOKUP_BATCH_SIZE]
                    entries += self._look_up(service, batch)
                if not entries and not self._has_any_user(service):
                    raise LdapUnavailable(
                        "the search returned no users: check base, filter and bind-dn"
                    )
                return [self._make_person(service, entry, "") for entry in entries]

        return self._run_limited(operation)

    def _look_up(self, service: Any, subjects: Sequence[str]) -> list[_Entry]:
        """Search the entries of these subjects, halving the list if the server's limit is hit.

        Drops results with other subjects. Raises LdapUnavailable if a single subject hits the
        limit.
        """
        clauses = "".join(map(_make_clause, subjects))
        entries = self._search(
            service, f"(&{self._all_users_filter}(|{clauses}))", allow_truncated=True
        )
        if service.result["result"] != _SIZE_LIMIT_EXCEEDED:
            return [entry for entry in entries if entry.subject[:MAX_SUBJECT_LENGTH] in subjects]
        if len(subjects) == 1:
            raise LdapUnavailable(service.result["description"])
        half = len(subjects) // 2
        return self._look_up(service, subjects[:half]) + self._look_up(service, subjects[half:])

    def _has_any_user(self, service: Any) -> bool:
        """Return whether the connection `service` can find at least one person."""
        service.search(self._settings.base, self._all_users_filter, size_limit=1)
        return bool(_read_entries(service.response))

    @property
    def _all_users_filter(self) -> str:
        """Return the LDAP filter that matches all people."""
        return self._settings.filter.replace("{name}", "*")

    def _authenticate(self, name: str, password: str) -> Person | None:
        """Bind as the person with the password; return the person, or None if that fails.

        With a DN template, binds directly and reads the entry as that user. Otherwise finds the
        entry as the service account first.
        """
        settings = self._settings
        if settings.template:
            dn = settings.template.replace("{name}", escape_rdn(name))
            with self._connect(dn, password) as user_connection:
                entry = (
                    self._read_user_entry(user_connection, dn, name) if user_connection else None
                )
                return self._make_person(user_connection, entry, name) if entry else None
        with self._connect_as_service() as service:
            user_entry = self._find_entry(service, name)
            if user_entry is None:
                return None
            with self._connect(user_entry.dn, password) as user_connection:
                return self._make_person(service, user_entry, name) if user_connection else None

    def _read_user_entry(self, user_connection: Any, dn: str, name: str) -> _Entry | None:
        """Read a person's entry over their own connection.

        With a search base, searches by name and may return None. Otherwise reads `dn`, falling back
        to an entry without attributes.
        """
        if self._settings.base:
            return self._find_entry(user_connection, name)
        user_connection.search(dn, "(objectClass=*)", ldap3.BASE, attributes=self._attributes)
        return next(iter(_read_entries(user_connection.response)), _Entry(dn, {}))

    def _find_entry(self, connection: Any, name: str) -> _Entry | None:
        """Return the entry that the filter finds for the name, if there is exactly one."""
        search_filter = self._settings.filter.replace("{name}", escape_filter_chars(name))
        entries = self._search(connection, search_filter)
        return entries[0] if len(entries) == 1 else None

    @property
    def _attributes(self) -> list[str]:
        """Return the names of the attributes to request for each entry."""
        settings = self._settings
        attributes = (
            settings.name_attribute,
            settings.email_attribute,
            settings.full_name_attribute,
        )
        return [*attributes, settings.groups_attribute, *_ID_ATTRIBUTES]

    def _search(
        self, connection: Any, search_filter: str, base: str = "", *, allow_truncated: bool = False
    ) -> list[_Entry]:
        """Return the entries that match `search_filter`. Raises LdapUnavailable.

        With `allow_truncated`, a result truncated by the server's size limit is accepted.
        """
        results = connection.extend.standard.paged_search(
            base or self._settings.base,
            search_filter,
            attributes=self._attributes,
            paged_size=PAGE_SIZE,
            generator=False,
        )
        if connection.result["result"] not in (
            {0, _SIZE_LIMIT_EXCEEDED} if allow_truncated else {0}
        ):
            raise LdapUnavailable(connection.result["description"])
        return _read_entries(results)

    def _make_person(self, connection: Any, entry: _Entry, name: str) -> Person:
        """Convert an entry to a Person, also searching for its groups if `groups_base` is set.

        `name` is used if the entry has no name attribute. Each group appears as its lowercase DN
        and as its short name.
        """
        settings = self._settings
        groups = set(entry.get_values(settings.groups_attribute))
        if settings.groups_base:
            username = entry.get_first(settings.name_attribute) or name
            search_filter = settings.groups_filter.replace("{dn}", escape_filter_chars(entry.dn))
            search_filter = search_filter.replace("{name}", escape_filter_chars(username))
            groups |= {
                group.dn for group in self._search(connection, search_filter, settings.groups_base)
            }
        return Person(
            subject=entry.subject,
            name=entry.get_first(settings.name_attribute) or name,
            fallback_name=entry.get_first(settings.email_attribute),
            email=entry.get_first(settings.email_attribute),
            full_name=entry.get_first(settings.full_name_attribute),
            groups=frozenset(
                group_name for group in groups for group_name in _list_group_names(group)
            ),
        )

    @contextmanager
    def _connect_as_service(self) -> Iterator[Any]:
        """Yield a connection bound as the service account. Raises LdapUnavailable if rejected."""
        with self._connect(self._settings.bind_dn, self._settings.bind_password) as service:
            if service is None:
                raise LdapUnavailable("bind-dn and bind-password were rejected")
            yield service

    @contextmanager
    def _connect(self, user: str, password: str) -> Iterator[Any]:
        """Yield a bound connection, or None if the server rejects the bind; close it afterwards.

        An empty `user` binds anonymously, and ldap:// uses STARTTLS. Raises LdapUnavailable for
        other bind failures.
        """
        connection = ldap3.Connection(
            self._server,
            user or None,
            password or None,
            authentication=ldap3.SIMPLE if user else ldap3.ANONYMOUS,
            receive_timeout=self._settings.timeout_s,
            read_only=True,
            check_names=False,
            auto_referrals=False,
        )
        try:
            connection.open(read_server_info=False)
            if self._scheme == "ldap":
                connection.start_tls(read_server_info=False)
            if connection.bind(read_server_info=False):
                yield connection
            elif connection.result["result"] in _BIND_REJECTED_CODES:
                yield None
            else:
                raise LdapUnavailable(connection.result["description"])
        finally:
            connection.unbind()
            if connection.socket is not None:  # ldap3 leaks the socket of a failed connection
                connection.socket.close()

    def _run_limited(self, operation: Callable[[], T]) -> T:
        """Run `operation` under the concurrency limit; back off after an LDAP or network error.

        Raises LdapUnavailable on failure, during the backoff, or if no slot becomes free. After
        such a timeout, calls do not wait for a slot until an operation ends.
        """
        if self._clock() < self._backoff_until_s:
            raise LdapUnavailable("a recent request got no response")
        if not self._semaphore.acquire(timeout=0 if self._is_slow else SLOT_TIMEOUT_S):
            self._is_slow = True
            raise LdapUnavailable("it is responding slowly, and other requests are waiting")
        try:
            return operation()
        except (LDAPException, OSError) as error:
            self._backoff_until_s = self._clock() + BACKOFF_S
            raise LdapUnavailable(error) from error
        finally:
            self._is_slow = False
            self._semaphore.release()


def _make_clause(subject: str) -> str:
    """Make a filter clause that finds the entry of a subject, and perhaps others.

    A UUID is matched by entryUUID, hexadecimal text by objectGUID, and a DN by its first component.
    """
    if "=" not in subject:
        if "-" in subject:
            return f"(entryUUID={escape_filter_chars(subject)})"
        return f"(objectGUID={escape_filter_chars(bytes.fromhex(subject))})"
    name, value, _ = parse_dn(subject)[0]
    segments = re.split(r"(?:\\(?:[0-9a-f]{2}|.))+", value)  # a DN escapes other characters
    return f"({name}={'*'.join(map(escape_filter_chars, segments))})"


def _read_entries(results: list[dict[str, Any]]) -> list[_Entry]:
    """Convert search results, leaving out references to other servers."""
    return [
        _Entry(
            result["dn"],
            {name.lower(): values for name, values in result["raw_attributes"].items()},
        )
        for result in results
        if result["type"] == "searchResEntry"
    ]


def _list_group_names(group: str) -> tuple[str, ...]:
    """Return a group's DN and its first component's value, in lowercase; only the name if no DN."""
    try:
        short = parse_dn(group)[0][1]
    except LDAPException:
        return (group.lower(),)
    return (group.lower(), str(short).lower())
