"""The flags of the hub's commands as data, for completion."""

import argparse

from sampan.hub import config
from sampan.hub.commands import accounts, audit, copies, gc, logins, tag_rules


def list_flags(argv: list[str]) -> list[tuple[str, str]]:
    """Return name and help of all long flags that may follow `sampan hub ARGV`.

    An unknown or missing command gives the flags of `sampan hub` itself.
    """
    factories = {
        "audit": audit.make_audit_parser,
        "copy": copies.make_copy_parser,
        "gc": gc.make_gc_parser,
        "logins": logins.make_logins_parser,
        "org": accounts.make_organisation_parser,
        "rules": tag_rules.make_rules_parser,
        "user": accounts.make_user_parser,
    }
    parser = factories.get(argv[0] if argv else "", config.make_hub_parser)()
    for subcommand in argv[1:2]:
        for action in parser._actions:  # noqa: SLF001 - argparse has no other way to ask
            if isinstance(action, argparse._SubParsersAction):  # noqa: SLF001 - as above
                parser = action.choices.get(subcommand, parser)
    return [
        (name, action.help or "")
        for action in parser._actions  # noqa: SLF001 - as above
        for name in action.option_strings
        if name.startswith("--")
    ]
