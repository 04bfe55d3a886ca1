"""Page rendering: templates, filters and untrusted Markdown.

Template values are escaped unless they pass through `markdown`. Markdown is rendered without raw
HTML and then also sanitized. External images are replaced by their alt text, so a page does not
reveal its readers to other servers.
"""

import time
import zlib
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote, urlencode

import nh3
from markdown_it import MarkdownIt
from markupsafe import Markup

from sampan.hub.accounts.repository_access import HubRepository
from sampan.lib.theme.pages import make_environment

FLASH_MESSAGES = {
    "saved": "Saved.",
    "created": "Created. Push an image with the command below.",
    "removed": "Removed.",
    "renamed": "Renamed. The old name redirects here until a new repository uses it.",
    "transferred": "Transferred. The old name redirects here until a new repository uses it.",
    "welcome": "Welcome aboard! Your account is ready.",
    "captain": "Welcome aboard! Yours is the first account, so you administer this hub.",
    "approval": "Your account was created. You can sign in after an administrator approves it.",
    "password": "Your password was changed. Your other sessions were signed out.",
    "sign-in": "Please sign in to continue: nothing has been changed yet.",
    "new-password": "Your new password is set. Sign in with it.",
    "confirmed": "Your email address is confirmed.",
    "letter": "An email is on its way.",
    "codes-off": "Two-factor authentication is disabled.",
    "linked-company": "Your company account is linked: it signs you in from now on.",
    "invited": "The invitation is on its way.",
    "joined": "Welcome! You are a member now.",
    "signed-out": "You are signed out.",
    "organisation": "The organization is ready.",
    "member": "The member is saved.",
    "token-removed": "The token is revoked.",
    "admin-token-ended": (
        "The token no longer works, but organization tokens that it created remain valid. If it "
        "has leaked, check the tokens and members of your organizations."
    ),
    "sent": "The delivery is on its way: reload the page to see the response.",
    "linked": "The source is linked. Check the rules, then add the webhook to your git server.",
    "queued": "The build is queued.",
}
_ALLOWED_TAGS = {
    *("a", "abbr", "blockquote", "br", "code", "del", "em", "h1", "h2", "h3", "h4", "h5", "h6"),
    *("hr", "img", "li", "ol", "p", "pre", "s", "strong", "table", "tbody", "td", "th", "thead"),
    *("tr", "ul"),
}
_ALLOWED_ATTRIBUTES = {"a": {"href", "title"}, "img": {"src", "alt", "title"}, "ol": {"start"}}
# the largest templates, and those of every page: compiling them would double a first request
_PRECOMPILED_TEMPLATES = (
    "base.html",
    "_parts.html",
    "_charts.html",
    "_repository.html",
    "tags.html",
)
_MINUTE_S = 60
_HOUR_S = 3600
_DAY_S = 86400
_AGE_UNITS = (
    (_MINUTE_S, 1, "second"),
    (_HOUR_S, _MINUTE_S, "minute"),
    (_DAY_S, _HOUR_S, "hour"),
    (30 * _DAY_S, _DAY_S, "day"),
    (365 * _DAY_S, 30 * _DAY_S, "month"),
)


class PageRenderer:
    """Renders templates and Markdown. Thread-safe after construction."""

    def __init__(self) -> None:
        self._markdown = MarkdownIt("commonmark", {"html": False}).enable(
            ["table", "strikethrough"]
        )
        self._environment = make_environment("sampan.hub.web")
        self._environment.filters |= {
            "size": format_size,
            "ago": format_age,
            "moment": format_timestamp,
            "count": format_count,
            "grouped": "{:,}".format,
            "digest": shorten_digest,
            "markdown": self.markdown,
            "page": make_repository_path,
            "hue": choose_hue,
        }
        self._environment.globals["query_with"] = change_query
        for name in ("frame.html", *_PRECOMPILED_TEMPLATES):
            self._environment.get_template(name)

    def render(self, template: str, values: Mapping[str, Any], *, note: str = "") -> str:
        """Render a template, with the message that `note` names in FLASH_MESSAGES, if any."""
        page_template = self._environment.get_template(template)
        return page_template.render({**values, "note": FLASH_MESSAGES.get(note, "")})

    def markdown(self, text: str) -> Markup:
        """Render untrusted Markdown to safe HTML, without external images."""
        tokens = self._markdown.parse(text)
        for token in tokens:
            for child in token.children or ():
                source = str(child.attrs.get("src", ""))
                if child.type == "image" and not source.startswith("data:image/"):
                    child.type = "text"
                    child.tag = ""
                    child.content = f"[{child.content or 'image'}]"
        html = self._markdown.renderer.render(tokens, self._markdown.options, {})
        clean = nh3.clean(
            html,
            tags=_ALLOWED_TAGS,
            attributes=_ALLOWED_ATTRIBUTES,
            url_schemes={"http", "https", "mailto", "data"},
            link_rel="nofollow noopener noreferrer",
        )
        return Markup(clean)  # noqa: S704 - sanitised by nh3 just above


def make_repository_path(repository: HubRepository | str, suffix: str = "") -> str:
    """Return `/r/NAMESPACE/NAME` and `suffix` (like "/tags"); "/" in NAME becomes "~"."""
    path = repository if isinstance(repository, str) else repository.path
    namespace, _, name = path.partition("/")
    return f"/r/{quote(namespace)}/{quote(name.replace('/', '~'), safe='~')}{suffix}"


def choose_hue(name: str) -> int:
    """Return the style sheet's colour number, 0 to 5, from a stable hash of the name."""
    return zlib.crc32(name.encode()) % 6


def change_query(query: Mapping[str, str], **changes: object) -> str:
    """Return "?" and the query string with `changes` applied, without `note` and empty values."""
    merged = {**query, **{name: str(value) for name, value in changes.items()}}
    merged.pop("note", None)
    return "?" + urlencode({name: value for name, value in merged.items() if value})


def format_size(size: int) -> str:
    """Format a size like `12.3 MB`, in decimal units as docker does."""
    amount = float(size)
    for unit in ("B", "kB", "MB", "GB"):
        if amount < 1000:
            return f"{amount:.0f} {unit}" if unit == "B" else f"{amount:.1f} {unit}"
        amount /= 1000
    return f"{amount:.1f} TB"


def format_count(count: int) -> str:
    """Format a count like `999`, `12.3K` or `4.5M`."""
    if count < 1000:
        return str(count)
    return f"{count / 1000:.1f}K" if count < 10**6 else f"{count / 10**6:.1f}M"


def shorten_digest(digest: str) -> str:
    """Return the first 12 hexadecimal digits, without the algorithm."""
    return digest.partition(":")[2][:12]


def format_age(time_ns: int | None) -> str:
    """Format a Unix time like "3 days ago"; "just now" within 10 seconds, "never" for None."""
    if time_ns is None:
        return "never"
    elapsed_s = max(0, int(time.time() - time_ns / 10**9))
    if elapsed_s < 10:
        return "just now"
    for limit_s, unit, name in _AGE_UNITS:
        if elapsed_s < limit_s:
            number = elapsed_s // unit
            return f"{number} {name}{'' if number == 1 else 's'} ago"
    years = elapsed_s // (365 * _DAY_S)
    return f"{years} year{'' if years == 1 else 's'} ago"


def format_timestamp(time_ns: int | None) -> str:
    """Format a Unix time like "2026-01-31 14:05 UTC", or None as ""."""
    if time_ns is None:
        return ""
    return f"{datetime.fromtimestamp(time_ns / 10**9, UTC):%Y-%m-%d %H:%M} UTC"
