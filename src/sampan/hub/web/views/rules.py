"""Pages for retention rules and immutable tags, per repository or namespace."""

from typing import Any

import msgspec
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.retention import enforcement, rules
from sampan.hub.retention.retention import BadTagRule, RetentionRule, check_rule
from sampan.hub.web.frames import REPOSITORY_PAGE, make_owner_renderer, make_repository_renderer
from sampan.hub.web.web_request import FormFields, ViewResult, WebRequest, rerender_on_error

NUMBER_FIELDS = ("newest", "younger_days", "pulled_days")
PATTERN_FIELDS = ("keep", "only")
_NO_PREVIEW = {"decisions": None, "seen_rule": "", "fitting": None}


def _read_rule(form: FormFields) -> tuple[RetentionRule | None, str]:
    """Return the form's rule (None: remove it), and a token if it needs a preview first.

    The token is the rule's JSON, which the preview page puts into its form as `seen`. It is "" only
    for a removal, or for saving the rule that was seen. Raises BadTagRule, BadTagPattern.
    """
    if form["action"] == "remove":
        return None, ""
    for text in filter(None, (form[name] for name in NUMBER_FIELDS)):
        if not (text.isascii() and text.isdecimal() and len(text) < 7):
            raise BadTagRule(f"{text!r} is not a number")
    numbers = {name: int(form[name]) if form[name] else None for name in NUMBER_FIELDS}
    rule = check_rule(
        msgspec.convert(
            numbers | {name: form[name].split() for name in PATTERN_FIELDS}, RetentionRule
        )
    )
    preview_token = msgspec.json.encode(rule).decode()
    return rule, "" if form["action"] == "save" and form["seen"] == preview_token else preview_token


def _fill_form(request: WebRequest, rule: RetentionRule | None) -> dict[str, str]:
    """Return the fields for a rule's form: as they were just sent, or else the stored rule's.

    A submitted form for immutable tags is ignored.
    """
    submitted = FormFields() if "immutable" in request.form else request.form
    if submitted or rule is None:
        return submitted
    values = {name: str(getattr(rule, name) or "") for name in NUMBER_FIELDS}
    return values | {name: " ".join(getattr(rule, name)) for name in PATTERN_FIELDS}


def show(request: WebRequest, connection: Connection, **preview: Any) -> ViewResult:
    """Render the immutable tags and the own or inherited retention rule, with any `preview`."""
    visible = request.require_right(connection)
    repository = visible.repository
    explicit = rules.read_retention(connection, repository.id)
    inherited = rules.read_namespace_retention(connection, repository.namespace)
    immutable = " ".join(rules.read_immutable(connection, repository.id))
    return make_repository_renderer(request, connection, visible, "/rules")(
        "rules.html",
        immutable=" ".join(request.form.get("immutable", immutable).split()),
        has_rule=explicit is not None,
        inherited=inherited,
        rule=_fill_form(request, explicit or inherited),
        **_NO_PREVIEW | preview,
    )


@rerender_on_error(show, InvalidArgument, field="immutable")
def save_immutable(request: WebRequest, connection: Connection) -> ViewResult:
    """Save the patterns of immutable tags, after a preview of the tags that they match.

    Clearing them needs no preview.
    """
    repository = request.require_right(connection).repository
    patterns = request.form["immutable"].split()
    if patterns and request.form["seen"] != " ".join(patterns):
        return show(
            request,
            connection,
            fitting=rules.list_matching_tags(connection, repository.id, patterns),
        )
    rules.set_immutable(connection, repository.id, patterns)
    return request.redirect_to_repository(repository, "/rules")


@rerender_on_error(show, InvalidArgument, field="newest")
def save_retention(request: WebRequest, connection: Connection) -> ViewResult:
    """Save or remove the retention rule; show a preview instead if it was not yet previewed."""
    repository = request.require_right(connection).repository
    (rule, preview_token) = _read_rule(request.form)
    if rule and preview_token:
        decisions = enforcement.preview(connection, repository.id, rule)
        return show(request, connection, decisions=decisions, seen_rule=preview_token)
    rules.set_retention(connection, repository.id, rule)
    return request.redirect_to_repository(repository, "/rules")


def show_namespace(request: WebRequest, connection: Connection, **preview: Any) -> ViewResult:
    """Render the namespace's retention rule, with any `preview`. Owners only."""
    name = request.require_namespace_owner(connection, "name")
    rule = rules.read_namespace_retention(connection, name)
    return make_owner_renderer(request, connection, name, "rules")(
        "namespace_rules.html",
        has_rule=rule is not None,
        rule=_fill_form(request, rule),
        **_NO_PREVIEW | preview,
    )


@rerender_on_error(show_namespace, InvalidArgument)
def save_namespace(request: WebRequest, connection: Connection) -> ViewResult:
    """Save or remove the namespace's rule; show a preview instead if it was not yet previewed."""
    name = request.require_namespace_owner(connection, "name")
    (rule, preview_token) = _read_rule(request.form)
    if rule and preview_token:
        decisions = enforcement.preview_namespace(connection, name, rule)
        return show_namespace(request, connection, decisions=decisions, seen_rule=preview_token)
    rules.set_namespace_retention(connection, name, rule)
    return request.redirect(f"/u/{name}/rules", note="saved")


ROUTES = (
    ("GET", REPOSITORY_PAGE + "/rules", show),
    ("POST", REPOSITORY_PAGE + "/rules/immutable", save_immutable),
    ("POST", REPOSITORY_PAGE + "/rules/retention", save_retention),
    ("GET", "/u/{name}/rules", show_namespace),
    ("POST", "/u/{name}/rules", save_namespace),
)
