"""`domains`: list served domains and their certificates, and manage their access control."""

import sys

from sampan.cli.bcrypt import hash_password
from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.output import LIST_FORMAT
from sampan.cli.screen.fitted_tables import FittedListing
from sampan.cli.type_hints import Any
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.text.textfile import NotText, decode_text
from sampan.wire.extensions import features
from sampan.wire.extensions.domain_names import USER_NAME, normalize_login
from sampan.wire.extensions.labels import DOMAIN_LOGIN

_MAX_PASSWORD_BYTES = 72  # bcrypt ignores the rest


def _format_targets(item: dict[str, Any]) -> str:
    """Return a domain's redirect, or its `container:port` targets and any "(login)" mark."""
    if item.get("Redirect"):
        return f"redirects to {item['Redirect']}"
    targets = ", ".join(f"{target['Container']}:{target['Port']}" for target in item["Targets"])
    return f"{targets} (login)".strip() if item.get("Login") else targets


def _format_certificate(item: dict[str, Any]) -> str:
    """Return "ISSUER, until DATE", or "none yet"; "" for a row without a domain."""
    if not item["Name"]:  # a file that belongs to no domain
        return ""
    if item.get("IsUnknown"):
        return "unknown"
    return f"{item['Issuer']}, until {item['Expires'][:10]}" if item["Expires"] else "none yet"


def _format_files(item: dict[str, Any]) -> str:
    """Join the base names of the domain's files with commas."""
    return ", ".join(path.rpartition("/")[2] for path in item.get("Files", ()))


_COLUMNS: dict[str, Any] = {
    "Name": ("NAME", lambda item: item["Name"] + item.get("Path", "")),
    "Node": ("NODE", lambda item: item.get("Node", "")),
    "Target": ("TARGET", _format_targets),
    "Certificate": ("CERTIFICATE", _format_certificate),
    "Files": ("FILES", _format_files),
    "Error": ("ERROR", lambda item: item["Error"]),
}


def run_domains(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """List the served domains, then print the engine's notices, if any, to stderr.

    --quiet prints only the names. Raises EngineTooOld if the engine does not support domains.
    """
    context.client.require(features.DOMAINS, "domains")
    rows = context.client.get("/sampan/domains")
    has_nodes = any(row.get("Node") for row in rows)
    columns = tuple(column for column in _COLUMNS if has_nodes or column != "Node")
    listing = FittedListing("*formatter.domainContext", _COLUMNS, columns)
    if flags.get_bool("quiet"):
        by_name = {row["Name"] + row.get("Path", ""): row for row in rows if row["Name"]}
        context.out(listing.render(list(by_name.values()), "{{.Name}}"))
    else:
        context.out(listing.render(rows, flags.get_text("format")))
    for notice in dict.fromkeys(row["Notice"] for row in rows if row.get("Notice")):
        context.err(f"Note: {notice}.\n")


def run_password(context: Context, _flags: Flags, users: list[str]) -> None:
    """Read a password and print a basic authentication label with its bcrypt hash.

    Raises Exit for an invalid username or password.
    """
    if not USER_NAME.fullmatch(users[0]):
        raise Exit(1, "a username may contain only letters, digits and the characters _ . @ + -")
    password = _read_password()
    if not 0 < len(password.encode()) <= _MAX_PASSWORD_BYTES or not password.isprintable():
        raise Exit(1, f"a password must be one line of 1 to {_MAX_PASSWORD_BYTES} bytes")
    login = normalize_login(f"{users[0]}:{hash_password(password)}")
    context.println(f"{DOMAIN_LOGIN}={login}")


def _read_password() -> str:
    """Read a password from stdin without its final line break, or prompt twice on a terminal.

    Raises Exit on a mismatch, or if the input is not text.
    """
    if not sys.stdin.isatty():
        try:
            return decode_text(sys.stdin.buffer.read()).removesuffix("\n").removesuffix("\r")
        except NotText as error:
            raise Exit(1, f"can't read the password: {error}") from error
    from getpass import getpass

    password = getpass("Password: ")
    if getpass("Again: ") != password:
        raise Exit(1, "the passwords do not match")
    return password


def run_release(context: Context, _flags: Flags, paths: list[str]) -> None:
    """Unblock a protected path whose container was removed, and print the path.

    Raises EngineTooOld if the engine does not support that.
    """
    context.client.require(features.DOMAIN_ROUTES, "domains release")
    context.client.delete("/sampan/domains/guarded", [("path", paths[0])])
    context.println(paths[0])


DOMAINS = Command(
    run_domains,
    "[OPTIONS]",
    flags=(LIST_FORMAT, Flag("-q, --quiet", "Only display names")),
)
PASSWORD = Command(
    run_password,
    "USER",
    description="Read a password from the terminal or standard input, and print a basic auth label",
)
RELEASE = Command(run_release, "NAME/PATH")
