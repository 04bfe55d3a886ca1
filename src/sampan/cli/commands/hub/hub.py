"""`hub` runs a registry in this process, `hub gc` collects its garbage; the flags are the hub's."""

import sys

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.flags import Flags


def enter_hub(module: str, entry: str, *given: object) -> int:
    """Import a module of the hub, call its function `entry`, and return the exit status.

    The import is by name, because the command line may not depend on the hub.
    """
    try:
        found = __import__(module, fromlist=[entry])
    except ModuleNotFoundError as error:
        missing = f"the hub's libraries are not installed ({error.name} is missing)"
        sys.stderr.write(f"{missing}; in Sampan's source folder: pip install '.[hub]'\n")
        return 1
    return int(getattr(found, entry)(*given))


def run_hub(_context: Context, _flags: Flags, words: list[str]) -> int:
    """Run the image registry server in this process."""
    if words and not words[0].startswith("-"):
        from sampan.cli.usage import complain

        return complain("hub", words[0])
    return enter_hub("sampan.hub.main", "entry", words)


def run_hub_gc(_context: Context, _flags: Flags, words: list[str]) -> int:
    return enter_hub("sampan.hub.commands.gc", "entry", words)


def run_hub_audit(_context: Context, _flags: Flags, words: list[str]) -> int:
    return enter_hub("sampan.hub.commands.audit", "audit_entry", words)


def run_hub_logins(_context: Context, _flags: Flags, words: list[str]) -> int:
    return enter_hub("sampan.hub.commands.logins", "logins_entry", words)


AUDIT = Command(run_hub_audit, "--root DIR [OPTIONS] [NAME]", raw=True)
HUB = Command(run_hub, "--root DIR [OPTIONS]", raw=True)
GC = Command(run_hub_gc, "--root DIR [OPTIONS]", raw=True)
LOGINS = Command(run_hub_logins, "--root DIR [OPTIONS]", raw=True)
