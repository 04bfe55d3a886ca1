"""Rules for tags on a page: a repository's, and those for all of an account or organisation."""

from typing import Any

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import organisations, users
from sampan.hub.accounts.permissions import OrgRole
from sampan.hub.accounts.repository_access import Seen
from sampan.hub.exchange import describe_error
from sampan.hub.tidying import rules, tidier
from sampan.hub.tidying.retention import BadTagRule, Retention, check
from sampan.hub.web.pages import make_repository_path
from sampan.hub.web.views.repository import make_frame
from sampan.hub.web.visit import Visit

NUMBERS = ("newest", "younger_days", "pulled_days")
PATTERNS = ("keep", "only")


def read_rule(form: dict[str, str]) -> Retention:
    """Raises BadRule, BadPattern."""
    numbers: dict[str, int | None] = {}
    for name in NUMBERS:
        text = form.get(name, "")
        if text and not (text.isascii() and text.isdecimal() and len(text) < 7):
            raise BadTagRule(f"{text!r} is no number")
        numbers[name] = int(text) if text else None
    patterns = {name: tuple(form.get(name, "").split()) for name in PATTERNS}
    return check(msgspec.convert(numbers | patterns, Retention))


def show_rule(rule: Retention | None) -> dict[str, str]:
    """Return the form's fields for a rule."""
    if rule is None:
        return dict.fromkeys((*NUMBERS, *PATTERNS), "")
    shown = {name: str(getattr(rule, name) or "") for name in NUMBERS}
    return shown | {name: " ".join(getattr(rule, name)) for name in PATTERNS}


def is_seen(form: dict[str, str], rule: Retention) -> bool:
    """Return whether the form saves the very rule that its page has previewed."""
    return form.get("action") == "save" and form.get("seen") == write_seen(rule)


def write_seen(rule: Retention) -> str:
    """Encode a previewed rule for the form's hidden field."""
    return msgspec.json.encode(rule).decode()


async def show(visit: Visit, *, status: int = 200, **more: Any) -> web.Response:
    """Render the repository's retention rule and immutable tags; `more` overrides values."""

    def work(connection: Connection) -> dict[str, Any]:
        seen = visit.demand(connection)
        found = seen.repository
        own = rules.read_retention(connection, found.id)
        inherited = rules.read_namespace_retention(connection, found.namespace)
        return {
            **make_frame(connection, visit, seen, "rules"),
            "immutable": " ".join(rules.read_immutable(connection, found.id)),
            "has_rule": own is not None,
            "inherited": inherited,
            "rule": show_rule(own or inherited),
            "decisions": None,
            "seen_rule": "",
            "fitting": None,
            "wrong": "",
            "field_name": "",
        }

    return visit.render("rules.html", status=status, **{**await visit.read(work), **more})


async def save_immutable(visit: Visit) -> web.StreamResponse:
    """Save the patterns of immutable tags, after showing once which tags they match."""
    form = await visit.form()
    patterns = form.get("immutable", "").split()

    given: dict[str, Any] = {"immutable": " ".join(patterns), "field_name": "immutable"}

    def work(connection: Connection) -> tuple[Seen, list[str] | None]:
        seen = visit.demand(connection)
        if patterns and form.get("seen") != given["immutable"]:
            return seen, rules.list_fitting(connection, seen.repository.id, patterns)
        rules.set_immutable(connection, seen.repository.id, patterns)
        return seen, None

    try:
        seen, fitting = await visit.write(work)
    except InvalidArgument as error:
        return await show(visit, status=400, wrong=describe_error(error), **given)
    if fitting is not None:
        return await show(visit, fitting=fitting, **given)
    return visit.redirect(make_repository_path(seen.repository, "/rules"), note="saved")


async def save_retention(visit: Visit) -> web.StreamResponse:
    """Preview, save or remove the rule; a rule is saved only after its preview."""
    form = await visit.form()
    action = form.get("action", "")
    try:
        rule = None if action == "remove" else read_rule(form)
    except InvalidArgument as error:
        return await show(
            visit,
            status=400,
            wrong=describe_error(error),
            rule=show_rule(None) | form,
            field_name="newest",
        )

    def work(connection: Connection) -> tuple[Seen, Any]:
        seen = visit.demand(connection)
        if rule is not None and not is_seen(form, rule):
            return seen, tidier.preview(connection, seen.repository.id, rule)
        rules.set_retention(connection, seen.repository.id, rule)
        return seen, None

    seen, decisions = await visit.write(work)
    if rule is not None and decisions is not None:
        shown: dict[str, Any] = {"rule": show_rule(None) | form, "seen_rule": write_seen(rule)}
        return await show(visit, decisions=decisions, **shown)
    return visit.redirect(make_repository_path(seen.repository, "/rules"), note="saved")


async def show_namespace(visit: Visit, *, status: int = 200, **more: Any) -> web.Response:
    """Render the retention rule of an account or organisation; `more` overrides values."""
    name = visit.text("name")
    visit.account()

    def work(connection: Connection) -> dict[str, Any]:
        rules.check_governs(connection, visit.caller, name)
        organisation = organisations.find(connection, name)
        rule = rules.read_namespace_retention(connection, name)
        return {
            "organisation": organisation,
            "owner": organisation or users.get(connection, name),
            "role": OrgRole.OWNER if organisation else None,
            "owns": True,
            "has_rule": rule is not None,
            "rule": show_rule(rule),
            "decisions": None,
            "seen_rule": "",
            "wrong": "",
        }

    values = {**await visit.read(work), **more}
    return visit.render("namespace_rules.html", status=status, tab="rules", **values)


async def save_namespace(visit: Visit) -> web.StreamResponse:
    """Remove the namespace's retention rule, or save it after showing a preview once."""
    form, name = await visit.form(), visit.text("name")
    action = form.get("action", "")
    try:
        rule = None if action == "remove" else read_rule(form)
    except InvalidArgument as error:
        return await show_namespace(
            visit, status=400, wrong=describe_error(error), rule=show_rule(None) | form
        )

    def work(connection: Connection) -> dict[str, Any] | None:
        rules.check_governs(connection, visit.caller, name)
        if rule is not None and not is_seen(form, rule):
            return tidier.preview_namespace(connection, name, rule)
        rules.set_namespace_retention(connection, name, rule)
        return None

    decisions = await visit.write(work)
    if rule is not None and decisions is not None:
        shown: dict[str, Any] = {"rule": show_rule(None) | form, "seen_rule": write_seen(rule)}
        return await show_namespace(visit, decisions=decisions, **shown)
    return visit.redirect(f"/u/{name}/rules", note="saved")


_BASE = "/r/{namespace}/{repository}"
ROUTES = (
    ("GET", _BASE + "/rules", show),
    ("POST", _BASE + "/rules/immutable", save_immutable),
    ("POST", _BASE + "/rules/retention", save_retention),
    ("GET", "/u/{name}/rules", show_namespace),
    ("POST", "/u/{name}/rules", save_namespace),
)
