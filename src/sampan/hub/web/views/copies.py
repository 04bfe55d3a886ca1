"""Copies to and from other registries, for administrators."""

from pathlib import Path

from aiohttp import web

from sampan.errors import SampanError
from sampan.hub.automation.sealing import load_sealer
from sampan.hub.copying import rules
from sampan.hub.exchange import describe_error
from sampan.hub.web.visit import Visit

_HOURS = {"0": "Once", "1": "Every hour", "6": "Every 6 hours", "24": "Every day"}


async def show(
    visit: Visit, *, wrong: str = "", given: dict[str, str] | None = None
) -> web.Response:
    """Render the administrators' page of copy rules; `given` refills a form refused as `wrong`."""
    visit.administrator()
    found = await visit.read(rules.list_rules)
    return visit.render(
        "copies.html",
        status=400 if wrong else 200,
        tab="copies",
        rules=found,
        hours=_HOURS,
        wrong=wrong,
        given=given or {},
    )


async def add(visit: Visit) -> web.StreamResponse:
    """Add a rule that copies images to or from another registry, from an administrator's form."""
    form = await visit.form()
    creator = visit.administrator().name
    services, secret = visit.services, ""
    if password := form.get("password", ""):
        sealer = await services.workers.run(load_sealer, Path(services.root_path))
        secret = sealer.seal(password)
    wanted = rules.NewCopyRule(
        name=form.get("name", ""),
        source=form.get("source", "").strip(),
        target=form.get("target", "").strip(),
        tags=form.get("tags", "").split(),
        every_s=3600 * int(form["every"]) if form.get("every") in _HOURS else 0,
        at_push=form.get("at_push") == "1",
        username=form.get("username", "").strip() if secret else "",
        secret=secret,
    )
    try:
        await visit.write(lambda connection: rules.add(connection, wanted, creator))
    except SampanError as error:
        return await show(visit, wrong=describe_error(error), given=form)
    return visit.redirect("/admin/copies")


async def change(visit: Visit) -> web.StreamResponse:
    """Start or remove the copy that the form names."""
    form = await visit.form()
    visit.administrator()
    work = rules.remove if form.get("do") == "remove" else rules.run_now
    await visit.write(lambda connection: work(connection, form.get("name", "")))
    return visit.redirect("/admin/copies")


ROUTES = (
    ("GET", "/admin/copies", show),
    ("POST", "/admin/copies", add),
    ("POST", "/admin/copies/change", change),
)
