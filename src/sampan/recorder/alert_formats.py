"""Alert payload formats of chat services, and format detection by URL. Pure.

A receiver's format is chosen when the receiver is added, and stored with it.
"""

import base64
import html
import re
from collections.abc import Callable, Mapping
from urllib.parse import parse_qs, urlsplit

import msgspec
from msgspec import Struct, field

from sampan.recorder.messages import PROBLEM, RESOLVED, AlertMessage, QueuedMessage

JSON = "json"
BACKUP = "backup"
DISCORD = "discord"
SLACK = "slack"
TEAMS = "teams"
GOOGLE_CHAT = "google-chat"
NTFY = "ntfy"
REJECTS_GENERIC_JSON = frozenset({DISCORD, GOOGLE_CHAT})

# The host and the path of the URLs that the services issue. Discord's `/slack` takes our JSON.
_URL_PATTERNS = {
    DISCORD: r"(\w+\.)?discord(app)?\.com/api(/v\d+)?/webhooks/\d+/[^/]+/?",
    SLACK: r"hooks\.slack(-gov)?\.com/services/.+",
    TEAMS: r"[^/]+\.(logic\.azure\.com|powerplatform\.com)/(.+/)?workflows/.+"
    r"|[^/]+\.webhook\.office\.com/.+",
    GOOGLE_CHAT: r"chat\.googleapis\.com/v1/spaces/[^/]+/messages",
    NTFY: r"ntfy\.sh/[\w-]+/?",
}
_NTFY_TEMPLATES = {"template", "tpl", "x-template"}  # with these, ntfy reads our JSON
_NTFY_TAGS = {PROBLEM: "warning", RESOLVED: "white_check_mark"}
_DISCORD_WITHOUT_PREVIEWS = 1 << 2


class AlertRequest(Struct, frozen=True):
    body: bytes
    headers: Mapping[str, str] = field(default_factory=lambda: {"Content-Type": "application/json"})


def detect_format(url: str) -> str:
    """Return the format for a known service's webhook URL, or else JSON.

    An ntfy URL with a template parameter gets JSON.
    """
    try:
        parts = urlsplit(url)
    except ValueError:
        return JSON
    for format_name, pattern in _URL_PATTERNS.items():
        if parts.scheme in {"http", "https"} and re.fullmatch(
            pattern, f"{parts.hostname}{parts.path}"
        ):
            has_template = format_name == NTFY and _NTFY_TEMPLATES & parse_qs(parts.query).keys()
            return JSON if has_template else format_name
    return JSON


def render(format_name: str, message: QueuedMessage) -> AlertRequest:
    """Return the request for a message; an unknown format (from a newer release) gets JSON."""
    return _RENDERERS.get(format_name, _render_json)(message)


def _encode(body: Mapping[str, object]) -> AlertRequest:
    return AlertRequest(msgspec.json.encode(body))


def _render_json(message: QueuedMessage) -> AlertRequest:
    """Return the fields of AlertMessage as JSON, without the queue's own fields."""
    return _encode({name: getattr(message, name) for name in AlertMessage.__struct_fields__})


def _render_backup(message: QueuedMessage) -> AlertRequest:
    """Return JSON with only `event`, `host`, `backup` and `text`."""
    return _encode({name: getattr(message, name) for name in ("event", "host", "backup", "text")})


def _render_discord(message: QueuedMessage) -> AlertRequest:
    """Return the text, truncated to 2,000 bytes, with mentions and link previews suppressed."""
    suppressions = {"allowed_mentions": {"parse": []}, "flags": _DISCORD_WITHOUT_PREVIEWS}
    return _encode({"content": message.truncate(2000), **suppressions})


def _render_slack(message: QueuedMessage) -> AlertRequest:
    """Return the text, truncated to 4,000 bytes and HTML-escaped, without link previews."""
    text = html.escape(message.truncate(4000), quote=False)
    return _encode({"text": text, "unfurl_links": False, "unfurl_media": False})


def _render_teams(message: QueuedMessage) -> AlertRequest:
    """Return an Adaptive Card with one text run per line; text runs ignore markup.

    Drops empty lines and code fences. Truncates to 12,000 bytes, since Teams' limit is 28 kB.
    """
    lines = [line for line in message.truncate(12_000).splitlines() if line.strip("`")]
    blocks = [
        {"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": line}]} for line in lines
    ]
    card = {"type": "AdaptiveCard", "version": "1.2", "body": blocks}
    attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "content": card}
    return _encode({"type": "message", "attachments": [attachment]})


def _render_google_chat(message: QueuedMessage) -> AlertRequest:
    """Return `{"text": ...}`, truncated to 4,096 bytes."""
    return _encode({"text": message.truncate(4096)})


def _render_ntfy(message: QueuedMessage) -> AlertRequest:
    """Return plain text, with the title (up to 200 characters) and an emoji tag as headers.

    Truncates to 4,095 bytes, because ntfy turns a larger body into an attachment.
    """
    title = base64.b64encode(message.title[:200].encode()).decode()
    headers = {
        "Content-Type": "text/plain; charset=utf-8",
        "Title": f"=?UTF-8?B?{title}?=",
        "Tags": _NTFY_TAGS.get(message.event, "bell"),
    }
    return AlertRequest(message.truncate(4095).encode(), headers)


_RENDERERS: Mapping[str, Callable[[QueuedMessage], AlertRequest]] = {
    BACKUP: _render_backup,
    DISCORD: _render_discord,
    SLACK: _render_slack,
    TEAMS: _render_teams,
    GOOGLE_CHAT: _render_google_chat,
    NTFY: _render_ntfy,
}
