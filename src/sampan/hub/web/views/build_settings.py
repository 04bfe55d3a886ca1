"""How a repository is built: its source's address and key, rules, arguments, what triggers it."""

from collections.abc import Mapping

from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts.repository_access import HubRepository
from sampan.hub.automation.builds import sources
from sampan.hub.automation.builds.rules import BRANCH, TAG, BuildRule
from sampan.hub.automation.builds.sources import POLL_CHOICES_S
from sampan.hub.web.frames import REPOSITORY, frame_repository
from sampan.hub.web.visit import Reply, WebRequest, refilling

POLLS = dict(
    zip(
        POLL_CHOICES_S,
        ("Never", "Every minute", "Every 5 minutes", "Every 15 minutes", "Every hour", "Daily"),
        strict=True,
    )
)
EMPTY_ROWS = 2
_TAIL = "/builds/settings"


def read_rules(form: Mapping[str, str]) -> list[BuildRule]:
    """Read the rules from the editor's rows that have a source, in order."""
    build_rules = []
    for row in range(200):
        if f"source-{row}" not in form:
            break
        if form[f"source-{row}"] and form.get(f"remove-{row}") != "yes":
            build_rules.append(
                BuildRule(
                    form.get(f"type-{row}", BRANCH),
                    form[f"source-{row}"],
                    form.get(f"tag-{row}", ""),
                    form.get(f"dockerfile-{row}", ""),
                    form.get(f"context-{row}", ""),
                    form.get(f"autobuild-{row}") == "yes",
                    form.get(f"caching-{row}") == "yes",
                )
            )
    return build_rules


def show(visit: WebRequest, connection: Connection) -> Reply:
    """Render the build settings; a rejected form keeps its rules or arguments."""
    seen = visit.demand(connection)
    sealer = visit.services.automation.sealer
    source = sources.get(connection, seen.repository.id)
    rules = read_rules(visit.form)
    if "source-0" not in visit.form:
        rules = sources.list_rules(connection, seen.repository.id)
    held = sources.read_arguments(source, sealer)
    return frame_repository(visit, connection, seen, "/builds")(
        "build_settings.html",
        source=source,
        arguments=visit.form.get("arguments", "".join(f"{key}={held[key]}\n" for key in held)),
        rows=[*rules, *[BuildRule(BRANCH, "", "", "", "/")] * EMPTY_ROWS],
        kinds=(BRANCH, TAG),
        polls=POLLS,
        trigger_url=f"{visit.base_url}/hooks/{source.trigger_id}",
        trigger_secret=sealer.open(source.trigger_secret),
    )


def _get_linked(visit: WebRequest, connection: Connection) -> HubRepository:
    """Return the path's repository after checking edit permission. Raises NoSource if unlinked."""
    repository = visit.demand(connection).repository
    sources.get(connection, repository.id)
    return repository


@refilling(show, InvalidArgument)
def set_rules(visit: WebRequest, connection: Connection) -> Reply:
    repository = _get_linked(visit, connection)
    sources.set_rules(connection, repository.id, read_rules(visit.form))
    return visit.redirect_to(repository, _TAIL)


@refilling(show, InvalidArgument)
def set_arguments(visit: WebRequest, connection: Connection) -> Reply:
    repository = _get_linked(visit, connection)
    sealer = visit.services.automation.sealer
    arguments = sources.parse_arguments(visit.form["arguments"])
    sources.set_arguments(connection, repository.id, arguments, sealer)
    return visit.redirect_to(repository, _TAIL)


def set_poll(visit: WebRequest, connection: Connection) -> Reply:
    repository = _get_linked(visit, connection)
    given = visit.form["poll"]
    sources.set_poll(connection, repository.id, int(given) if given.isdecimal() else -1)
    return visit.redirect_to(repository, _TAIL)


def renew_trigger(visit: WebRequest, connection: Connection) -> Reply:
    repository = _get_linked(visit, connection)
    sources.renew_trigger(connection, repository.id, visit.services.automation.sealer)
    return visit.redirect_to(repository, _TAIL)


def unlink(visit: WebRequest, connection: Connection) -> Reply:
    repository = visit.demand(connection).repository
    sources.unlink(connection, repository.id)
    return visit.redirect_to(repository, "/builds", "removed")


_BASE = REPOSITORY + _TAIL
ROUTES = (
    ("GET", _BASE, show),
    ("POST", _BASE + "/rules", set_rules),
    ("POST", _BASE + "/arguments", set_arguments),
    ("POST", _BASE + "/poll", set_poll),
    ("POST", _BASE + "/trigger", renew_trigger),
    ("POST", _BASE + "/unlink", unlink),
)
