"""Build alert texts, and neutralize markup in untrusted content. Pure.

Visitors can write into logs, and chat services turn `@everyone`, `<!channel>` and URLs into
mentions and links, sometimes even in a code block. A zero-width space after the triggering
character prevents that.
"""

import re
import socket
from collections.abc import Sequence

from msgspec import Struct, field
from msgspec.structs import replace

from sampan.lib.go.gotime import now_ns
from sampan.recorder.facts import add_text, drop_quote, sanitize_line
from sampan.wire.recorder.formatting import format_fact_sentence
from sampan.wire.recorder.records import RecordedFact

PROBLEM = "problem"
RESOLVED = "resolved"
TEST = "test"
_ZERO_WIDTH_SPACE = "\N{ZERO WIDTH SPACE}"
_MARKUP = re.compile(r"[@<]|\](?=[(\[:])|:(?=//)|&(?=#?\w+;)|\bwww(?=\.)", re.IGNORECASE)
_HOST_DOT = re.compile(r"(?<=\w)\.(?=[^\W\d]{2})|(?<=\d)\.(?=\d+\.\d+\.\d)")
_FENCE = "```"
_MAX_LINE_LENGTH = 2000


class AlertMessage(Struct, frozen=True, kw_only=True):
    """The JSON that a webhook gets. `event` is problem, resolved or test."""

    text: str
    title: str
    event: str
    kind: str = ""
    subject: str = ""
    time: float = 0.0
    lines: Sequence[str] = ()
    host: str = field(default_factory=socket.gethostname)
    id: str = field(default_factory=lambda: str(now_ns()))


class QueuedMessage(AlertMessage, frozen=True, kw_only=True):
    """A message with the parts from which shorter texts are made. Older releases stored none."""

    opening: str = ""  # the text before the log lines
    plain_opening: str = ""  # the same without a health check's output
    command: str = ""
    container: str | None = None  # the container whose output the message includes
    backup: str = ""  # the id, in a message for the backup webhook

    def drop_container_output(self) -> "QueuedMessage":
        """Return the message without log lines and without a health check's output."""
        opening = self.plain_opening or self.title
        return replace(self, text=_join_parts(opening, (), self.command), opening=opening, lines=())

    def truncate(self, limit_bytes: int) -> str:
        """Return the text within the limit: drop the oldest log lines first, then truncate."""
        text = self.text
        if self.opening:
            for first in range(1, len(self.lines) + 1):
                if len(text.encode()) > limit_bytes:
                    text = _join_parts(self.opening, self.lines[first:], self.command)
        if len(text.encode()) <= limit_bytes:
            return text
        return text.encode()[: limit_bytes - len("…".encode())].decode(errors="ignore") + "…"


def make_message(
    fact: RecordedFact,
    context: str = "",
    lines: Sequence[str] = (),
    related: Sequence[RecordedFact] = (),
    *,
    is_reminder: bool = False,
) -> QueuedMessage:
    """Return the alert for a problem and its related findings, or for its resolution.

    The text starts with "HOST: ", then "resolved: " or "still open: " if applicable, and ends with
    the log `lines` and the fact's command. `context` follows the first sentence. Markup is
    neutralized.
    """
    resolved = fact.Problem
    prefix = "resolved: " if resolved else "still open: " if is_reminder else ""
    head = f"{socket.gethostname()}: {prefix}{fact.Subject}"
    findings = "".join(map(_format_finding, related))
    opening = _make_opening(head, fact, context) + findings
    return QueuedMessage(
        text=_join_parts(opening, lines, fact.Command),
        title=neutralize_markup(f"{head} {fact.What.partition(' (')[0]}"),
        event=RESOLVED if resolved else PROBLEM,
        kind=(resolved or fact).Kind,
        subject=fact.Subject,
        time=fact.Time,
        lines=lines,
        opening=opening,
        plain_opening=_make_opening(head, drop_quote(fact), context) + findings,
        command=fact.Command,
        container=(resolved or fact).ContainerId,
    )


def make_notice(sentence: str, event: str, backup: str = "") -> QueuedMessage:
    """Return a neutralized "HOST: sentence" message, which belongs to no problem."""
    text = neutralize_markup(f"{socket.gethostname()}: {sentence}")
    return QueuedMessage(
        text=text, title=text, event=event, time=now_ns() / 1e9, container="", backup=backup
    )


def neutralize_markup(text: str) -> str:
    """Return one line of up to 2,000 characters, with mentions, fences and links neutralized."""
    text = sanitize_line(text, _MAX_LINE_LENGTH).replace(_FENCE, "'''")
    return _MARKUP.sub(lambda match: match[0] + _ZERO_WIDTH_SPACE, text)


def remove_fences(text: str) -> str:
    """Return a message without the Markdown fences around its log lines."""
    return "\n".join(line for line in text.split("\n") if line != _FENCE)


def _neutralize_output(text: str) -> str:
    """Neutralize a container's output, including bare host names, which chats would link."""
    return _HOST_DOT.sub(f".{_ZERO_WIDTH_SPACE}", neutralize_markup(text.replace("`", "'")))


def _make_opening(head: str, fact: RecordedFact, context: str) -> str:
    """Return the neutralized sentence and context, then the diagnosis or the resolved problem."""
    sentence = f"{head} {format_fact_sentence(fact.What, fact.Time, fact.Detail)}"
    opening = _neutralize_sentence(sentence, fact.Quote)
    opening += f"; {neutralize_markup(context)}." if context else "."
    if fact.Diagnosis and not fact.Problem:
        opening += "\n\n" + "\n".join(map(neutralize_markup, fact.Diagnosis.text.splitlines()))
    if resolved := fact.Problem:
        opening += (
            f"\n\nThe problem: {_neutralize_sentence(add_text(resolved).Text, resolved.Quote)}."
        )
    return opening


def _format_finding(finding: RecordedFact) -> str:
    """Return an "Also: ..." paragraph with the finding's command, if it has one."""
    command = f"\n→ {finding.Command}" if finding.Command else ""
    return f"\n\nAlso: {neutralize_markup(finding.Text)}.{command}"


def _neutralize_sentence(sentence: str, quote: str) -> str:
    """Neutralize a sentence, treating `quote` within it as a container's output."""
    if not quote:
        return neutralize_markup(sentence)
    return neutralize_markup(sentence).replace(neutralize_markup(quote), _neutralize_output(quote))


def _join_parts(opening: str, lines: Sequence[str], command: str) -> str:
    """Join the opening, a code block of neutralized log lines and "→ command"; omit empty parts."""
    parts = [opening]
    if lines:
        block = "\n".join(map(_neutralize_output, lines))
        parts.append(f"Its last log lines:\n{_FENCE}\n{block}\n{_FENCE}")
    if command:
        parts.append(f"→ {command}")
    return "\n\n".join(parts)
