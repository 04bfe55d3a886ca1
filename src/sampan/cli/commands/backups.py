"""`backup`, its subcommands, and `restore`. The engine runs the operations on its own host."""

import binascii
import os
import sys
import time
from contextlib import suppress
from pathlib import Path

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.human import format_date, format_next_run, format_size, parse_seconds
from sampan.cli.output import LIST_FORMAT, Columns
from sampan.cli.screen.fitted_tables import FittedListing, format_fitted_table
from sampan.cli.screen.line_width import fit_width
from sampan.cli.terminal import get_size
from sampan.cli.type_hints import Any
from sampan.client.errors import ConnectFailed
from sampan.errors import SampanError
from sampan.lib.jsontext import encode
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.text.textfile import NotText, decode_text
from sampan.lib.units import NANOS
from sampan.wire.extensions.features import BACKUP_FILES, BACKUP_SELECTION, BACKUPS, STORED_RESTORES
from sampan.wire.recorder.time_parsing import parse_period_end_s

_REMOTE_SCHEMES = ("sftp:", "s3:", "rest:", "b2:", "azure:", "gs:")
_CREDENTIAL_ENV_PREFIXES = ("AWS_", "B2_", "AZURE_", "GOOGLE_", "RESTIC_REST_", "RESTIC_CACERT")
_STORED_SETTINGS = ("schedule", "timezone", "keep", "max-pause", "max-dump", "webhook")
_FEATURE_BY_FLAG = {
    **dict.fromkeys(("include", "exclude", "max-dump", "dry-run", "project"), BACKUP_SELECTION),
    **dict.fromkeys(("swarm", "unguarded"), BACKUP_FILES),
}
_RESTORE_OPTIONS = (
    "from",
    "key-file",
    "backup",
    "as",
    "project",
    "replace",
    "dump",
    "swarm",
    "unguarded",
)
_HEX_DIGITS = frozenset("0123456789abcdefABCDEF")
_PROGRESS_LINE_INTERVAL = 10  # without a terminal, print only every Nth progress line
_BACKUP_COLUMNS: Columns = {
    "ID": ("BACKUP", lambda row: row["ID"]),
    "CreatedAt": ("CREATED", lambda row: format_date(parse_seconds(row["Created"]))),
    "Engine": ("ENGINE", lambda row: row["Engine"]),
    "Volumes": ("VOLUMES", lambda row: str(row["Volumes"])),
    "Containers": ("CONTAINERS", lambda row: str(row["Containers"])),
    "Size": ("SIZE", lambda row: format_size(row["Size"])),
    "Status": ("STATUS", lambda row: "incomplete" if row["Problems"] else "complete"),
    "Test": ("TEST", lambda row: row["Test"]),
}


def _is_pattern(text: str) -> bool:
    return "*" in text or "?" in text


def _normalize_target(text: str) -> str:
    """Make a path absolute. Keep a volume name, and strip trailing slashes from a name pattern.

    A path starts with `.` or `~`, or has a slash before any colon.
    """
    if _is_pattern(text) and ("/" not in text.rstrip("/") or text.startswith("**/")):
        return text.rstrip("/")
    is_path = text.startswith((".", "~")) or "/" in text.partition(":")[0]
    return os.path.abspath(os.path.expanduser(text)) if is_path else text


def _read_settings(context: Context, flags: Flags) -> dict[str, object]:
    """Return the backup settings given as flags, and any repository credentials.

    A local repository becomes an absolute path, and included and excluded targets are normalized.
    With --to or --from, storage credentials are copied from environment variables. Raises Exit for
    an unknown repository scheme or an unreadable key.
    """
    settings: dict[str, object] = {
        name.replace("-", "_"): flags.get_text(name)
        for name in _STORED_SETTINGS
        if flags.is_set(name)
    }
    for name in ("include", "exclude"):
        if flags.is_set(name):
            settings[name] = [_normalize_target(text) for text in flags.get_list(name)]
    if repository := flags.get_text("to") or flags.get_text("from"):
        settings["repository"] = (
            repository
            if repository.startswith(_REMOTE_SCHEMES)
            else str(Path(repository).absolute())
        )
        if ":" in repository.partition("/")[0] and not repository.startswith(_REMOTE_SCHEMES):
            raise Exit(
                1, f"a repository must be a directory or begin with {', '.join(_REMOTE_SCHEMES)}"
            )
        variables = context.environment.items()
        if environment := {
            name: value for name, value in variables if name.startswith(_CREDENTIAL_ENV_PREFIXES)
        }:
            settings["environment"] = environment
    if file := flags.get_text("key-file"):
        settings["key"] = _read_key(file)
    return settings


def _read_key(file: str) -> str:
    """Read a repository key from a file, or from the first line of stdin for "-".

    Accepts the encodings and surrounding whitespace that editors and shells write. Raises Exit if
    the key is unreadable or empty.
    """
    try:
        if file != "-":
            content = Path(file).read_bytes()
        else:
            content = sys.stdin.buffer.readline() if sys.stdin.isatty() else sys.stdin.buffer.read()
        key = decode_text(content).strip()
    except (OSError, NotText) as error:
        raise Exit(1, f"can't read the key: {error}") from error
    if not key:
        raise Exit(1, f"no key in {file}")
    return key.splitlines()[0].strip() if file == "-" else key


def _parse_backup_selector(text: str) -> dict[str, object]:
    """Return the request's fields for an ID, `latest`, or the last backup of a day or a time."""
    if text.lower() == "latest":
        return {"backup": ""}
    if not set(text) <= _HEX_DIGITS:  # "12d" is an ID prefix, not a duration
        with suppress(ValueError):
            return {"until_s": int(parse_period_end_s(text, time.time()))}
    return {"backup": text}


def _require_features(context: Context, flags: Flags, target: str) -> None:
    """Raise EngineTooOld if the engine does not support backups or a requested option."""
    client = context.client
    client.require(BACKUPS, "backups")
    for name, feature in _FEATURE_BY_FLAG.items():
        if flags.is_set(name):
            client.require(feature, f"--{name}")
    if target.startswith("/") or flags.get_text("as").startswith(("/", ".", "~")):
        client.require(BACKUP_SELECTION, "restoring a path")
    if "until_s" in _parse_backup_selector(flags.get_text("backup")):
        client.require(BACKUP_FILES, "--backup with a date")
    if flags.is_set("exclude") and any(map(_is_pattern, flags.get_list("exclude"))):
        client.require(BACKUP_FILES, "patterns in --exclude")
    if flags.get_text("as").endswith("/"):
        client.require(BACKUP_FILES, "restoring into a directory")


def _make_request(context: Context, flags: Flags, **request: object) -> dict[str, object]:
    """Build a job's request body, and check that the engine supports the requested options.

    The body has `settings`, the fields of `request` and the --backup selector.
    """
    body = {"settings": _read_settings(context, flags), **request}
    body |= _parse_backup_selector(flags.get_text("backup"))
    _require_features(context, flags, str(request.get("target", "")))
    return body


def _run_job(context: Context, flags: Flags, kind: str, **request: object) -> Any:
    """Run a backup job built from the flags, print its messages, and return its listing or None.

    Raises SampanError if the job fails.
    """
    return _follow_job(context, kind, _make_request(context, flags, **request))


def _follow_job(context: Context, kind: str, body: dict[str, object]) -> Any:
    """Run a backup job on the engine, print its messages, and return its listing or None.

    Progress and warnings go to stderr, and dump data to stdout. Raises SampanError if the job fails
    or the stream is truncated.
    """
    response = context.client.post_raw(f"/backups/{kind}", body={**body, "progress": True})
    listing = None
    progress_count = 0
    is_terminal = sys.stderr.isatty()
    for message in context.client.iter_objects(response):
        if progress_count and is_terminal:
            context.err("\r\x1b[K")
        progress_count = progress_count + 1 if "progress" in message else 0
        if progress_count:
            line = f"    {message['progress']}"
            if is_terminal:  # only one row is erased, so the line must not wrap
                context.err(fit_width(line, (get_size(2)[1] or 80) - 1).rstrip())
            elif not progress_count % _PROGRESS_LINE_INTERVAL:
                context.err(line + "\n")
        elif "text" in message:
            context.println(message["text"])
        elif "warning" in message:
            context.err(message["warning"] + "\n")
        elif "data" in message:
            sys.stdout.buffer.write(binascii.a2b_base64(message["data"]))
        elif "listing" in message:
            listing = listing + message["listing"] if listing else message["listing"]
        elif error := message["outcome"]["error"]:
            raise SampanError(f"Error: {error}", hint=message["outcome"]["hint"])
        else:
            return listing
    raise SampanError("Error: the engine stopped before the job finished")


def _print_next_backup(context: Context) -> None:
    """Print the time of the next backup, if one is scheduled.

    The first backup sets a schedule automatically.
    """
    status = context.client.find("/backups/status")
    if status and status["due_ns"]:
        context.println(f"Next backup: {format_next_run(status['due_ns'] / NANOS)}")


def run_backup(context: Context, flags: Flags, _names: list[str]) -> None:
    """Create a backup, or list what would be backed up with --dry-run.

    With --to, --schedule or --timezone, also prints the time of the next backup. A dry run raises
    Exit if the backup would be incomplete.
    """
    if not flags.get_bool("dry-run"):
        _run_job(context, flags, "save")
        if any(map(flags.is_set, ("to", "schedule", "timezone"))):
            _print_next_backup(context)
        return
    rows = [["DATA", "SIZE", "SAVED", "USED BY"]]
    listing = _run_job(context, flags, "plan")
    for source in listing:
        size = "" if source["Size"] is None else format_size(source["Size"])
        # `Lack` says why the data cannot be backed up, and `LeftOut` why it is skipped.
        saved = f"NO: {source['Lack']}" if source["Lack"] else "yes"
        saved = f"no: {source['LeftOut']}" if source["LeftOut"] else saved
        rows.append([source["Name"], size, saved, ", ".join(source["Users"])])
        rows += [[path, "", "no: excluded", ""] for path in source["Excluded"]]
    context.out(format_fitted_table(rows))
    if any(source["Lack"] for source in listing):
        raise Exit(1, "a backup would be incomplete")


def run_backup_test(context: Context, flags: Flags, _names: list[str]) -> None:
    """Run a restore test of a backup, and print its messages. Raises SampanError if it fails."""
    _run_job(context, flags, "test")


def _format_file_name(row: dict[str, Any]) -> str:
    """Return the file's name, as a quoted Python literal if it has unprintable characters."""
    return str(row["Name"]) if row["Name"].isprintable() else repr(row["Name"])


def _format_file_size(row: dict[str, Any]) -> str:
    return "" if row["Size"] is None else format_size(row["Size"])


def run_backup_files(context: Context, flags: Flags, names: list[str]) -> None:
    """List the volumes and paths in a backup, or the files under the given target.

    Prints a table, or the engine's response with --json. Raises EngineTooOld, or SampanError if the
    job fails.
    """
    context.client.require(BACKUP_FILES, "backup files")
    target = _normalize_target("".join(names))
    rows = _run_job(context, flags, "files", target=target, recursive=flags.get_bool("recursive"))
    if flags.get_bool("json"):
        context.println(encode(rows))
        return
    columns: dict[str, Any] = {
        "Name": ("NAME", _format_file_name),
        "Size": ("SIZE", _format_file_size),
    }
    if target:
        columns["ChangedAt"] = ("CHANGED", lambda row: format_date(parse_seconds(row["Changed"])))
    else:
        columns["UsedBy"] = ("USED BY", lambda row: ", ".join(row["Users"]))
    listing = FittedListing("*formatter.savedFileContext", columns, tuple(columns))
    context.out(listing.render(rows, flags.get_text("format")))


def run_backup_ls(context: Context, flags: Flags, _names: list[str]) -> None:
    """List the backups, and print the last failure and the next scheduled time to stderr.

    The next time is printed only with the default table. --json prints only the engine's response.
    """
    report = _run_job(context, flags, "list")
    if flags.get_bool("json"):
        context.println(encode(report))
        return
    format_text = "{{.ID}}" if flags.get_bool("quiet") else flags.get_text("format")
    listing = FittedListing("*formatter.backupContext", _BACKUP_COLUMNS, tuple(_BACKUP_COLUMNS))
    context.out(listing.render(report["Backups"], format_text))
    if report["Failure"]:
        context.err(f"The last backup failed: {report['Failure']}\n")
    if report["Next"] and format_text in {"", "table"}:
        context.err(f"Next backup: {format_next_run(report['Next'])}\n")


def _abort_restores(context: Context, request: dict[str, object] | None = None) -> None:
    """Abort all unfinished restores, or only the one that `request` started.

    Prints each aborted restore with what was not restored or started, and the next step if a
    problem remains open. Without `request`, also says so if there was none.
    """
    report = context.client.post("/backups/restore/abort", body=request)
    if not report["restores"] and request is None:
        context.println("No restore is unfinished")
    for restore in report["restores"]:
        backup = restore["backup"]
        context.println(
            f"Aborted the restore of backup {backup}" if backup else "Aborted the restore"
        )
        if restore["unrestored"]:
            context.println(f"Not restored: {', '.join(restore['unrestored'])}")
        if restore["unstarted"]:
            context.println(f"Not started: {', '.join(restore['unstarted'])}")
    if report["is_problem_open"]:
        context.println(
            "Run the restore again, or accept the data with `sampan alerts dismiss restore`"
        )


def _follow_restore(context: Context, request: dict[str, object]) -> None:
    """Run a restore, print its messages, and abort it on Ctrl-C.

    An older engine aborts when the connection closes. Raises SampanError if the job fails; a
    ConnectFailed gets the hint that a newer engine continues the restore.
    """
    is_persistent = context.client.has_feature(STORED_RESTORES)
    try:
        _follow_job(context, "restore", request)
    except KeyboardInterrupt:
        if is_persistent:
            _abort_restores(context, request)
        raise
    except ConnectFailed as error:
        if is_persistent:
            error.hint = "the engine continues a restore that it has accepted: see `sampan status`"
        raise


def run_restore(context: Context, flags: Flags, names: list[str]) -> None:
    """Restore from a backup, write a database dump to stdout, or abort unfinished restores.

    Raises Exit for conflicting options, and SampanError if the job fails.
    """
    if flags.get_bool("abort"):
        if names or any(map(flags.is_set, _RESTORE_OPTIONS)):
            raise Exit(1, "--abort gives up all unfinished restores, and takes no other arguments")
        context.client.require(STORED_RESTORES, "--abort")
        _abort_restores(context)
        return
    target = _normalize_target("".join(names))
    project = flags.get_text("project")
    rename = flags.get_text("as")
    replace = flags.get_bool("replace")
    if not target and (flags.is_set("as") or (replace and not project)):
        raise Exit(
            1, "--as requires a VOLUME or PATH; --replace requires a VOLUME, PATH or --project"
        )
    if flags.is_set("project") and (target or not project or flags.is_set("dump")):
        raise Exit(1, "--project needs a name, and takes no VOLUME, PATH or --dump")
    if flags.get_bool("swarm") and (target or project or flags.is_set("dump")):
        raise Exit(1, "--swarm takes no VOLUME, PATH, --project or --dump")
    if not flags.is_set("dump"):
        # A trailing slash means a directory, as in `cp`
        slash = "/" if rename.endswith("/") else ""
        rename = (
            os.path.abspath(rename) if rename and target[0] == "/" else _normalize_target(rename)
        )
        rename += slash
        options = {"target": target, "project": project, "rename": rename, "replace": replace}
        options |= {"swarm": flags.get_bool("swarm"), "unguarded": flags.get_bool("unguarded")}
        _follow_restore(context, _make_request(context, flags, **options))
    elif names or sys.stdout.isatty():
        raise Exit(1, "--dump takes no VOLUME, and its output must go to a file or a pipe")
    else:
        _run_job(context, flags, "dump", target=flags.get_text("dump"))


_KEY_FILE_FLAG = Flag(
    "--key-file string", "File with the key of an existing repository (- for STDIN)"
)
_REPOSITORY_FLAGS = (
    Flag("--from string", "Repository to read (default: this engine's repository)"),
    _KEY_FILE_FLAG,
)
_BACKUP_FLAG = Flag(
    "--backup string", "Backup ID, latest, or the last backup up to a date (2026-12-22, yesterday)"
)
_JSON_FLAG = Flag("--json", "Print the engine's full response, with exact sizes and times")

BACKUP = Command(
    run_backup,
    "[OPTIONS]",
    flags=(
        Flag("--to string", "Repository: a directory, sftp:USER@HOST:PATH or s3:HOST/BUCKET"),
        _KEY_FILE_FLAG,
        Flag(
            "--schedule string", "Cron schedule (five fields), or off", shown_default='"0 3 * * *"'
        ),
        Flag("--timezone string", "Time zone of the schedule", shown_default="UTC"),
        Flag(
            "--keep string",
            "Retention policy: backups to keep, or all",
            shown_default="last=5,daily=7,weekly=4,monthly=6",
        ),
        Flag("--max-pause string", "Maximum time that a project is paused", shown_default="10m"),
        Flag("--max-dump string", "Maximum duration of a database dump", shown_default="1h"),
        Flag("--include stringArray", "Back up this file or directory regardless of its size"),
        Flag("--exclude stringArray", "Exclude this file, directory, volume or pattern"),
        Flag("--dry-run", "List what would be backed up or skipped, and change nothing"),
        Flag("--webhook string", "URL to notify of failed and missed backups"),
    ),
)
LS = Command(
    run_backup_ls,
    "[OPTIONS]",
    flags=(*_REPOSITORY_FLAGS, LIST_FORMAT, _JSON_FLAG, Flag("-q, --quiet", "Only display IDs")),
)
FILES = Command(
    run_backup_files,
    "[OPTIONS] [VOLUME[:FILE]|CONTAINER:PATH|PATH]",
    flags=(
        *_REPOSITORY_FLAGS,
        _BACKUP_FLAG,
        Flag("-r, --recursive", "List subdirectories recursively"),
        LIST_FORMAT,
        _JSON_FLAG,
    ),
)
TEST = Command(run_backup_test, "[OPTIONS]", flags=(*_REPOSITORY_FLAGS, _BACKUP_FLAG))
RESTORE = Command(
    run_restore,
    "[OPTIONS] [VOLUME[:FILE]|CONTAINER:PATH|PATH]",
    flags=(
        *_REPOSITORY_FLAGS,
        _BACKUP_FLAG,
        Flag("--abort", "Give up an unfinished restore, and list what is incomplete"),
        Flag("--as string", "Restore into the volume of this name, or to this path"),
        Flag("--project string", "Restore only this Compose project"),
        Flag("--replace", "Replace existing data, and keep it aside"),
        Flag("--dump string", "Write the database dump of this container to STDOUT"),
        Flag("--swarm", "Restore only a manager's swarm snapshot and keys"),
        Flag(
            "--unguarded",
            "Restore even if this engine is missing a restriction such as publish-mode",
        ),
    ),
)
