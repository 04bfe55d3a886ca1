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
from sampan.hub.automation.ownership_transfer import (
    AutomationEntry,
    TakeoverChoice,
    change_member,
    change_rights,
    change_two_factor_required,
)
from sampan.hub.commands.subcommands import (
    Action,
    Columns,
    ListFormatter,
    add_format_flags,
    add_subcommand,
    format_tab_separated,
    make_action,
    print_items,
)
from sampan.hub.config import (
    BadHubUsage,
    HubConfig,
    build_config,
    check_hub_exists,
    make_parser,
    parse_duration_s,
    parse_size,
)
from sampan.hub.db.engine import HubDatabase
from sampan.hub.sso import identities
from sampan.hub.tables import open_database
from sampan.lib.concurrency.workers import Workers

EXIT_USAGE = 125
NOT_A_MEMBER = "none"
LINGERING_ACCESS_WARNING = (
    "a client that has just pushed or pulled keeps its access for up to five minutes\n"
)
NO_ADMINISTRATOR_WARNING = "this hub has no administrator: add an account with --admin\n"
ROLES = [role.value for role in OrgRole]

TWO_FACTOR_REQUIRED = "needed"
TWO_FACTOR_OPTIONAL = "optional"


def user_entry(argv: list[str], show: ListFormatter = format_tab_separated) -> int:
    """Run `sampan hub user` and return its exit status. `show` formats listings."""
    return run(make_user_parser(show), argv)


def organisation_entry(argv: list[str], show: ListFormatter = format_tab_separated) -> int:
    """Run `sampan hub org` and return its exit status. `show` formats listings."""
    return run(make_organisation_parser(show), argv)


def make_user_parser(show: ListFormatter = format_tab_separated) -> argparse.ArgumentParser:
    """Build the parser for add, passwd, list, remove, quota, invite, codes-off and unlink."""
    parser = make_parser("sampan hub user", "Manage the accounts of a hub")
    subparsers = parser.add_subparsers(metavar="COMMAND", required=True)
    add_command = partial(add_subcommand, subparsers, name_help="the account")
    add = add_command("add", _add_user, "create an account")
    add.add_argument("--admin", action="store_true", help="make the account an administrator")
    add.add_argument("--email", default="", metavar="ADDRESS", help="the account's email address")
    for subparser in (add, add_command("passwd", _set_password, "set an account's password")):
        subparser.add_argument(
            "--password-stdin", action="store_true", help="read the password from standard input"
        )
    add_format_flags(add_subcommand(subparsers, "list", _list_users, "list accounts"), show)
    _add_take_over_flag(add_command("remove", _remove_user, "remove an account"))
    _add_quota_argument(add_command("quota", _set_quota, "set an account's storage quota"))
    invite = add_subcommand(subparsers, "invite", _invite, "print invitation links")
    invite.add_argument("--org", default="", metavar="NAME", help="the organization to join")
    invite.add_argument(
        "--role", choices=ROLES, default="member", help="the role in the organization"
    )
    invite.add_argument("--team", default="", metavar="NAME", help="the team to join")
    invite.add_argument("--public-url", metavar="URL", help="public URL of the hub")
    invite.add_argument("emails", nargs="+", metavar="E-MAIL", help="the addresses to invite")
    add_command("codes-off", _disable_two_factor, "disable an account's two-factor authentication")
    add_command(
        "unlink",
        _unlink,
        "unlink an account from single sign-on; the next SSO user with that name gets it",
    )
    return parser


def make_organisation_parser(show: ListFormatter = format_tab_separated) -> argparse.ArgumentParser:
    """Build the parser for add, list, remove, quota, codes, token and member."""
    parser = make_parser("sampan hub org", "Manage the organizations of a hub")
    subparsers = parser.add_subparsers(metavar="COMMAND", required=True)
    add_command = partial(add_subcommand, subparsers, name_help="the organization")
    add = add_command("add", _add_organisation, "create an organization")
    add.add_argument("--owner", required=True, metavar="USER", help="its first owner")
    add_format_flags(
        add_subcommand(subparsers, "list", _list_organisations, "list organizations"), show
    )
    add_command("remove", _remove_organisation, "remove an organization")
    _add_quota_argument(add_command("quota", _set_quota, "set an organization's storage quota"))
    two_factor_parser = add_command(
        "codes", _set_two_factor_required, "set whether members need two-factor authentication"
    )
    two_factor_parser.add_argument(
        "needed", choices=[TWO_FACTOR_REQUIRED, TWO_FACTOR_OPTIONAL], help="whether 2FA is required"
    )
    _add_take_over_flag(two_factor_parser)
    add_flag = add_command(
        "token", _create_token, "create an organization's access token"
    ).add_argument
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
    member = add_command("member", _set_member, "add or remove a member, or set their role")
    _add_take_over_flag(member)
    member.add_argument("user", metavar="USER", help="the account")
    member.add_argument("--role", choices=[*ROLES, NOT_A_MEMBER], default="member",
                        help="the role (default member); none removes the member")  # fmt: skip
    return parser


def _add_quota_argument(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "quota",
        type=_parse_quota,
        metavar="SIZE",
        help="like 20g; `default`: the hub's; `unlimited`",
    )


def _add_take_over_flag(parser: argparse.ArgumentParser) -> None:
    """Add --take-over, which sets `automation` to TakeoverChoice.TAKE instead of LEAVE."""
    parser.add_argument(
        "--take-over",
        action="store_const",
        dest="automation",
        const=TakeoverChoice.TAKE,
        default=TakeoverChoice.LEAVE,
        help="transfer webhooks and builds that would stop to the organization",
    )


def _invite(args: argparse.Namespace, database: HubDatabase) -> None:
    """Create an invitation for each address and print the address, a tab and the link.

    Sends no email. Raises BadHubUsage for --team without --org.
    """
    if args.team and not args.org:
        raise BadHubUsage("--team needs --org")
    base_url = build_config(args).url

    def create_invitations(connection: Connection) -> list[str]:
        organisation = organisations.get(connection, args.org) if args.org else None
        options = {"role": args.role, "team": args.team}
        return [
            invitations.invite(connection, email, organisation, **options) for email in args.emails
        ]

    for email, secret in zip(args.emails, database.write_now(create_invitations), strict=True):
        sys.stdout.write(f"{email}\t{base_url}/invitation/{secret}\n")


def _parse_quota(text: str) -> int | None:
    """Parse a quota for the database: None for `default`, UNLIMITED, or a size in bytes.

    Raises ArgumentTypeError for an invalid size.
    """
    if text == "default":
        return None
    return quota_settings.UNLIMITED if text == "unlimited" else parse_size(text)


def run(parser: argparse.ArgumentParser, argv: list[str]) -> int:
    """Parse arguments, open and migrate the database, run the action; return the exit status.

    Errors are printed to stderr: bad usage returns 125, and any other SampanError 1. Only `user
    add` may create a missing hub.
    """
    try:
        args = parser.parse_args(argv)
        database = open_database(_require_hub(build_config(args), args.action), Workers())
        try:
            args.action(args, database)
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


def _require_hub(config: HubConfig, action: Action) -> HubConfig:
    """Return `config` if its hub exists or `action` is `user add`.

    Raises NotFound. If `user add` is about to create the hub, prints a notice to stderr.
    """
    if action is not _add_user:
        check_hub_exists(config)
    elif not config.has_database():
        sys.stderr.write(f"no hub found in {config.root}: creating a new one\n")
    return config


def _read_password(args: argparse.Namespace) -> str:
    """Read one line with --password-stdin, or else prompt twice, and validate the password.

    Raises BadHubUsage without a terminal, and InvalidArgument for a mismatch or an invalid
    password.
    """
    if args.password_stdin:
        text = sys.stdin.readline().rstrip("\r\n")
    elif sys.stdin.isatty():
        text = getpass.getpass("Password: ")
        if getpass.getpass("Again: ") != text:
            raise InvalidArgument("the passwords don't match")
    else:
        raise BadHubUsage("no terminal to ask for the password: use --password-stdin")
    return check_password(text, name=args.name)


def _list_users(args: argparse.Namespace, database: HubDatabase) -> None:
    """Print all accounts with name, email, role (admin or user) and status (active or off)."""
    accounts, _ = database.read_now(users.list_accounts, limit=10**6)
    columns: Columns = {
        "Name": ("NAME", lambda account: account.name),
        "Email": ("EMAIL", lambda account: account.email),
        "Role": ("ROLE", lambda account: "admin" if account.is_admin else "user"),
        "Status": ("STATUS", lambda account: "active" if account.is_active else "off"),
    }
    print_items(args, columns, accounts)


def _list_organisations(args: argparse.Namespace, database: HubDatabase) -> None:
    """Print all organisations, each with its members as "name=role,..."."""

    def load_rows(connection: Connection) -> list[tuple[str, str]]:
        rows = []
        for organisation in organisations.list_organisations(connection):
            members = organisations.list_members(connection, organisation.id)
            member_text = ",".join(f"{member.name}={member.role}" for member in members)
            rows.append((organisation.name, member_text))
        return rows

    columns: Columns = {
        "Name": ("NAME", lambda row: row[0]),
        "Members": ("MEMBERS", lambda row: row[1]),
    }
    print_items(args, columns, database.read_now(load_rows))


def _create_token(args: argparse.Namespace, database: HubDatabase) -> None:
    """Create an access token for the organisation, and print its secret value.

    By default, it can only pull, covers all the organisation's repositories and never expires.
    """
    prefix = f"{args.name}/"
    paths = [prefix + name.removeprefix(prefix) for name in args.repository or ["*"]]
    limits = make_limits(paths, TokenScope.WRITE if args.push else TokenScope.READ)
    expires_ns = time.time_ns() + args.ends * 10**9 if args.ends else None

    def create(connection: Connection) -> str:
        organisation = organisations.get(connection, args.name)
        return organisation_tokens.create(
            connection, organisation, label=args.label, token_limits=limits, expires_ns=expires_ns
        )[1]

    sys.stdout.write(f"{database.write_now(create)}\n")


def _add_user(args: argparse.Namespace, database: HubDatabase) -> None:
    """Read a password, create the account and print its name.

    Warns on stderr if it is the only account and is not an administrator.
    """
    password_hash = Passwords().hash(_read_password(args))
    values = {"password_hash": password_hash, "email": args.email, "is_admin": args.admin}
    database.write_now(users.create, args.name, **values)
    _, account_count = database.read_now(users.list_accounts, limit=1)
    if account_count == 1 and not args.admin:
        sys.stderr.write(NO_ADMINISTRATOR_WARNING)
    sys.stdout.write(f"{args.name}\n")


def _set_password(args: argparse.Namespace, database: HubDatabase) -> None:
    """Set the password, revoke the account's sessions, and print its name.

    Warns on stderr that registry tokens and access tokens keep working.
    """
    password_hash = Passwords().hash(_read_password(args))
    database.write_now(
        lambda connection: users.set_password(
            connection, users.get(connection, args.name).id, password_hash
        )
    )
    sys.stderr.write(LINGERING_ACCESS_WARNING)
    sys.stderr.write("access tokens keep working: revoke them if the old password has leaked\n")
    sys.stdout.write(f"{args.name}\n")


@make_action
def _disable_two_factor(connection: Connection, args: argparse.Namespace) -> None:
    """Disable the named account's two-factor authentication and revoke its sessions."""
    two_factor.disable(connection, users.get(connection, args.name))


@make_action
def _unlink(connection: Connection, args: argparse.Namespace) -> None:
    """Detach the named account from single sign-on."""
    identities.release_account(connection, users.get(connection, args.name))


@make_action
def _remove_user(connection: Connection, args: argparse.Namespace) -> None:
    """Delete the account, and report stopped automation on stderr.

    Also warns that registry tokens keep working briefly, and if no active administrator or no
    account remains.
    """
    change = partial(users.remove, connection, args.name)
    _print_stopped(change_rights(connection, change, args.automation, holder=args.name))
    sys.stderr.write(LINGERING_ACCESS_WARNING)
    remaining, _ = users.list_accounts(connection, limit=10**6)
    if not any(account.is_admin and account.is_active for account in remaining):
        sys.stderr.write(NO_ADMINISTRATOR_WARNING)
    if not remaining:
        sys.stderr.write("until then, whoever signs up first becomes its administrator\n")


@make_action
def _set_quota(connection: Connection, args: argparse.Namespace) -> None:
    """Set the storage quota of the named organisation or account. Raises UserNotFound."""
    owner = organisations.find(connection, args.name) or users.get(connection, args.name)
    quota_settings.set_quota(connection, owner.id, args.quota)


@make_action
def _add_organisation(connection: Connection, args: argparse.Namespace) -> None:
    organisations.create(connection, args.name, owner=users.get(connection, args.owner))


@make_action
def _remove_organisation(connection: Connection, args: argparse.Namespace) -> None:
    organisations.remove(connection, args.name)


@make_action
def _set_two_factor_required(connection: Connection, args: argparse.Namespace) -> None:
    """Set whether members need two-factor codes, and report stopped automation on stderr."""
    organisation = organisations.get(connection, args.name)
    _print_stopped(
        change_two_factor_required(
            connection, organisation, args.needed == TWO_FACTOR_REQUIRED, args.automation
        )
    )


def _set_member(args: argparse.Namespace, database: HubDatabase) -> None:
    """Add an account to the organisation, change its role, or remove it; print the user's name.

    Reports stopped automation on stderr, and after a removal warns that access lingers briefly.
    """

    def apply_change(connection: Connection) -> list[AutomationEntry]:
        organisation = organisations.get(connection, args.name)
        role = None if args.role == NOT_A_MEMBER else OrgRole(args.role)
        return change_member(connection, organisation, args.user, role, args.automation)

    _print_stopped(database.write_now(apply_change))
    if args.role == NOT_A_MEMBER:
        sys.stderr.write(LINGERING_ACCESS_WARNING)
    sys.stdout.write(f"{args.user}\n")


def _print_stopped(stopped: list[AutomationEntry]) -> None:
    """Print the webhooks and automated builds that a change stopped to standard error."""
    for automation in stopped:
        sys.stderr.write(f"stopped: {automation.title} of {automation.path}\n")
