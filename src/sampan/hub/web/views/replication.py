"""Administration pages for replication rules."""

from sqlalchemy import Connection

from sampan.errors import SampanError
from sampan.hub.replication import rules
from sampan.hub.web.web_request import ViewResult, WebRequest, rerender_on_error

_INTERVAL_LABELS = {"0": "Once", "1": "Every hour", "6": "Every 6 hours", "24": "Every day"}


def show(request: WebRequest, connection: Connection) -> ViewResult:
    """Render all replication rules and the form for a new rule. Administrators only."""
    request.require_administrator()
    copy_rules = rules.list_rules(connection)
    return request.render("copies.html", tab="copies", rules=copy_rules, hours=_INTERVAL_LABELS)


@rerender_on_error(show, SampanError)
def add(request: WebRequest, connection: Connection) -> ViewResult:
    """Create the form's rule, which runs as the calling administrator, and redirect to the list.

    The password is stored encrypted, and a user name without one is ignored. `every` is in hours;
    an unknown value means once.
    """
    form = request.form
    creator = request.require_administrator().name
    secret = form["password"] and request.services.automation.cipher.encrypt(form["password"])
    rule = rules.NewReplicationRule(
        name=form["name"],
        source=form["source"],
        target=form["target"],
        tags=form["tags"].split(),
        every_s=3600 * int(form["every"]) if form["every"] in _INTERVAL_LABELS else 0,
        at_push=form["at_push"] == "1",
        username=form["username"] if secret else "",
        secret=secret,
    )
    rules.add(connection, rule, creator)
    return request.redirect("/admin/copies")


def change(request: WebRequest, connection: Connection) -> ViewResult:
    """Remove the form's rule if `do` is "remove", otherwise make it due; redirect to the list."""
    request.require_administrator()
    action = rules.remove if request.form["do"] == "remove" else rules.schedule_now
    action(connection, request.form["name"])
    return request.redirect("/admin/copies")


ROUTES = (
    ("GET", "/admin/copies", show),
    ("POST", "/admin/copies", add),
    ("POST", "/admin/copies/change", change),
)
