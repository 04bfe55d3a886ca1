"""Login settings: the mail server, the OpenID Connect provider and the LDAP directory.

    ROOT/logins.toml, or what --logins names     tables [mail], [oidc], [ldap], [[teams]]

Read once when the hub starts. Unknown keys are rejected. To read a secret from a separate file,
append `-file` to the setting's name.
"""

import tomllib
from pathlib import Path
from typing import Literal
from urllib.parse import urlsplit

import msgspec

from sampan.errors import InvalidArgument

LOGINS_FILE = "logins.toml"
DEFAULT_PORTS = {
    "smtp": 587,
    "smtps": 465,
    "smtp-plain": 25,
    "ldap": 389,
    "ldaps": 636,
    "ldap-plain": 389,
}


class InvalidLoginSettings(InvalidArgument):
    def __init__(self, path: Path, reason: object) -> None:
        super().__init__(f"{path}: {reason}")


class _Table(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename="kebab"):
    pass


class MailSettings(_Table, frozen=True, kw_only=True):
    """`server`: smtp:// (STARTTLS), smtps:// (TLS) or smtp-plain:// (neither)."""

    server: str
    sender: str = msgspec.field(name="from")
    user: str = ""
    password: str = ""
    password_file: str = ""
    ca: str = ""  # PEM file; defaults to the system CAs


LinkPolicy = Literal["name", "email", "never"]  # how a user is matched to an existing account


class OidcSettings(_Table, frozen=True, kw_only=True):
    issuer: str
    former_issuer: str = ""  # the same provider's address before it moved
    client_id: str
    client_secret: str = ""
    client_secret_file: str = ""
    title: str = "company account"  # on the button: "Sign in with ..."
    scopes: tuple[str, ...] = ("openid", "profile", "email")
    name_claim: str = "preferred_username"
    groups_claim: str = "groups"
    link: LinkPolicy = "never"
    make_accounts: bool = True
    again_days: int = 30  # suspend account and tokens after this long without a sign-in; 0: never
    ca: str = ""


class LdapSettings(_Table, frozen=True, kw_only=True):
    """`server`: ldap:// (STARTTLS), ldaps:// (TLS) or ldap-plain:// (neither)."""

    server: str
    base: str = ""
    filter: str = "(uid={name})"
    template: str = ""  # the DN itself: uid={name},ou=people,dc=example,dc=org
    bind_dn: str = ""
    bind_password: str = ""
    bind_password_file: str = ""
    name_attribute: str = "uid"
    email_attribute: str = "mail"
    full_name_attribute: str = "cn"
    groups_attribute: str = "memberOf"
    groups_base: str = ""  # where groups list their members, if people have no such attribute
    groups_filter: str = "(|(member={dn})(uniqueMember={dn})(memberUid={name}))"
    link: LinkPolicy = "never"
    make_accounts: bool = True
    check_minutes: int = 15  # interval between checks for removed users
    again_days: int = 30  # suspend after this many days without a sign-in, if there is no bind-dn
    ca: str = ""
    timeout_s: int = msgspec.field(default=5, name="timeout")  # for each network operation


class TeamRule(_Table, frozen=True, kw_only=True):
    """Puts the people in `group` into `team` (ORGANISATION/TEAM)."""

    group: str
    team: str


class LoginSettings(_Table, frozen=True, kw_only=True):
    mail: MailSettings | None = None
    oidc: OidcSettings | None = None
    ldap: LdapSettings | None = None
    teams: tuple[TeamRule, ...] = ()


def load_login_settings(path: Path, *, must_exist: bool = True) -> LoginSettings:
    """Read and check the file, and load the secrets that it keeps in other files.

    Without `must_exist`, a missing file gives empty settings. Raises InvalidLoginSettings, naming
    the file and the error.
    """
    try:
        text = path.read_bytes().decode("utf-8-sig")
    except FileNotFoundError:
        if must_exist:
            raise InvalidLoginSettings(path, "there is no such file") from None
        return LoginSettings()
    except (OSError, UnicodeDecodeError) as error:
        raise InvalidLoginSettings(path, error) from error
    try:
        settings = msgspec.convert(tomllib.loads(text), LoginSettings)
        _check(settings)
        return _read_secrets(settings, path)
    except (tomllib.TOMLDecodeError, msgspec.ValidationError, InvalidArgument) as error:
        raise InvalidLoginSettings(path, error) from error


def _check(settings: LoginSettings) -> None:
    """Raise InvalidArgument for an invalid server, sender, LDAP setup, issuer, scope or team."""
    if settings.mail:
        _check_server(settings.mail.server, "mail", ("smtp", "smtps", "smtp-plain"))
        if "@" not in settings.mail.sender:
            raise InvalidArgument("[mail] from: an email address is required")
    if settings.ldap:
        _check_ldap(settings.ldap)
    if settings.oidc:
        issuer = urlsplit(settings.oidc.issuer)
        if issuer.scheme not in {"http", "https"} or not issuer.hostname:
            raise InvalidArgument("[oidc] issuer: an http or https address is needed")
        if "openid" not in settings.oidc.scopes:
            raise InvalidArgument("[oidc] scopes: openid is needed")
    for rule in settings.teams:
        if not all(rule.team.partition("/")):
            raise InvalidArgument(f"[[teams]] team: {rule.team!r} isn't ORGANISATION/TEAM")


def _check_server(url: str, table: str, schemes: tuple[str, ...]) -> None:
    """Raise InvalidArgument unless `url` has one of the `schemes`, a host and no path."""
    parts = urlsplit(url)
    if parts.scheme not in schemes or not parts.hostname or parts.path.strip("/"):
        forms = ", ".join(f"{scheme}://HOST[:PORT]" for scheme in schemes)
        raise InvalidArgument(f"[{table}] server: {url!r} isn't one of {forms}")


def _check_ldap(ldap: LdapSettings) -> None:
    """Raise InvalidArgument unless the server is valid and one of `base` and `template` is set.

    The template, or else the filter, must contain `{name}`.
    """
    _check_server(ldap.server, "ldap", ("ldap", "ldaps", "ldap-plain"))
    if bool(ldap.base) == bool(ldap.template):
        raise InvalidArgument("[ldap] specify a search base or a DN template")
    setting = "template" if ldap.template else "filter"
    if "{name}" not in getattr(ldap, setting):
        raise InvalidArgument(
            f"[ldap] {setting}: the placeholder {{name}} for the username is missing"
        )


def split_server_url(url: str) -> tuple[str, str, int]:
    """Return scheme, host and port of a server's checked URL; the port defaults by scheme."""
    parts = urlsplit(url)
    return parts.scheme, parts.hostname or "", parts.port or DEFAULT_PORTS[parts.scheme]


def _read_secrets(settings: LoginSettings, path: Path) -> LoginSettings:
    """Load the secrets stored in files; relative paths start at the directory of `path`.

    A file overrides the inline secret, and its surrounding newlines are removed. Raises
    InvalidArgument if it is unreadable.
    """
    changes = {}
    for table, name in (("mail", "password"), ("oidc", "client_secret"), ("ldap", "bind_password")):
        section = getattr(settings, table)
        file = getattr(section, f"{name}_file") if section else ""
        if file:
            try:
                secret = (path.parent / file).read_text("utf-8-sig").strip("\r\n")
            except (OSError, UnicodeDecodeError) as error:
                raise InvalidArgument(f"[{table}] {name}_file: {error}") from error
            changes[table] = msgspec.structs.replace(section, **{name: secret})
    return msgspec.structs.replace(settings, **changes)
