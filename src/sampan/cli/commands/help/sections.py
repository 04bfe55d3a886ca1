"""The "Labels" and "Examples" sections of a help page."""

import textwrap
from collections.abc import Iterable, Mapping

from sampan.cli.commands.help import label_texts as texts
from sampan.cli.commands.help.examples import read_examples
from sampan.lib.text.optionlines import WIDTH
from sampan.wire.extensions.labels import KNOWN_LABELS, PREFIX

_INDENT = " " * 8
_DUMP_LABELS = ("backup.dump",)
_CONTAINER_LABELS = ("domain", "update", "backup.dump", "health-on-failure", "socket")
_SERVICE_LABELS = [
    "domain",
    *(name for name in texts.SWARM if name not in {"on-update", "send-volumes"}),
]

# The labels that configure each command or select the objects that it operates on.
LABELS_BY_COMMAND: Mapping[str, Iterable[str]] = {
    "alerts": ("alerts", "domain.check"),
    "alerts add": ("alerts", "domain.check"),
    "backup": texts.BACKUPS,
    "backup test": ("backup.test", *_DUMP_LABELS),
    "compose rollback": ("update.snapshot",),
    "compose up": texts.REPLACEMENTS,
    "config update": ("on-update",),
    "create": _CONTAINER_LABELS,
    "domains": texts.DOMAINS,
    "domains password": ("domain.login",),
    "domains release": ("domain.login",),
    "job create": ("alerts",),
    "restore": _DUMP_LABELS,
    "run": _CONTAINER_LABELS,
    "secret update": ("on-update",),
    "service create": _SERVICE_LABELS,
    "service rebalance": ("rebalance",),
    "service update": _SERVICE_LABELS,
    "egress": ("egress",),
    "socket": ("socket",),
    "socket create": ("socket",),
    "status": ("alerts", "domain.check"),
    "trash": ("trash",),
    "trash ls": ("trash",),
    "trash restore": ("trash",),
    "undo": ("trash",),
    "updates": texts.AUTOMATIC_UPDATES,
    "updates hook": texts.AUTOMATIC_UPDATES,
    "updates rollback": ("update", "update.snapshot"),
    "volume send": ("send-volumes",),
    "why": ("domain.check", "trash"),
}


def _format_label(name: str) -> str:
    """Format a label with an example value, followed by its description, values and default."""
    text = texts.LABEL_TEXTS[name]
    definition = KNOWN_LABELS[PREFIX + name]
    values = ", ".join(filter(None, [*definition.choices, definition.syntax]))
    explanation = f"{text.meaning} Values: {values}"
    explanation += f" (default {text.default})." if text.default else "."
    lines = textwrap.wrap(explanation, WIDTH - len(_INDENT), break_on_hyphens=False)
    return "\n".join([f"  {PREFIX}{name}={text.example}", *(_INDENT + line for line in lines)])


def list_help_sections(command: str) -> list[tuple[str, str]]:
    """Return the (title, text) of a command's Labels and Examples sections; text may be ""."""
    labels = "\n".join(map(_format_label, LABELS_BY_COMMAND.get(command, ())))
    examples = "\n".join(f"  {line}" for line in read_examples().get(command, ()))
    return [("Labels", labels), ("Examples", examples)]


def format_help_sections(command: str) -> str:
    """Format the sections for appending to a help page printed by the daemon or the hub."""
    return "".join(
        f"\n{title}:\n{lines}\n" for title, lines in list_help_sections(command) if lines
    )
