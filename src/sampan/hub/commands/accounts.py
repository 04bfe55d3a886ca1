"""`sampan hub user` and `sampan hub org`, and `run`, the runner of all hub subcommands.

Passwords are read from standard input or a terminal prompt, never from the command line. `user add`
creates a missing hub, so that an administrator can be added before the first start. The other
commands fail if the hub does not exist.
"""

import argparse
import getpass
import sys
import time
from functools import partial

from sqlalchemy import Connection

from sampan.errors import InvalidArgument, SampanError
from sampan.hub.accounts import (
    invitations,
    organisation_tokens,
    organisations,
    quota_settings,
    two_factor,
    users,
)
from sampan.hub.accounts.limits import make_limits
from sampan.hub.accounts.names import check_password
from sampan.hub.accounts.passwords import Passwords
from sampan.hub.accounts.permissions import OrgRole, TokenScope
from sampan.hub.automation.handover import (
    Answer,
    Automated,
    change_codes,
    change_member,
    change_rights,
)
from sampan.hub.commands.verbs import (
    Action,
    Columns,
    Show,
    add_format,
    add_verb,
    make_action,
    print_items,
    show_plainly,
)
from sampan.hub.company import people
from sampan.hub.config import (
    BadHubUsage,
    HubConfig,
    build,
    check_hub_exists,
    make_parser,
    parse_duration_s,
    parse_size,
)
from sampan.hub.db.engine import HubDatabase
from sampan.hub.tables import open_database
from sampan.lib.concurrency.workers import Workers

EXIT_USAGE = 125
NOT_A_MEMBER = "none"
LINGERING_ACCESS = (
    "a client that has just pushed or pulled keeps its access for up to five minutes\n"
)
NO_ADMINISTRATOR = "this hub has no administrator: add an account with --admin\n"
ROLES = [role.value for role in OrgRole]

NEEDED = "needed"
OPTIONAL = "optional"


def user_entry(words: list[str], show: Show = show_plainly) -> int:
    """Run `sampan hub user` and return its exit status. `show` formats listings."""
    return run(make_user_parser(show), words)


def organisation_entry(words: list[str], show: Show = show_plainly) -> int:
    """Run `sampan hub org` and return its exit status. `show` formats listings."""
    return run(make_organisation_parser(show), words)


def make_user_parser(show: Show = show_plainly) -> argparse.ArgumentParser:
    parser = make_parser("sampan hub user", "Manage the accounts of a hub")
    verbs = parser.add_subparsers(metavar="COMMAND", required=True)
    verb = partial(add_verb, verbs, named="the account")
    add = verb("add", _add_user, "create an account")
    add.add_argument("--admin", action="store_true", help="make the account an administrator")
    add.add_argument("--email", default="", metavar="ADDRESS", help="the account's email address")
    for subparser in (add, verb("passwd", _set_password, "set an account's password")):
        subparser.add_argument(
            "--password-stdin", action="store_true", help="read the password from standard input"
        )
    add_format(add_verb(verbs, "list", _list_users, "list accounts"), show)
    _add_take_over(verb("remove", _remove_user, "remove an account"))
    _add_quota_argument(verb("quota", _set_quota, "set an account's storage quota"))
    invite = add_verb(verbs, "invite", _invite, "print invitation links")
    invite.add_argument("--org", default="", metavar="NAME", help="the organisation to join")
    invite.add_argument(
        "--role", choices=ROLES, default="member", help="the role in the organisation"
    )
    invite.add_argument("--team", default="", metavar="NAME", help="the team to join")
    invite.add_argument("--public-url", metavar="URL", help="public URL of the hub")
    invite.add_argument("emails", nargs="+", metavar="E-MAIL", help="the addresses to invite")
    verb("codes-off", _turn_off_two_factor, "disable an account's two-factor authentication")
    verb(
        "unlink",
        _unlink,
        "unlink an account from single sign-on; the next SSO user with that name gets it",
    )
    return parser


def make_organisation_parser(show: Show = show_plainly) -> argparse.ArgumentParser:
    parser = make_parser("sampan hub org", "Manage the organisations of a hub")
    verbs = parser.add_subparsers(metavar="COMMAND", required=True)
    verb = partial(add_verb, verbs, named="the organisation")
    add = verb("add", _add_organisation, "create an organisation")
    add.add_argument("--owner", required=True, metavar="USER", help="its first owner")
    add_format(add_verb(verbs, "list", _list_organisations, "list organisations"), show)
    verb("remove", _remove_organisation, "remove an organisation")
    _add_quota_argument(verb("quota", _set_quota, "set an organisation's storage quota"))
    needed = verb("codes", _require_codes, "set whether members need two-factor authentication")
    needed.add_argument("needed", choices=[NEEDED, OPTIONAL], help="whether 2FA is required")
    _add_take_over(needed)
    add_flag = verb("token", _make_token, "create an organisation's access token").add_argument
    add_flag("label", metavar="DESCRIPTION", help="what will use the token")
    add_flag("--push", action="store_true", help="allow pushes (default: only pulls)")
    add_flag(
        "--ends",
        type=parse_duration_s,
        metavar="TIME",
        help="expire after, like 90d (default, or 0: never)",
    )
    add_flag("--repository", action="append", default=[], metavar="NAME",
             help="limit it to a repository, like shop or crew/shop; "
                  "* for any characters (repeatable)")  # fmt: skip
    member = verb("member", _set_member, "add or remove a member, or set their role")
    _add_take_over(member)
    member.add_argument("user", metavar="USER", help="the account")
    member.add_argument("--role", choices=[*ROLES, NOT_A_MEMBER], default="member",
                        help="the role (default member); none removes the member")  # fmt: skip
    return parser


def _add_quota_argument(verb: argparse.ArgumentParser) -> None:
    verb.add_argument(
        "quota",
        type=_parse_quota,
        metavar="SIZE",
        help="like 20g; `default`: the hub's; `unlimited`",
    )


def _add_take_over(parser: argparse.ArgumentParser) -> None:
    """Add the flag that gives webhooks and builds to the organisation instead of stopping them."""
    parser.add_argument(
        "--take-over",
        action="store_const",
        dest="automation",
        const=Answer.TAKE,
        default=Answer.LEAVE,
        help="transfer webhooks and builds that would stop to the organisation",
    )


def _invite(given: argparse.Namespace, database: HubDatabase) -> None:
    """Create an invitation for each given email address, and print its link."""
    if given.team and not given.org:
        raise BadHubUsage("--team needs --org")
    base = build(given).url

    def work(connection: Connection) -> list[str]:
        organisation = organisations.get(connection, given.org) if given.org else None
        options = {"role": given.role, "team": given.team}
        return [
            invitations.invite(connection, email, organisation, **options) for email in given.emails
        ]

    for email, secret in zip(given.emails, database.write_now(work), strict=True):
        sys.stdout.write(f"{email}\t{base}/invitation/{secret}\n")


def _parse_quota(text: str) -> int | None:
    """Parse a quota for the database: None for `default`, UNLIMITED, or a size in bytes."""
    if text == "default":
        return None
    return quota_settings.UNLIMITED if text == "unlimited" else parse_size(text)


def run(parser: argparse.ArgumentParser, words: list[str]) -> int:
    """Parse arguments, open and migrate the database, run the action; return the exit status."""
    try:
        given = parser.parse_args(words)
        database = open_database(_find_hub(build(given), given.action), Workers())
        try:
            given.action(given, database)
        finally:
            database.close()
    except BadHubUsage as error:
        sys.stderr.write(f"{error.message}\n")
        return EXIT_USAGE
    except SampanError as error:
        hint = f" ({error.hint})" if error.hint else ""
        sys.stderr.write(f"{error.message}{hint}\n")
        return 1
    return 0


def _find_hub(config: HubConfig, action: Action) -> HubConfig:
    """Return `config` if its hub exists or `action` may create it. Raises NotFound."""
    if action is not _add_user:
        check_hub_exists(config)
    elif not config.has_database():
        sys.stderr.write(f"no hub found in {config.root}: creating a new one\n")
    return config


def _read_password(given: argparse.Namespace) -> str:
    """Read and validate a password from stdin or a prompt. Raises InvalidArgument."""
    if given.password_stdin:
        text = sys.stdin.readline().rstrip("\r\n")
    elif sys.stdin.isatty():
        text = getpass.getpass("Password: ")
        if getpass.getpass("Again: ") != text:
            raise InvalidArgument("the passwords don't match")
    else:
        raise BadHubUsage("no terminal to ask for the password: use --password-stdin")
    return check_password(text, name=given.name)


def _list_users(given: argparse.Namespace, database: HubDatabase) -> None:
    accounts, _ = database.read_now(users.list_accounts, limit=10**6)
    columns: Columns = {
        "Name": ("NAME", lambda account: account.name),
        "Email": ("EMAIL", lambda account: account.email),
        "Role": ("ROLE", lambda account: "admin" if account.is_admin else "user"),
        "Status": ("STATUS", lambda account: "active" if account.is_active else "off"),
    }
    print_items(given, columns, accounts)


def _list_organisations(given: argparse.Namespace, database: HubDatabase) -> None:
    def work(connection: Connection) -> list[tuple[str, str]]:
        rows = []
        for organisation in organisations.list_organisations(connection):
            members = organisations.list_members(connection, organisation.id)
            people = ",".join(f"{member.name}={member.role}" for member in members)
            rows.append((organisation.name, people))
        return rows

    columns: Columns = {
        "Name": ("NAME", lambda row: row[0]),
        "Members": ("MEMBERS", lambda row: row[1]),
    }
    print_items(given, columns, database.read_now(work))


def _make_token(given: argparse.Namespace, database: HubDatabase) -> None:
    """Create an access token for the organisation, and print its secret value."""
    prefix = f"{given.name}/"
    paths = [prefix + name.removeprefix(prefix) for name in given.repository or ["*"]]
    limits = make_limits(paths, TokenScope.WRITE if given.push else TokenScope.READ)
    expires_ns = time.time_ns() + given.ends * 10**9 if given.ends else None

    def work(connection: Connection) -> str:
        organisation = organisations.get(connection, given.name)
        return organisation_tokens.create(
            connection, organisation, label=given.label, given=limits, expires_ns=expires_ns
        )[1]

    sys.stdout.write(f"{database.write_now(work)}\n")


def _add_user(given: argparse.Namespace, database: HubDatabase) -> None:
    hashed = Passwords().hash(_read_password(given))
    values = {"password_hash": hashed, "email": given.email, "is_admin": given.admin}
    database.write_now(users.create, given.name, **values)
    _, account_count = database.read_now(users.list_accounts, limit=1)
    if account_count == 1 and not given.admin:
        sys.stderr.write(NO_ADMINISTRATOR)
    sys.stdout.write(f"{given.name}\n")


def _set_password(given: argparse.Namespace, database: HubDatabase) -> None:
    hashed = Passwords().hash(_read_password(given))
    database.write_now(lambda c: users.set_password(c, users.get(c, given.name).id, hashed))
    sys.stderr.write(LINGERING_ACCESS)
    sys.stderr.write("access tokens keep working: revoke them if the old password has leaked\n")
    sys.stdout.write(f"{given.name}\n")


@make_action
def _turn_off_two_factor(connection: Connection, given: argparse.Namespace) -> None:
    two_factor.turn_off(connection, users.get(connection, given.name))


@make_action
def _unlink(connection: Connection, given: argparse.Namespace) -> None:
    """Detach the named account from single sign-on."""
    people.release_account(connection, users.get(connection, given.name))


@make_action
def _remove_user(connection: Connection, given: argparse.Namespace) -> None:
    """Delete the account, report stopped automation, and warn if no administrator remains."""
    change = partial(users.remove, connection, given.name)
    _print_stopped(change_rights(connection, change, given.automation, holder=given.name))
    sys.stderr.write(LINGERING_ACCESS)
    remaining, _ = users.list_accounts(connection, limit=10**6)
    if not any(account.is_admin and account.is_active for account in remaining):
        sys.stderr.write(NO_ADMINISTRATOR)
    if not remaining:
        sys.stderr.write("until then, whoever signs up first becomes its administrator\n")


@make_action
def _set_quota(connection: Connection, given: argparse.Namespace) -> None:
    owner = organisations.find(connection, given.name) or users.get(connection, given.name)
    quota_settings.set_quota(connection, owner.id, given.quota)


@make_action
def _add_organisation(connection: Connection, given: argparse.Namespace) -> None:
    organisations.create(connection, given.name, owner=users.get(connection, given.owner))


@make_action
def _remove_organisation(connection: Connection, given: argparse.Namespace) -> None:
    organisations.remove(connection, given.name)


@make_action
def _require_codes(connection: Connection, given: argparse.Namespace) -> None:
    """Set whether the organisation's members need two-factor codes."""
    organisation = organisations.get(connection, given.name)
    _print_stopped(change_codes(connection, organisation, given.needed == NEEDED, given.automation))


def _set_member(given: argparse.Namespace, database: HubDatabase) -> None:
    """Add an account to the organisation, change its role, or remove it."""

    def work(connection: Connection) -> list[Automated]:
        organisation = organisations.get(connection, given.name)
        role = None if given.role == NOT_A_MEMBER else OrgRole(given.role)
        return change_member(connection, organisation, given.user, role, given.automation)

    _print_stopped(database.write_now(work))
    if given.role == NOT_A_MEMBER:
        sys.stderr.write(LINGERING_ACCESS)
    sys.stdout.write(f"{given.user}\n")


def _print_stopped(stopped: list[Automated]) -> None:
    """Print the webhooks and automated builds that a change stopped to standard error."""
    for automation in stopped:
        sys.stderr.write(f"stopped: {automation.title} of {automation.path}\n")
