"""Rules for names, passwords and descriptions. Pure.

    account, organisation   2 to 30: lower-case letters and digits, inside also single - _ .
    repository              1 to 200: the registry's grammar, components separated by slashes
    team                    2 to 30: letters, digits, inside also - _

Accounts and organisations share one set of names, since both own repositories. The first path
segments of the hub's API below /v2/ are reserved, because the registry's paths begin there too.
"""

import re

from sampan.errors import InvalidArgument

RESERVED_NAMES = frozenset(
    {
        "access-tokens",
        "api_tokens",
        "auditlogs",
        "auth",
        "invites",
        "logout",
        "namespaces",
        "orgs",
        "repositories",
        "scim",
        "search",
        "user",
        "users",
    }
)
OFFICIAL_NAMESPACE = "library"  # the namespace of images without one in their name

MIN_PASSWORD_LENGTH = 8
MAX_PASSWORD_LENGTH = 256  # argon2 takes any length; a body of megabytes shouldn't reach it
MAX_DESCRIPTION_LENGTH = 100
MAX_OVERVIEW_LENGTH = 25_000

_NAMESPACE_PATTERN = re.compile(r"[a-z0-9]+(?:[-_.][a-z0-9]+)*")
_COMPONENT_REGEX = r"[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*"
_REPOSITORY_PATTERN = re.compile(rf"{_COMPONENT_REGEX}(?:/{_COMPONENT_REGEX})*")
_TEAM_PATTERN = re.compile(r"[a-zA-Z0-9]+(?:[-_][a-zA-Z0-9]+)*")
_EMAIL_PATTERN = re.compile(r"[^@\s<>\"']{1,64}@[^@\s<>\"']{1,190}")


class InvalidField(InvalidArgument):
    """An invalid value; `field` names the form's field that the message belongs to."""

    def __init__(self, field: str, message: str) -> None:
        super().__init__(message)
        self.field = field


def check_namespace(name: str) -> str:
    """Return a valid account or organisation name, even `library`.

    Raises InvalidField if the name is malformed or in RESERVED_NAMES.
    """
    if not 2 <= len(name) <= 30 or not _NAMESPACE_PATTERN.fullmatch(name):
        raise InvalidField(
            "name",
            "names have 2 to 30 lower-case letters and digits, with single - _ . between them",
        )
    if name in RESERVED_NAMES:
        raise InvalidField("name", f"the name {name} is reserved")
    return name


def check_repository(name: str) -> str:
    """Return the repository name. Raises InvalidField if it is invalid."""
    if not 1 <= len(name) <= 200 or not _REPOSITORY_PATTERN.fullmatch(name):
        raise InvalidField(
            "name", "repository names have lower-case letters and digits, with - _ . between them"
        )
    return name


def check_team(name: str) -> str:
    """Return the team name. Raises InvalidField if it is invalid."""
    if not 2 <= len(name) <= 30 or not _TEAM_PATTERN.fullmatch(name):
        raise InvalidField(
            "name", "team names have 2 to 30 letters and digits, with - _ between them"
        )
    return name


def is_email(address: str) -> bool:
    return _EMAIL_PATTERN.fullmatch(address) is not None


def check_email(address: str) -> str:
    """Return the address if it is valid or empty. Raises InvalidField."""
    if address and not is_email(address):
        raise InvalidField("email", "invalid email address")
    return address


def check_password(password: str, *, name: str = "") -> str:
    """Return the password.

    Raises InvalidField if it is too short or too long, has fewer than four distinct characters, or
    equals `name`, ignoring case.
    """
    if len(password) < MIN_PASSWORD_LENGTH:
        raise InvalidField("password", f"passwords have at least {MIN_PASSWORD_LENGTH} characters")
    if len(password) > MAX_PASSWORD_LENGTH:
        raise InvalidField("password", f"passwords have at most {MAX_PASSWORD_LENGTH} characters")
    if len(set(password)) < 4 or (name and password.lower() == name.lower()):
        raise InvalidField("password", "that password is too easy to guess")
    return password


def check_description(text: str) -> str:
    """Return the description with whitespace collapsed. Raises InvalidField if it is too long."""
    if len(text) > MAX_DESCRIPTION_LENGTH:
        raise InvalidField(
            "description", f"short descriptions have at most {MAX_DESCRIPTION_LENGTH} characters"
        )
    return " ".join(text.split())


def check_overview(text: str) -> str:
    """Return the overview with Unix line endings. Raises InvalidField if it is too long."""
    if len(text) > MAX_OVERVIEW_LENGTH:
        raise InvalidField(
            "full_description", f"overviews have at most {MAX_OVERVIEW_LENGTH} characters"
        )
    return text.replace("\r\n", "\n")
