"""`sampan hub logins`: test each server in logins.toml, without changing anything."""

import argparse
import asyncio
import sys
from collections.abc import Sequence

from sampan.errors import InvalidArgument
from sampan.hub.accounts.login_tables import LDAP
from sampan.hub.commands import accounts
from sampan.hub.commands.subcommands import set_action
from sampan.hub.config import add_logins_flag, build_config, make_parser
from sampan.hub.db.engine import HubDatabase
from sampan.hub.mail.messages import Email
from sampan.hub.sso.identities import MAX_SUBJECT_LENGTH
from sampan.hub.sso.settings import (
    LdapSettings,
    LoginSettings,
    MailSettings,
    OidcSettings,
    TeamRule,
)
from sampan.hub.sso.suspension import list_linked, read_mapped_teams


def logins_entry(argv: list[str]) -> int:
    """Run `sampan hub logins` and return its exit status."""
    return accounts.run(make_logins_parser(), argv)


def make_logins_parser() -> argparse.ArgumentParser:
    """Build the parser of `sampan hub logins`, which tests the mail, OIDC and LDAP servers."""
    parser = make_parser("sampan hub logins", "Test a hub's SMTP, OIDC and LDAP settings")
    set_action(parser, _test_all)
    add_logins_flag(parser)
    parser.add_argument(
        "--mail-to", default="", metavar="ADDRESS", help="send a test email to this address"
    )
    parser.add_argument("--person", default="", metavar="NAME", help="look up a user in LDAP")
    return parser


def _test_all(args: argparse.Namespace, database: HubDatabase) -> None:
    """Test the configured mail, OIDC and LDAP servers, then print the team mappings.

    Raises the first failure, or InvalidArgument if no server is configured.
    """
    settings: LoginSettings = build_config(args).login_settings
    if not (settings.mail or settings.oidc or settings.ldap):
        raise InvalidArgument("logins.toml is missing or empty")
    if settings.mail:
        _test_mail(settings.mail, args.mail_to)
    if settings.oidc:
        _test_oidc(settings.oidc)
    if settings.ldap:
        _test_ldap(settings.ldap, args.person, database)
    if settings.teams:
        _print_teams(settings.teams, database)


def _print_result(label: str, text: str) -> None:
    """Print `label: text` and flush."""
    sys.stdout.write(f"{label}: {text}\n")
    sys.stdout.flush()


def _test_mail(settings: MailSettings, to: str) -> None:
    """Send a test email to `to` and print the result; print "not tested" if `to` is empty."""
    from sampan.hub.mail.outbox import send_now

    if not to:
        _print_result("mail", "not tested: use --mail-to ADDRESS to send a test email")
        return
    send_now(settings, Email(to, "Test email from Sampan Hub", "It works.\n"))
    _print_result("mail", f"{settings.server} accepted an email to {to}")


def _test_oidc(settings: OidcSettings) -> None:
    """Check that the issuer is an OpenID provider, and print the result.

    Also prints a hint if the provider offers `offline_access` and the hub does not request it.
    """
    from sampan.hub.sso.oidc import OidcProvider

    unused = asyncio.run(OidcProvider(settings).list_unused_scopes())
    _print_result("oidc", f"{settings.issuer} is a provider")
    if "offline_access" in unused:
        _print_result(
            "oidc",
            "with the scope offline_access, access tokens remain valid without a new sign-in",
        )


def _test_ldap(settings: LdapSettings, name: str, database: HubDatabase) -> None:
    """Print how many linked accounts the directory still has, and name the missing ones.

    With `name`, also prints that person's details and groups, or raises InvalidArgument if not
    found. Prints only "not tested" if the settings do not allow lookups.
    """
    from sampan.hub.sso.directory import LdapDirectory

    directory = LdapDirectory(settings)
    if not directory.can_list:
        _print_result("ldap", "not tested: looking up users requires base and bind-dn")
        return
    linked = database.read_now(list_linked, LDAP)
    subjects = {
        person.subject[:MAX_SUBJECT_LENGTH] for person in directory.find_users(list(linked))
    }
    _print_result(
        "ldap", f"{settings.server} has {len(subjects)} of the {len(linked)} people with accounts"
    )
    if missing := sorted(name for subject, name in linked.items() if subject not in subjects):
        _print_result("no longer in the directory", ", ".join(missing))
    if not name:
        return
    person = directory.find(name)
    if person is None:
        raise InvalidArgument(f"{name} was not found: check base, filter and name-attribute")
    _print_result(person.name, f"{person.full_name}, email {person.email or 'none'}")
    _print_result("groups", ", ".join(sorted(person.groups or ())) or "none")


def _print_teams(rules: Sequence[TeamRule], database: HubDatabase) -> None:
    """Print each rule's team with its number of people, "nobody", or "no such organisation"."""
    mapped, members = database.read_now(read_mapped_teams, rules)
    for rule in rules:
        member_count = sum(rule.team in account_teams for account_teams in members.values())
        summary = (
            f"{member_count} people"
            if member_count
            else "nobody (the log shows each user's groups at sign-in)"
        )
        if rule.team not in mapped:
            summary = "there is no such organization"
        _print_result(rule.team, f"group {rule.group}: {summary}")
