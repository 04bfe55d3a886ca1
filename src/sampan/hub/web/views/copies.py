"""Administration pages for replication rules."""

from sqlalchemy import Connection

from sampan.errors import SampanError
from sampan.hub.replication import rules
from sampan.hub.web.visit import Reply, WebRequest, refilling

_HOURS = {"0": "Once", "1": "Every hour", "6": "Every 6 hours", "24": "Every day"}


def show(visit: WebRequest, connection: Connection) -> Reply:
    visit.administrator()
    copy_rules = rules.list_rules(connection)
    return visit.render("copies.html", tab="copies", rules=copy_rules, hours=_HOURS)


@refilling(show, SampanError)
def add(visit: WebRequest, connection: Connection) -> Reply:
    form = visit.form
    creator = visit.administrator().name
    secret = form["password"] and visit.services.automation.sealer.seal(form["password"])
    wanted = rules.NewCopyRule(
        name=form["name"],
        source=form["source"],
        target=form["target"],
        tags=form["tags"].split(),
        every_s=3600 * int(form["every"]) if form["every"] in _HOURS else 0,
        at_push=form["at_push"] == "1",
        username=form["username"] if secret else "",
        secret=secret,
    )
    rules.add(connection, wanted, creator)
    return visit.redirect("/admin/copies")


def change(visit: WebRequest, connection: Connection) -> Reply:
    """Start or remove the replication rule that the form names."""
    visit.administrator()
    work = rules.remove if visit.form["do"] == "remove" else rules.run_now
    work(connection, visit.form["name"])
    return visit.redirect("/admin/copies")


ROUTES = (
    ("GET", "/admin/copies", show),
    ("POST", "/admin/copies", add),
    ("POST", "/admin/copies/change", change),
)
