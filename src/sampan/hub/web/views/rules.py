"""Pages for retention rules and immutable tags, per repository or namespace."""

from typing import Any

import msgspec
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.retention import rules, tidier
from sampan.hub.retention.retention import BadTagRule, Retention, check
from sampan.hub.web.frames import REPOSITORY, frame_owner, frame_repository
from sampan.hub.web.visit import FormFields, Reply, WebRequest, refilling

NUMBERS = ("newest", "younger_days", "pulled_days")
PATTERNS = ("keep", "only")
_NO_PREVIEW = {"decisions": None, "seen_rule": "", "fitting": None}


def _read_rule(form: FormFields) -> tuple[Retention | None, str]:
    """Return the form's rule (None: remove it), and a token if it needs a preview first.

    The preview page puts the token into its form. Raises BadTagRule, BadTagPattern.
    """
    if form["action"] == "remove":
        return None, ""
    for text in filter(None, (form[name] for name in NUMBERS)):
        if not (text.isascii() and text.isdecimal() and len(text) < 7):
            raise BadTagRule(f"{text!r} is not a number")
    numbers = {name: int(form[name]) if form[name] else None for name in NUMBERS}
    rule = check(
        msgspec.convert(numbers | {name: form[name].split() for name in PATTERNS}, Retention)
    )
    mark = msgspec.json.encode(rule).decode()
    return rule, "" if form["action"] == "save" and form["seen"] == mark else mark


def _fill_form(visit: WebRequest, rule: Retention | None) -> dict[str, str]:
    """Return the fields for a rule's form: as they were just sent, or else the stored rule's."""
    sent = FormFields() if "immutable" in visit.form else visit.form
    if sent or rule is None:
        return sent
    shown = {name: str(getattr(rule, name) or "") for name in NUMBERS}
    return shown | {name: " ".join(getattr(rule, name)) for name in PATTERNS}


def show(visit: WebRequest, connection: Connection, **preview: Any) -> Reply:
    seen = visit.demand(connection)
    repository = seen.repository
    own = rules.read_retention(connection, repository.id)
    inherited = rules.read_namespace_retention(connection, repository.namespace)
    immutable = " ".join(rules.read_immutable(connection, repository.id))
    return frame_repository(visit, connection, seen, "/rules")(
        "rules.html",
        immutable=" ".join(visit.form.get("immutable", immutable).split()),
        has_rule=own is not None,
        inherited=inherited,
        rule=_fill_form(visit, own or inherited),
        **_NO_PREVIEW | preview,
    )


@refilling(show, InvalidArgument, field="immutable")
def save_immutable(visit: WebRequest, connection: Connection) -> Reply:
    """Save the patterns of immutable tags, after showing once which tags they match."""
    repository = visit.demand(connection).repository
    patterns = visit.form["immutable"].split()
    if patterns and visit.form["seen"] != " ".join(patterns):
        return show(
            visit, connection, fitting=rules.list_fitting(connection, repository.id, patterns)
        )
    rules.set_immutable(connection, repository.id, patterns)
    return visit.redirect_to(repository, "/rules")


@refilling(show, InvalidArgument, field="newest")
def save_retention(visit: WebRequest, connection: Connection) -> Reply:
    """Save or remove the retention rule; show a preview instead if it was not yet previewed."""
    repository = visit.demand(connection).repository
    (rule, mark) = _read_rule(visit.form)
    if rule and mark:
        decisions = tidier.preview(connection, repository.id, rule)
        return show(visit, connection, decisions=decisions, seen_rule=mark)
    rules.set_retention(connection, repository.id, rule)
    return visit.redirect_to(repository, "/rules")


def show_namespace(visit: WebRequest, connection: Connection, **preview: Any) -> Reply:
    name = visit.govern(connection, "name")
    rule = rules.read_namespace_retention(connection, name)
    return frame_owner(visit, connection, name, "rules")(
        "namespace_rules.html",
        has_rule=rule is not None,
        rule=_fill_form(visit, rule),
        **_NO_PREVIEW | preview,
    )


@refilling(show_namespace, InvalidArgument)
def save_namespace(visit: WebRequest, connection: Connection) -> Reply:
    """Save or remove the namespace's rule; show a preview instead if it was not yet previewed."""
    name = visit.govern(connection, "name")
    (rule, mark) = _read_rule(visit.form)
    if rule and mark:
        decisions = tidier.preview_namespace(connection, name, rule)
        return show_namespace(visit, connection, decisions=decisions, seen_rule=mark)
    rules.set_namespace_retention(connection, name, rule)
    return visit.redirect(f"/u/{name}/rules", note="saved")


ROUTES = (
    ("GET", REPOSITORY + "/rules", show),
    ("POST", REPOSITORY + "/rules/immutable", save_immutable),
    ("POST", REPOSITORY + "/rules/retention", save_retention),
    ("GET", "/u/{name}/rules", show_namespace),
    ("POST", "/u/{name}/rules", save_namespace),
)
