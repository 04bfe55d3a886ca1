"""`sampan hub logins`: test each server in logins.toml, without changing anything."""

import argparse
import asyncio
import sys
from collections.abc import Sequence

from sampan.errors import InvalidArgument
from sampan.hub.accounts.login_tables import LDAP
from sampan.hub.commands import accounts
from sampan.hub.commands.verbs import set_action
from sampan.hub.company.people import SUBJECT_MOST
from sampan.hub.company.settings import Ldap, LoginSettings, Mail, Oidc, TeamRule
from sampan.hub.company.suspension import list_linked, read_mapped_teams
from sampan.hub.config import add_logins_flag, build, make_parser
from sampan.hub.db.engine import HubDatabase
from sampan.hub.mail.messages import Letter


def logins_entry(words: list[str]) -> int:
    """Run `sampan hub logins` and return its exit status."""
    return accounts.run(make_logins_parser(), words)


def make_logins_parser() -> argparse.ArgumentParser:
    """Build the parser of `sampan hub logins`, which tests the mail, OIDC and LDAP servers."""
    parser = make_parser("sampan hub logins", "Test a hub's SMTP, OIDC and LDAP settings")
    set_action(parser, _try_all)
    add_logins_flag(parser)
    parser.add_argument(
        "--mail-to", default="", metavar="ADDRESS", help="send a test email to this address"
    )
    parser.add_argument("--person", default="", metavar="NAME", help="look up a user in LDAP")
    return parser


def _try_all(given: argparse.Namespace, database: HubDatabase) -> None:
    """Test each configured server, and raise the first failure."""
    settings: LoginSettings = build(given).login_settings
    if not (settings.mail or settings.oidc or settings.ldap):
        raise InvalidArgument("logins.toml is missing or empty")
    if settings.mail:
        _try_mail(settings.mail, given.mail_to)
    if settings.oidc:
        _try_oidc(settings.oidc)
    if settings.ldap:
        _try_ldap(settings.ldap, given.person, database)
    if settings.teams:
        _show_teams(settings.teams, database)


def _say(what: str, text: str) -> None:
    """Print `label: text` and flush."""
    sys.stdout.write(f"{what}: {text}\n")
    sys.stdout.flush()


def _try_mail(settings: Mail, to: str) -> None:
    """Send a test email to `to`, if it is given, and print the result."""
    from sampan.hub.mail.outbox import send_now

    if not to:
        _say("mail", "not tested: use --mail-to ADDRESS to send a test email")
        return
    send_now(settings, Letter(to, "Test email from Sampan Hub", "It works.\n"))
    _say("mail", f"{settings.server} accepted an email to {to}")


def _try_oidc(settings: Oidc) -> None:
    """Check that the issuer is an OpenID provider, and print the result."""
    from sampan.hub.company.oidc import OidcProvider

    unused = asyncio.run(OidcProvider(settings).list_unused_scopes())
    _say("oidc", f"{settings.issuer} is a provider")
    if "offline_access" in unused:
        _say(
            "oidc",
            "with the scope offline_access, access tokens remain valid without a new sign-in",
        )


def _try_ldap(settings: Ldap, name: str, database: HubDatabase) -> None:
    """Print how many linked accounts the directory still has, and the entry of `name`, if any."""
    from sampan.hub.company.directory import LdapDirectory

    directory = LdapDirectory(settings)
    if not directory.can_list:
        _say("ldap", "not tested: looking up users requires base and bind-dn")
        return
    linked = database.read_now(list_linked, LDAP)
    there = {person.subject[:SUBJECT_MOST] for person in directory.find_people(list(linked))}
    _say("ldap", f"{settings.server} has {len(there)} of the {len(linked)} people with accounts")
    if gone := sorted(name for subject, name in linked.items() if subject not in there):
        _say("no longer in the directory", ", ".join(gone))
    if not name:
        return
    person = directory.find(name)
    if person is None:
        raise InvalidArgument(f"{name} was not found: check base, filter and name-attribute")
    _say(person.name, f"{person.full_name}, email {person.email or 'none'}")
    _say("groups", ", ".join(sorted(person.groups or ())) or "none")


def _show_teams(rules: Sequence[TeamRule], database: HubDatabase) -> None:
    """Print how many people each mapped team has, which shows rules that match nobody."""
    there, members = database.read_now(read_mapped_teams, rules)
    for rule in rules:
        held = sum(rule.team in theirs for theirs in members.values())
        said = f"{held} people" if held else "nobody (the log shows each user's groups at sign-in)"
        if rule.team not in there:
            said = "there is no such organisation"
        _say(rule.team, f"group {rule.group}: {said}")
